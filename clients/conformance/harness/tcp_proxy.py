"""A TCP load balancer that a scenario can make slow or faulty."""

import select
import socket
import struct
import sys
import threading
import time
from contextlib import suppress

#: How often a connection checks the proxy's settings, in seconds.
TICK = 0.05


class TcpProxy:
    def __init__(self, upstream: str) -> None:
        #: Where new connections go.
        self.upstream = upstream
        #: Closes a new connection after its first bytes, which interrupts a TLS handshake.
        self.drops_handshakes = False
        #: How many of the next responses lose their last bytes, along with their connection.
        self.truncations = 0
        #: Resets a connection that has been idle for this many seconds.
        self.idle_timeout: float | None = None
        #: Holds back each part of a response for this many seconds.
        self.delay = 0.0
        #: The number of connections opened so far, and of those that a fault has ended.
        self.connections = self.faults = 0
        self._generation = self._silenced_below = 0
        self._lock = threading.Lock()
        self._listener = socket.create_server(("127.0.0.1", 0), backlog=256)
        self.address = f"127.0.0.1:{self._listener.getsockname()[1]}"
        threading.Thread(target=self._accept, daemon=True).start()

    def disconnect(self) -> None:
        """Closes the open connections."""
        self._generation += 1

    def forget(self) -> None:
        """Discards all further data of the open connections without closing them, as a NAT does."""
        self._silenced_below = self.connections

    def freeze(self) -> None:
        """Like `forget`, also for new connections. To a client, this is a node whose process is stopped."""
        self._silenced_below = sys.maxsize

    def kill(self) -> None:
        self.disconnect()
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                threading.Thread(target=self._serve, args=(client, self.connections), daemon=True).start()
                self.connections += 1

    def _serve(self, client: socket.socket, number: int) -> None:
        generation = self._generation
        host, port = self.upstream.split(":")
        with suppress(OSError), client, socket.create_connection((host, int(port))) as server:
            for each in (client, server):
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self.drops_handshakes:
                client.recv(1 << 16)
                self.faults += 1
                return
            active_at = time.monotonic()
            while generation == self._generation:
                for source in select.select([client, server], [], [], TICK)[0]:
                    data = source.recv(1 << 16)
                    if number < self._silenced_below:
                        if source is client and not data:
                            return
                        time.sleep(TICK)
                    elif not data:
                        return
                    elif source is client:
                        server.sendall(data)
                    elif not self._respond(client, data):
                        return
                    active_at = time.monotonic()
                if self.idle_timeout and time.monotonic() - active_at > self.idle_timeout:
                    client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
                    self.faults += 1
                    return

    def _respond(self, client: socket.socket, data: bytes) -> bool:
        """Forwards part of a response, and returns whether the connection stays open."""
        time.sleep(self.delay)
        with self._lock:
            is_cut = self.truncations > 0
            self.truncations -= is_cut
            self.faults += is_cut
        client.sendall(data[:-8] if is_cut else data)
        return not is_cut
