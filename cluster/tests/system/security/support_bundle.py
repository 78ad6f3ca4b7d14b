"""`gamay support-bundle` describes the cluster and holds none of its secrets."""

import http.server
import json
import subprocess
import tarfile
import threading

from system.security.secure_node import SecureNode

SECRETS = r'''AWS_SECRET_ACCESS_KEY=hunter2
export DB_PASS='hunter2 hunter2'
{"sasl.jaas.config": "module required username=\"a\" password=\"hunter2\";"}
level=info config="{\"ssl.key.password\":\"hunter2\"}"
ExecStart=/usr/bin/tool --password hunter2
pinot-admin.sh AddTable -authToken hunter2
fetching https://ann:hunter2@files.example/a and https://files.example/b?X-Amz-Signature=hunter2
Authorization: Basic hunter2
sent Bearer credentialshunter2
AZURE_STORAGE_ACCOUNT_KEY=hunter2
AZURE_STORAGE_SAS_TOKEN=hunter2
GOOGLE_SERVICE_ACCOUNT_KEY=hunter2
- name: AWS_SECRET_ACCESS_KEY
  value: hunter2
<password>hunter2</password>
curl -u ann:hunter2 localhost
client_secret: |
  hunter2
password = """
hunter2
"""
token = \
hunter2
zone = "kept"
'''


def contents(path):
    with tarfile.open(path) as tar:
        return {file.name.removeprefix("gamay-support/"): tar.extractfile(file).read().decode() for file in tar}


def test_a_bundle_has_the_state_without_secrets(args):
    with SecureNode(args.gamay, "--secure") as node:
        for name, headers in (("t", {}), ("u", {"database": "sales"})):
            schema = {"schemaName": name, "dimensionFieldSpecs": [{"name": "carrier", "dataType": "STRING"}]}
            table = {"tableName": name, "tableType": "OFFLINE", "metadata": {"customConfigs": {"db.pwd": "hunter2"}}}
            node.call(node.admin, "POST", "/schemas", schema, headers=headers).ok()
            node.call(node.admin, "POST", "/tables", table, headers=headers).ok()
        own = [(node.data / name).read_text() for name in ("admin.token", "admin.password", "tls/node-key.pem")]
        own.append(node.gamay("cluster", "token", "--roles", "server", "--zone", "a").split()[0])
        text = SECRETS + "".join(own)
        (node.folder / "unix.txt").write_text(text)
        (node.folder / "windows.txt").write_text(text, encoding="utf-16", newline="\r\n")
        includes = [f"--include={name}" for name in ("unix.txt", "windows.txt", "data/admin.password", "absent")]
        command = ["support-bundle", "--data-dir", "data", "--json", *includes]

        missing = json.loads(node.gamay(*command))["missing"]
        assert [entry["name"] for entry in missing] == ["files/data_admin.password", "files/absent"], missing
        bundle = node.folder / "gamay-support.tar.gz"
        files = contents(bundle)
        assert bundle.stat().st_mode & 0o077 == 0
        for secret in ["hunter2", *"".join(own).splitlines()]:
            assert not [name for name, content in files.items() if secret in content], secret
        assert 'zone = "kept"' in files["files/unix.txt"] and 'zone = "kept"' in files["files/windows.txt"]
        assert json.loads(files["cluster/status.json"])["nodes"] and json.loads(files["host/doctor.json"])["checks"]
        assert "carrier" in files["tables/sales.u_OFFLINE.schema.json"]
        (log,) = (content for name, content in files.items() if name.startswith("logs/"))
        assert "ready" in log
        anonymous = json.loads(node.gamay(*command, "--output", "anonymous.tar.gz", GAMAY_TOKEN=""))
        assert "Basic or Bearer credentials" in anonymous["missing"][-1]["reason"], anonymous
        assert "exists" in node.gamay(*command, fails=True)

        node.kill()
        assert json.loads(node.gamay(*command, "--output", "down.tar.gz"))["missing"][-1]["name"] == "cluster"
        assert "secure = true" in contents(node.folder / "down.tar.gz")["node/saved-flags.toml"]


def test_no_route_is_fetched_twice(args, tmp_path):
    paths = []

    class Controller(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            paths.append(self.path)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"{}")

    with http.server.HTTPServer(("127.0.0.1", 0), Controller) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        command = [args.gamay, "support-bundle", f"--controller=http://127.0.0.1:{server.server_port}"]
        subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
        server.shutdown()
    assert "/cluster/catalog" in paths and len(paths) == len(set(paths)), paths
