"""Input files in a store: commands, job specs, tasks and pushes. The node has the store's credentials."""

import base64
import io
import json
import uuid

import pyarrow as pa
import pyarrow.parquet as pq
from system.files.task_fixture import Events
from system.security.tenants import assert_refused, configure

from cloud_storage.azure import ACCOUNT, token_server

LOAD = "SegmentGenerationAndPushTask"
SOURCES = "gamay.security.allowedSources"
FILES = {"in/a.csv": 1, "in/b c+ü%41.csv": 2, "in/more/d.csv": 4, "in/_hidden.csv": 8, "inside/e.csv": 16}
AZURE_LAKE = f"abfss://lake@{ACCOUNT}.dfs.core.windows.net"


def fill(store):
    for key, number in FILES.items():
        store.put(f"lake/{key}", f"id,ts\n{number},1700000000000\n".encode())


def loaded(site, uri, env):
    """The sum of the ids, which tells the files."""
    table = f"t{uuid.uuid4().hex}"
    site.controller.gamay("ingest", uri, "--table", table, **env)
    return site.rows(f"SELECT sum(id) FROM {table}")[0][0]


def refusal(site, uri, env):
    return site.controller.gamay("ingest", uri, "--table=refused", fails=True, **env)


def run_job(site, uri, properties, env, fails=False):
    """Returns the error, or checks that the two files directly in `in/` were loaded."""
    table = Events(site, "OFFLINE")
    spec = {
        "jobType": "SegmentCreationAndTarPush",
        "inputDirURI": uri,
        "searchRecursively": False,
        "recordReaderSpec": {"dataFormat": "csv"},
        "tableSpec": {"tableName": table.name},
        "pinotFSSpecs": [{"scheme": uri.split(":")[0], "configs": properties}],
    }
    (site.controller.folder / "job.yaml").write_text(json.dumps(spec))
    output = site.controller.gamay("ingest", "--job=job.yaml", fails=fails, **env)
    table.expect("id", [] if fails else [[1], [2]], "ORDER BY id")
    return output


def task(uri, properties):
    return {"inputDirURI": uri} | {f"input.fs.prop.{key}": value for key, value in properties.items()}


def commands(site, store):
    lake = f"{store.scheme}://lake"
    for key, expected in {"in/a.csv": 1, "in/": 7, "in/*.csv": 11, "in*/[ae].csv": 17}.items():
        assert loaded(site, f"{lake}/{key}", store.env) == expected, key
    # A Parquet file is read from its end, and Azure has no suffix ranges.
    pq.write_table(pa.table({"id": range(1000)}), file := io.BytesIO())
    store.put("lake/ids.parquet", file.getvalue())
    assert "499500" in site.controller.gamay("sql", f"SELECT sum(id) FROM '{lake}/ids.parquet'", **store.env)
    for key in ("in/a.csv", "in/"):
        assert "no such object" in refusal(site, f"{lake}/absent/{key}", store.env)
        assert "403" in refusal(site, f"{lake}/{key}", store.wrong_env)
    run_job(site, f"{lake}/in/", store.properties, store.wrong_env)
    assert "needs credentials" in run_job(site, f"{lake}/in/", {"endpoint": store.url}, store.env, fails=True)


def tasks(site, store):
    folder, own, inherited = f"{store.scheme}://lake/in/", Events(site, "OFFLINE"), Events(site, "OFFLINE")
    name = own.start(LOAD, task(folder, store.properties))
    site.wait(name)
    own.expect("sum(id)", [[7]])
    assert own.start(LOAD, task(folder, store.properties)) is None, "a file is loaded once"
    assert store.secret not in str([site.get(f"/tasks/task/{name}/debug?verbosity=1"), site.get(f"/jobs/{name}")])

    assert_refused(inherited.execute(LOAD, task(folder, {})), 400, "minion.allowNodeCredentials")
    configure(site.controller, "minion.allowNodeCredentials", "true").ok()
    assert_refused(inherited.execute(LOAD, task(folder, {"endpoint": store.url})), 400, "needs credentials")
    inherited.run(LOAD, task(folder, {}))
    inherited.expect("sum(id)", [[7]])
    assert inherited.start(LOAD, task(folder, store.properties)) is None, "other credentials name the same files"
    included = Events(site, "OFFLINE")
    included.run(LOAD, task(folder, store.properties) | {"includeFileNamePattern": f"glob:{folder}a.csv"})
    included.expect("sum(id)", [[1]])


