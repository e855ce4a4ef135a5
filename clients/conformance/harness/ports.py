"""Allocates TCP ports that no other test uses, in this process or another.

The suites of all clients run at once, and a port must stay reserved while its node is down. As in
`tests/support/ports.rs`, a process therefore claims a block of ports by binding the first one for UDP until it exits,
and uses each port only once.
"""

import socket
import threading
from collections.abc import Iterator

#: Above 10080, which `fetch` refuses, and below the ephemeral range, where an outgoing connection could take a port.
PORTS = range(10_200, 20_000)
BLOCK = 200

_claims: list[socket.socket] = []


def _claimed_ports() -> Iterator[int]:
    for first in PORTS[::BLOCK]:
        claim = socket.socket(type=socket.SOCK_DGRAM)
        try:
            claim.bind(("127.0.0.1", first))
        except OSError:
            claim.close()
            continue

        _claims.append(claim)
        yield from range(first, first + BLOCK)


_unused = _claimed_ports()
_lock = threading.Lock()


def free_port() -> int:
    with _lock:
        for port in _unused:
            with socket.socket() as probe:
                if probe.connect_ex(("127.0.0.1", port)) != 0:
                    return port
    raise RuntimeError("all port blocks are in use")
