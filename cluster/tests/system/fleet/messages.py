"""What an operator reads after a typing mistake."""

import pytest
from harness import SingleNode


@pytest.fixture(scope="module")
def node(pytestconfig):
    with SingleNode(pytestconfig.getoption("--gamay")) as node:
        yield node


def maintenance(node, *arguments):
    return node.gamay("maintenance", *arguments, "--controller", node.node.controller)


def test_a_mistyped_tag_suffix_gets_a_warning(node):
    [server] = [name for name in node.request("controller-1", "/instances")["instances"] if name.startswith("Server")]
    path = f"/instances/{server}/updateTags?tags=DefaultTenant_OFFLINE,spare,rack_7"
    [warning] = node.request("controller-1", f"{path},gold_OFLINE", method="PUT")["warnings"]
    assert "did you mean `gold_OFFLINE`?" in warning
    assert "warnings" not in node.request("controller-1", path, method="PUT")


def test_a_mistyped_cluster_config_gets_a_suggestion(node):
    response = node.request("controller-1", "/cluster/configs", {"controller.repair.dealy": "1m", "other": "1"})
    messages = [setting["message"] for setting in response["unusedSettings"]]
    assert messages == ["has no effect; did you mean `controller.repair.delay`?", "has no effect"], messages


def test_a_mistyped_rebalance_option_gets_a_suggestion(node):
    for typed, meant in (("excludeTable", "excludeTables"), ("dryrun", "dryRun")):
        with pytest.raises(OSError, match=f"did you mean `{meant}`"):
            node.request("controller-1", "/tenants/DefaultTenant/rebalance", {typed: "true"})


def test_an_unknown_name_may_be_a_host(node):
    with pytest.raises(ChildProcessError, match="host or instance `rack-9` does not exist"):
        maintenance(node, "check", "rack-9")


def test_an_empty_list_of_claims_says_so(node):
    assert maintenance(node, "list") == "no maintenance claims\n"
