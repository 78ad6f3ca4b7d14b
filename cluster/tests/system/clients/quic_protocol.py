"""The QUIC query protocol, through a second implementation of QUIC and Arrow."""
import asyncio
import datetime
import signal

from system.clients import quic_client as quic
from system.security.secure_node import SecureNode

ROWS = 100_000
SLOW = "SELECT count(*) FROM t a, t b, t c WHERE a.id + b.id < c.id"


async def refusal(request):
    try:
        await request
    except quic.RefusedError as error:
        return error.args[0]
    raise AssertionError("the request was accepted")


async def check_results(client):
    table, done = await client.query("SELECT id, name FROM t ORDER BY id")
    assert table.to_pydict() == {"id": list(range(ROWS)), "name": [f"n{n}" for n in range(ROWS)]}
    assert max(len(batch) for batch in table.to_batches()) <= 16_384
    assert (done["numRowsResultSet"], done["partialResult"], done["exceptions"]) == (ROWS, False, [])
    table, _ = await client.query("SELECT name FROM t WHERE id < 0")
    assert (len(table), table.field("name").metadata) == (0, {b"gamay.type": b"STRING"})
    values = [(value, value) for value in (None, True, -(2**63) + 1, 0.1, "it's \\' -- é", [1, 2])] + [
        ({"type": "BYTES", "value": "00ff"}, b"\x00\xff"),
        ({"type": "BIG_DECIMAL", "value": "12345678901234567890.5"}, "12345678901234567890.5"),
        ({"type": "TIMESTAMP", "value": 1000}, datetime.datetime.fromisoformat("1970-01-01T00:00:01"))]
    for sent, expected in values:
        table, _ = await client.query("SELECT ? AS v", sent)
        assert table.to_pylist() == [{"v": expected}], (sent, table)


async def check_statements(client):
    prepared = await client.prepare("SELECT name FROM t WHERE name = $1")
    assert (prepared["parameters"], prepared["columns"]) == (["STRING"], [{"name": "name", "type": "STRING"}])
    results = await asyncio.gather(*(client.execute(prepared["statement"], f"n{n}") for n in range(20)))
    assert [table.to_pylist() for table, _ in results] == [[{"name": f"n{n}"}] for n in range(20)]
    await client.close(prepared["statement"])
    assert (await refusal(client.execute(prepared["statement"], "n1")))["kind"] == "unknownStatement"


async def check_cancel(client, node):
    def running():
        return SLOW in node.call(node.admin, "GET", "/queries", port="broker").text

    query = asyncio.create_task(client.query(SLOW, timeoutMs="3600000"))
    while not running():
        assert not query.done(), query.result()
        await asyncio.sleep(0.05)
    query.cancel()
    while running():
        await asyncio.sleep(0.05)


async def check_retransmission(client, node):
    """A paused broker acknowledges nothing, so it later finds several copies of the request."""
    for n in range(3):
        node.process.send_signal(signal.SIGSTOP)
        asyncio.get_running_loop().call_later(0.5, node.process.send_signal, signal.SIGCONT)
        table, _ = await client.query("SELECT ? AS v", n)
        assert table.to_pylist() == [{"v": n}]


async def check(node):
    address = ("127.0.0.1", node.ports["quic"], node.ca)
    reader = node.user("reader", tables=["t"], permissions=["READ"])
    async with quic.connect(*address) as client:
        assert (await refusal(client.hello()))["kind"] == "unauthenticated"
    async with quic.connect(*address) as client:
        error = await refusal(client.hello([99]))
        assert (error["kind"], error["versions"]) == ("unsupportedVersion", [1])
    async with quic.connect(*address) as client:
        assert await client.hello([1, 99], authorization=reader) == {"version": 1, "user": "reader"}
        for request, kind in ((quic.frame(0x7F), "unknownFrame"), (quic.frame(quic.QUERY), "malformed"),
                              (quic.HEADER.pack(quic.QUERY, quic.PAYLOAD_MAX + 1), "frameTooLarge")):
            assert (await refusal(client.result(request)))["kind"] == kind
        assert (await refusal(client.query("SELECT nothing FROM t")))["errorCode"] == 710
        await check_cancel(client, node)
        await check_retransmission(client, node)
        await check_results(client)
        await check_statements(client)


def test_aioquic_client(args):
    with SecureNode(args.gamay, "--secure", "--quic-port", "0") as node:
        (node.folder / "t.csv").write_text("id,name\n" + "".join(f"{n},n{n}\n" for n in range(ROWS)))
        node.gamay("ingest", "t.csv", "--table", "t")
        asyncio.run(asyncio.wait_for(check(node), 180))
