"""A client of the QUIC query protocol. It follows PROTOCOL.md and shares no code with the server."""
import asyncio
import contextlib
import json
import struct

import pyarrow.ipc
from aioquic.asyncio import connect as quic_connect
from aioquic.quic.configuration import QuicConfiguration

HELLO, QUERY, PREPARE, EXECUTE, CLOSE = 0x01, 0x02, 0x03, 0x04, 0x05
WELCOME, DATA, DONE, PREPARED, CLOSED, ERROR = 0x81, 0x82, 0x83, 0x84, 0x85, 0xFF
HEADER = struct.Struct("<BI")
PAYLOAD_MAX = 4 << 20


class RefusedError(Exception):
    """The argument is the payload of an ERROR frame."""


def frame(kind, **fields):
    payload = json.dumps(fields).encode()
    return HEADER.pack(kind, len(payload)) + payload


class Client:
    def __init__(self, connection):
        self.connection = connection

    async def exchange(self, request, last):
        """Returns the DATA bytes and the last frame's fields. Cancelling the task cancels the request."""
        reader, writer = await self.connection.create_stream()
        writer.write(request)
        writer.write_eof()
        data = bytearray()
        try:
            while True:
                kind, length = HEADER.unpack(await reader.readexactly(HEADER.size))
                assert length <= PAYLOAD_MAX
                payload = await reader.readexactly(length)
                if kind != DATA:
                    break
                data += payload
        except asyncio.CancelledError:
            # aioquic's stream wrapper has no call for STOP_SENDING.
            self.connection._quic.stop_stream(writer.get_extra_info("stream_id"), 0)
            self.connection.transmit()
            raise
        if kind == ERROR:
            raise RefusedError(json.loads(payload))
        assert (kind, await reader.read()) == (last, b"")
        return data, json.loads(payload)

    async def result(self, request):
        data, statistics = await self.exchange(request, DONE)
        return pyarrow.ipc.open_stream(data).read_all(), statistics

    async def hello(self, versions=(1,), **fields):
        return (await self.exchange(frame(HELLO, versions=versions, **fields), WELCOME))[1]

    async def query(self, sql, *parameters, **options):
        return await self.result(frame(QUERY, sql=sql, parameters=parameters, options=options))

    async def prepare(self, sql):
        return (await self.exchange(frame(PREPARE, sql=sql), PREPARED))[1]

    async def execute(self, statement, *parameters):
        return await self.result(frame(EXECUTE, statement=statement, parameters=parameters))

    async def close(self, statement):
        await self.exchange(frame(CLOSE, statement=statement), CLOSED)


async def keep_alive(connection):
    with contextlib.suppress(ConnectionError):
        while True:
            await asyncio.sleep(5)
            await connection.ping()


@contextlib.asynccontextmanager
async def connect(host, port, ca_file):
    """Call `hello` first."""
    configuration = QuicConfiguration(alpn_protocols=["gamay-query"], server_name=host)
    configuration.load_verify_locations(ca_file)
    async with quic_connect(host, port, configuration=configuration) as connection:
        pings = asyncio.create_task(keep_alive(connection))
        try:
            yield Client(connection)
        finally:
            pings.cancel()
