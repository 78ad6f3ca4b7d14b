"""Tests TCP and UDP ports between hosts. A port is written as `udp/8098`."""

from __future__ import annotations

import contextlib
import os
import select
import signal
import socket
import time
from pathlib import Path

CONTROL_SOCKET = Path("/run/gamay-port-check")
LISTENER_SECONDS = 1800
# A QUIC packet of a reserved version and the minimum size. A running node answers it with the versions that it
# supports (RFC 9000, sections 5.2.2 and 15), so one probe works for both nodes and listeners.
UDP_PROBE = (b"\xc0\x1a\x2a\x3a\x4a" + b"\x08gamay-to" + b"\x08gamay-by").ljust(1200, b"\0")


def new_socket(address: str, port: str) -> tuple[socket.socket, tuple[str, int]]:
    protocol, number = port.split("/")
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return socket.socket(family, socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM), (address, int(number))


def bind(address: str, port: str) -> socket.socket:
    listener, endpoint = new_socket(address, port)
    if listener.type == socket.SOCK_STREAM:
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    try:
        listener.bind(endpoint)
    except OSError:
        listener.close()
        raise
    if listener.type == socket.SOCK_STREAM:
        listener.listen()
    listener.setblocking(False)
    return listener


def held_by(pid: int) -> set[str]:
    """The local ports of a process's sockets."""
    links = set()
    for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
        with contextlib.suppress(FileNotFoundError):
            links.add(os.readlink(descriptor))
    held = set()
    for table in (Path("/proc/net", name) for name in ("tcp", "tcp6", "udp", "udp6")):
        for row in map(str.split, table.read_text().splitlines()[1:] if table.exists() else []):
            if f"socket:[{row[9]}]" in links:
                held.add(f"{table.name[:3]}/{int(row[1].split(':')[1], 16)}")
    return held


def serve(listeners: list[socket.socket], control: socket.socket) -> None:
    deadline = time.monotonic() + LISTENER_SECONDS
    while (remaining := deadline - time.monotonic()) > 0:
        for ready in select.select([control, *listeners], [], [], remaining)[0]:
            if ready is control:
                return
            with contextlib.suppress(OSError):
                if ready.type == socket.SOCK_STREAM:
                    ready.accept()[0].close()
                else:
                    packet, sender = ready.recvfrom(2048)
                    if packet == UDP_PROBE:
                        ready.sendto(b"open", sender)


def start_listener(listeners: list[socket.socket]) -> None:
    """Answers probes in a process that outlives the module."""
    control = socket.socket(socket.AF_UNIX)
    control.bind(str(CONTROL_SOCKET))
    control.listen()
    # Without pipelining the module has a terminal, which may close before the child has left its session.
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    is_child = os.fork() == 0
    try:
        if is_child:
            os.setsid()
            for stream in range(3):
                os.dup2(os.open(os.devnull, os.O_RDWR), stream)
            serve(listeners, control)
    finally:
        # The control socket closes last, which tells `stop_listener` that the ports are free.
        for each in [*listeners, control]:
            each.close()
        if is_child:
            os._exit(0)


def stop_listener() -> None:
    with socket.socket(socket.AF_UNIX) as control, contextlib.suppress(FileNotFoundError, ConnectionError):
        control.settimeout(30)
        control.connect(str(CONTROL_SOCKET))
        control.recv(1)
    CONTROL_SOCKET.unlink(missing_ok=True)


def probe(source: str, address: str, port: str, attempts: int = 5) -> str | None:
    """Returns why the port cannot be reached from the address `source`, if it cannot."""
    problem = None
    for _ in range(attempts):
        client, endpoint = new_socket(address, port)
        with client:
            try:
                client.settimeout(1)
                client.bind((source, 0))
                client.connect(endpoint)
                if client.type == socket.SOCK_DGRAM:
                    client.send(UDP_PROBE)
                    client.recv(2048)
                return None
            except OSError as error:
                problem = error.strerror or "no answer"
    return problem
