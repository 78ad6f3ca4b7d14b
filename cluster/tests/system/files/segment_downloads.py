"""Downloads of segments."""

import subprocess
from urllib.parse import quote

from harness import Node, request


def test_a_download_has_its_file_name_in_any_alphabet(args, tmp_path):
    (tmp_path / "rows.csv").write_text("k\n1\n")
    with Node(args.gamay, "start") as node:
        load = [args.gamay, "ingest", tmp_path / "rows.csv", "--table", "größe", "--controller", node.controller]
        subprocess.run(load, check=True)
        url = f"{node.controller}/segments/{quote('größe')}"
        [name] = request("GET", url).ok()[0]["OFFLINE"]
        assert not name.isascii()
        disposition = request("GET", f"{url}/{quote(name)}").checked().headers["Content-Disposition"]
        assert disposition.encode("latin-1").decode() == f'attachment; filename="{name}.seg"'
