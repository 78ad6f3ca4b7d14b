"""Records the folder of a new release for check.py. The folder appears only if the build passes its checks."""

import argparse
import json
import shutil
import sys
import tempfile
from pathlib import Path

from compat import check, record_cluster, record_node, record_surface

BYTES_MAX = 1_500_000


def write_json(path, value):
    path.write_text(json.dumps(value, indent=1) + "\n")


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--gamay", type=Path, required=True, metavar="BIN", help="the build to record")
    parser.add_argument("name", help="the name of a new folder beside this file, or an absolute path")
    arguments = parser.parse_args()
    gamay, target = arguments.gamay.resolve(), Path(__file__).parent / arguments.name
    if target.exists():
        sys.exit(f"{target} exists, and a release's fixture is never written again; choose another name")

    with tempfile.TemporaryDirectory() as temporary:
        work = Path(temporary)
        release = work / "releases" / target.name
        release.mkdir(parents=True)
        answers = record_node.record(gamay, work, release)
        answers["cases"] += record_cluster.record(gamay, work, release)
        write_json(release / "answers.json", answers)
        write_json(release / "surface.json", record_surface.record(gamay, release, answers["cases"]))

        size = sum(file.stat().st_size for file in release.iterdir())
        if size > BYTES_MAX:
            sys.exit(f"the fixture has {size} bytes and may have {BYTES_MAX}; record fewer rows")
        if not check.passes(gamay, [release]):
            sys.exit("the build fails on its own fixture, so nothing was written")
        shutil.copytree(release, target)
    print(f"wrote {target}: {size} bytes")


if __name__ == "__main__":
    main()
