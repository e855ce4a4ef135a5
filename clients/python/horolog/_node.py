"""Connections to one node."""

from __future__ import annotations

import os
import socket
import ssl
import time
from collections import deque
from collections.abc import Mapping
from typing import Any
from urllib.parse import urlsplit

from ._errors import StaleConnection, Unavailable, Unknown, Unreachable
from ._http import Exchange, Response, encode_request, time_left

DEFAULT_SERVER = "http://127.0.0.1:7400"
#: Connections idle for longer are not reused, because the server may be about to close them.
IDLE_MAX = 30.0


class Node:
    """A node's address and its pool of idle connections. `headers` are sent with every request."""

    def __init__(self, url: str, tls: ssl.SSLContext | None, headers: Mapping[str, str]) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"`servers`: {url!r} is not a URL such as {DEFAULT_SERVER}")
        self.url = url.rstrip("/")
        self._tls = (tls or ssl.create_default_context()) if parts.scheme == "https" else None
        default_port = 443 if self._tls else 80
        self._host, self._port = parts.hostname, parts.port or default_port
        self._prefix = parts.path.rstrip("/")
        host = f"[{self._host}]" if ":" in self._host else self._host.encode("idna").decode()
        self._headers = {"host": host if self._port == default_port else f"{host}:{self._port}", **headers}
        self._idle: deque[tuple[socket.socket, float, int]] = deque()
        #: After a failure, the node is avoided until this time.
        self.until = 0.0

    def __reduce__(self) -> tuple[Any, ...]:
        return Node, (self.url, self._tls, self._headers)

    def send(
        self, method: str, path: str, headers: Mapping[str, str], body: bytes | None, deadline: float, repeatable: bool
    ) -> Response:
        """Sends one request. Only a `repeatable` one may use an idle connection, which the peer may have closed."""
        headers = {**self._headers, **{name.lower(): value for name, value in headers.items()}}
        request, exchange = encode_request(method, self._prefix + path, headers, body), Exchange(method)
        reused = self._take_idle() if repeatable else None
        connection = reused or self._connect(deadline)
        try:
            response = exchange.run(connection, request, deadline)
        except BaseException as error:
            connection.close()
            if not isinstance(error, OSError):
                raise
            # The other pooled connections are probably closed too.
            while other := self._take_idle():
                other.close()
            is_stale = reused and not exchange.has_begun and isinstance(error, (ConnectionError, ssl.SSLError))
            raise (StaleConnection if is_stale else Unknown)(f"{self.url}: {error}") from error
        if exchange.keeps_alive:
            self._idle.append((connection, time.monotonic(), os.getpid()))
        else:
            connection.close()
        return response

    def _take_idle(self) -> socket.socket | None:
        try:
            while True:
                connection, since, process = self._idle.pop()
                # After a fork the connection belongs to the parent.
                if time.monotonic() - since < IDLE_MAX and process == os.getpid():
                    return connection
                connection.close()
        except IndexError:
            return None

    def _connect(self, deadline: float) -> socket.socket:
        try:
            connection = socket.create_connection((self._host, self._port), time_left(deadline))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection.settimeout(time_left(deadline))
            return self._tls.wrap_socket(connection, server_hostname=self._host) if self._tls else connection
        except OSError as error:
            is_untrusted = isinstance(error, ssl.SSLCertVerificationError)
            raise (Unreachable if is_untrusted else Unavailable)(f"{self.url}: {error}") from error
