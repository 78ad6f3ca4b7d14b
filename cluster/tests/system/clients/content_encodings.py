"""Accept-Encoding decides only how a response is encoded."""

import pytest
from harness import request

from system.streams.stream_tables import shared_node


@pytest.mark.parametrize("accepted", ["identity;q=0", "*;q=0", "br, identity;q=0"])
def test_a_request_that_ran_keeps_its_status(args, accepted):
    node, headers = shared_node(args.gamay), {"Accept-Encoding": accepted}
    schema = {"schemaName": "encodings", "dimensionFieldSpecs": [{"name": "k", "dataType": "INT"}]}
    assert request("POST", f"{node.controller}/schemas", schema, headers).status == 200
    url = f"{node.controller}/schemas/encodings"
    assert [request("DELETE", url, None, headers).status for _ in range(2)] == [200, 404]
