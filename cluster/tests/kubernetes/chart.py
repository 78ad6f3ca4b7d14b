"""Checks that the chart refuses wrong values and ignores none."""

import json

from kubernetes.network import run
from kubernetes.release import CHART, ZONE_LABEL, base_values

SERVERS = {"roles": ["server"], "replicasPerZone": 1}
# Each with a part of the error.
WRONG = [
    ({"zone": ["a"]}, "'zone'"),
    ({"zones": []}, "zones"),
    ({"zones": ["a", "A"]}, "not unique"),
    ({"image": {"repository": ""}}, "repository"),
    ({"defaults": {"replicasPerZone": 2}}, "replicasPerZone"),
    ({"defaults": {"flags": {"listen": "0.0.0.0"}}}, "listen"),
    ({"defaults": {"resources": {"limit": {}}}}, "'limit'"),
    ({"defaults": {"nodeSelector": {ZONE_LABEL: "a"}}}, "not with nodeSelector"),
    ({"pools": {"server": {"replicas": 2}}}, "'replicas'"),
    ({"pools": {"sever": {"replicasPerZone": 2}}}, "roles"),
    ({"pools": {"server": {"replicasPerZone": {"d": 1}}}}, "d is not in zones"),
    ({"pools": {"controller": None}}, "there is no controller"),
    ({"pools": {"operator": SERVERS}}, "reserved"),
    ({"pools": {"x" * 50: SERVERS}}, "over 52 characters"),
    ({"pools": {"server": {"profile": "dedicted"}}}, "'dedicated'"),
    ({"skuProfiles": {"large": "server-128gb"}}, "'server-128gb-ssd'"),
    ({"deepStore": "hdfs://a/b"}, "deepStore"),
    ({"existingCluster": {"secret": "admin"}}, "controllers"),
    ({"maintenance": {"maxAwaySeconds": 5}}, "maxAwaySeconds"),
]
# Every `given` text must reach the manifests.
SCHEDULING = {"nodeSelector": {"k": "given"}, "tolerations": [{"key": "given"}], "priorityClassName": "given"}
OPTIONAL = {
    "image": {"repository": "given", "tag": "given", "pullSecrets": ["given"]},
    "zoneLabel": "given",
    "skuLabel": "given",
    "skuProfiles": {"given": "name = 'given'"},
    "deepStore": "s3://given",
    "allowedHosts": ["given"],
    "clusterDomain": "given",
    "pools": {"tasks": {"roles": ["minion"], "replicasPerZone": 1, "sku": "given"}},
    "defaults": {
        **SCHEDULING,
        "profile": "name = 'given'",
        "flags": {"tags": ["given", "given"], "spill-mib": 2000000},
        "storage": {"className": "given"},
        "annotations": {"k": "given"},
        "env": [{"name": "K", "value": "given"}],
        "envFrom": [{"secretRef": {"name": "given"}}],
        "volumes": [{"name": "tls", "secret": {"secretName": "given"}}],
        "volumeMounts": [{"name": "tls", "mountPath": "/given"}],
    },
    "securityContext": {"seccompLocalhostProfile": "given"},
    "services": {role: {"annotations": {"k": "given"}} for role in ("controller", "broker")},
    "existingCluster": {"controllers": ["https://given"], "seeds": ["given"], "secret": "given"},
    "operator": {
        **SCHEDULING,
        "credentials": {"ca.crt": "given", "tls.crt": "c", "tls.key": "k", "webhook-key": "given" + "k" * 32},
    },
}


def render(values, check=True):
    return run("helm", "template", "gamay", CHART, "--values=-", stdin=json.dumps(base_values() | values), check=check)


def check_values():
    """Returns manifests that use the optional values."""
    run("helm", "lint", "--strict", CHART, "--values=-", stdin=json.dumps(base_values()))
    assert "name: gamay-admin" not in render({}).stdout, "a tool that replaces objects would empty the Secret"
    for store in ("gs://a/b", "az://a/b", "abfss://a@b.dfs.core.windows.net/c"):
        assert f"--deep-store={store}" in render({"deepStore": store}).stdout
    for values, error in WRONG:
        done = render(values, check=False)
        assert done.returncode and error in done.stderr, (values, done.stderr)

    *parts, last = json.dumps(OPTIONAL).split("given")
    values = json.loads("".join(f"{part}given{number}x" for number, part in enumerate(parts)) + last)
    manifests = render(values).stdout
    ignored = [part for number, part in enumerate(parts) if f"given{number}x" not in manifests]
    assert not ignored and "--spill-mib=2000000" in manifests, ignored
    assert manifests == render(values).stdout, "with given credentials, the manifests must be repeatable"
    return manifests
