"""Ports that no other test takes, even while their server is stopped."""

import socket
import threading

BLOCK = 50
# Below the ports of playgrounds and the kernel's ephemeral ones, and clear of Gamay's defaults and of the ports that
# browsers refuse.
BLOCKS = [*range(6700, 8000, BLOCK), *range(9100, 10_000, BLOCK)]

_lock = threading.Lock()
_unused = []
_reservations = []


def free_ports(count):
    """A process reserves blocks of ports until it exits, and hands out each port once."""
    with _lock:
        while len(_unused) < count:
            first = _reserve_block()
            _unused.extend(filter(_is_free, range(first, first + BLOCK)))
        return [_unused.pop(0) for _ in range(count)]


def _reserve_block():
    # An abstract socket's name is unique in the network namespace, as a port is, and goes away with its process.
    reservation = socket.socket(socket.AF_UNIX)
    for first in BLOCKS:
        try:
            reservation.bind(f"\0gamay-test-ports-{first}")
        except OSError:
            continue
        _reservations.append(reservation)
        return first
    reservation.close()
    raise RuntimeError("all test ports are reserved; end other test runs, or add to BLOCKS")


def _is_free(port):
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        with socket.socket(type=kind) as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                return False
    return True
