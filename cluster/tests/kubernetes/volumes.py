"""Prepares a pod's volumes as the kubelet does."""

import base64
import os
import stat


def apply_fs_group(root, security):
    group, status = security["fsGroup"], root.stat()
    matches = status.st_gid == group and status.st_mode & 0o2770 == 0o2770
    if matches and security.get("fsGroupChangePolicy") == "OnRootMismatch":
        return
    for path in [*root.rglob("*"), root]:
        os.chown(path, -1, group)
        path.chmod(stat.S_IMODE(path.stat().st_mode) | (0o2770 if path.is_dir() else 0o660))


def field(pod, reference):
    section, key = reference["fieldRef"]["fieldPath"].split(".")
    return pod[section][key]


def projected_files(api, pod, source):
    base, [(kind, spec)] = f"/api/v1/namespaces/{pod['metadata']['namespace']}", source.items()
    if kind == "secret":
        data = api.call("GET", f"{base}/secrets/{spec['secretName']}")["data"]
        return {name: base64.b64decode(value).decode() for name, value in data.items()}
    if kind == "configMap":
        data = api.call("GET", f"{base}/configmaps/{spec['name']}")["data"]
        return {item["path"]: data[item["key"]] for item in spec.get("items", [])} or data
    if kind == "downwardAPI":
        return {item["path"]: field(pod, item) for item in spec["items"]}
    assert kind == "serviceAccountToken", kind
    owner = {"apiVersion": "v1", "kind": "Pod", "name": pod["metadata"]["name"], "uid": pod["metadata"]["uid"]}
    wanted = {"boundObjectRef": owner, "expirationSeconds": spec["expirationSeconds"]}
    wanted["audiences"] = [spec["audience"]] if "audience" in spec else []
    issued = api.call("POST", f"{base}/serviceaccounts/{pod['spec']['serviceAccountName']}/token", {"spec": wanted})
    return {spec["path"]: issued["status"]["token"]}


def prepare(api, pod, volume, host_root, pod_folder):
    """Returns the directory to mount."""
    security = pod["spec"]["securityContext"]
    if "persistentVolumeClaim" in volume:
        claims = f"/api/v1/namespaces/{pod['metadata']['namespace']}/persistentvolumeclaims"
        name = api.call("GET", f"{claims}/{volume['persistentVolumeClaim']['claimName']}")["spec"]["volumeName"]
        path = host_root / api.call("GET", f"/api/v1/persistentvolumes/{name}")["spec"]["local"]["path"].lstrip("/")
        apply_fs_group(path, security)
        return path

    path, spec = pod_folder / volume["name"], volume.get("projected") or volume["secret"]
    path.mkdir(exist_ok=True)
    for source in spec.get("sources") or [{"secret": spec}]:
        for name, text in projected_files(api, pod, source).items():
            (path / name).write_text(text)
            (path / name).chmod(spec["defaultMode"])
            os.chown(path / name, 0, security["fsGroup"])
    return path