def permissions(site, store):
    node, table, lake = site.controller, Events(site, "OFFLINE"), f"{store.scheme}://lake"
    user = node.user("ann", tables=[table.name], permissions=["READ", "CREATE", "UPDATE"])
    config = site.get(f"/tables/{table}")["OFFLINE"]

    def save(settings, folders=()):
        edited = config | {"task": {"taskTypeConfigsMap": {LOAD: settings}}}
        edited["ingestionConfig"] = {"batchIngestionConfig": {"batchConfigMaps": folders}}
        return node.call(user, "PUT", f"/tables/{table}", edited)

    assert_refused(configure(node, SOURCES, f"{store.scheme}://deep"), 400, "deep store")
    configure(node, SOURCES, f"{lake}/in").ok()
    refused = [(f"{lake}/inside/", {}), (f"{lake}/in/../inside/", {}), (f"{lake}/in/", store.properties)]
    if store.scheme == "az":
        assert_refused(configure(node, SOURCES, f"wasbs://deep@{ACCOUNT}.blob.core.windows.net/"), 400, "deep store")
        assert_refused(save({"input.fs.prop.fileSystemName": "deep"}, [task(f"{lake}/in/", {})]), 403, SOURCES)
        refused.append((f"{lake}/in/", {"fileSystemName": "deep"}))
        save(task(f"{AZURE_LAKE}/in/", {})).ok()
        save(task("adl2://any/in/", {"fileSystemName": "lake"})).ok()
    else:
        refused.append((f"{lake}/in/", {"gcpKey": str(node.folder / "key.json")}))
    for uri, properties in refused:
        assert_refused(save(task(uri, properties)), 403, SOURCES)
        request = {"taskType": LOAD, "tableName": table.name, "taskConfigs": task(uri, properties)}
        assert node.call(user, "POST", "/tasks/execute", request).status == 403

    connection = json.dumps(task(f"{lake}/inside/", store.properties))
    node.gamay("connection", "set", "lake", "--tables", table.name, stdin=connection)
    save({"connection": "lake"}).ok()
    table.run(LOAD)
    table.expect("id", [[16]])
    assert store.secret not in node.call(user, "GET", f"/tables/{table}").text + node.output()


def pushes(site, store):
    node, uri = site.controller, f"{store.scheme}://lake/segments/a"
    node.gamay("ingest", f"{store.scheme}://lake/in/a.csv", "--table=pushed", **store.env)
    node.gamay("segment", "build", f"{store.scheme}://lake/inside/", "--table=pushed", "--out=built", **store.env)
    (segment,) = (file for file in (node.folder / "built").iterdir() if file.suffix != ".json")
    store.put("lake/segments/a", segment.read_bytes())

    def push():
        headers = {"UPLOAD_TYPE": "URI", "DOWNLOAD_URI": uri}
        return node.call(node.admin, "POST", "/v2/segments?tableName=pushed", "", headers=headers)

    assert_refused(push(), 403, "allowedUriPrefixes")
    configure(node, "gamay.controller.push.allowedUriPrefixes", uri.removesuffix("a")).ok()
    push().ok()
    assert site.rows("SELECT max(id) FROM pushed") == [[16]]


def azure_settings(site, store):
    for lake in (AZURE_LAKE, f"wasbs://lake@{ACCOUNT}.blob.core.windows.net", "abfs://lake"):
        assert loaded(site, f"{lake}/in/", store.env) == 7
    assert loaded(site, "az://lake/in/", store.address | {"AZURE_STORAGE_SAS_TOKEN": store.sas("rl")}) == 7
    message = refusal(site, "az://lake/in/", store.address | {"AZURE_STORAGE_SAS_TOKEN": store.sas("w")})
    assert "403" in message and "sig=" not in message, message
    assert "sig=" not in refusal(site, f"az://lake/in/a.csv?{store.sas()}", store.env)

    pinot = {"accountName": ACCOUNT, "fileSystemName": "lake"}
    for login in ({"accessKey": store.secret}, {"authenticationType": "sas_token", "sasToken": store.sas("rl")}):
        run_job(site, "adl2://ignored/in/", pinot | login, store.wrong_env)
    anonymous = pinot | {"authenticationType": "ANONYMOUS_ACCESS"}
    assert "403" in run_job(site, "adl2://ignored/in/", anonymous, store.env, fails=True)


def azure_tokens(site, store):
    with token_server() as url:
        env = store.address | {"AZURE_AUTHORITY_HOST": url, "IDENTITY_ENDPOINT": url}
        principal = {"clientId": "app", "tenantId": "tenant", "clientSecret": "hunter2"}
        run_job(site, f"{AZURE_LAKE}/in/", principal, env)
        message = run_job(site, f"{AZURE_LAKE}/in/", principal | {"clientSecret": "hunter3"}, env, fails=True)
        assert "401" in message and "hunter3" not in message, message
        run_job(site, f"{AZURE_LAKE}/in/", {"authenticationType": "DEFAULT", "managedIdentityClientId": "app"}, env)
        (site.controller.folder / "token").write_text("hunter2")
        env |= {"AZURE_CLIENT_ID": "app", "AZURE_TENANT_ID": "tenant", "IDENTITY_ENDPOINT": store.url}
        assert loaded(site, "az://lake/in/", env | {"AZURE_FEDERATED_TOKEN_FILE": "token"}) == 7


def google_settings(site, store):
    node, folder, table = site.controller, "gs://lake/in/", Events(site, "OFFLINE")
    key = node.folder / "keys/key.json"
    key.parent.mkdir()
    key.write_text(store.key)
    # More than the client's own retries.
    store.throttled = 5
    assert loaded(site, folder, store.address | {"GOOGLE_APPLICATION_CREDENTIALS": str(key)}) == 7
    for login in ({"gcpKey": str(key)}, {"jsonKey": base64.b64encode(store.key.encode()).decode()}):
        run_job(site, folder, {"projectId": "shop"} | login, store.wrong_env)

    settings = task(folder, {"gcpKey": str(key)})
    assert_refused(table.execute(LOAD, settings), 400, SOURCES)
    configure(node, SOURCES, str(key.parent)).ok()
    table.run(LOAD, settings)
    table.expect("sum(id)", [[7]])
    key.symlink_to(key.rename(node.folder / "private.json"))
    assert_refused(table.execute(LOAD, settings), 400, "remove the link")
