"""HTTP connections to one node."""

from __future__ import annotations

import os
import ssl
import time
from collections import deque
from collections.abc import Mapping
from email.message import Message
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection, IncompleteRead
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from ._errors import StaleConnection, Unavailable, Unknown, Unreachable

DEFAULT_SERVER = "http://127.0.0.1:7400"
#: Connections idle for longer are not reused, because the server may be about to close them.
IDLE_MAX = 30.0
READ_BYTES = 1 << 18


class Response(NamedTuple):
    """A response as it was received, from horolog or from anything in between."""

    status: int
    media_type: str
    headers: Message
    data: bytes


class Node:
    """A node's address and its pool of idle connections. `headers` are sent with every request."""

    def __init__(self, url: str, tls: ssl.SSLContext | None, headers: Mapping[str, str]) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"`servers`: {url!r} is not a URL such as {DEFAULT_SERVER}")
        self.url = url.rstrip("/")
        self._host, self._port, self._prefix = parts.hostname, parts.port, parts.path.rstrip("/")
        self._tls = (tls or ssl.create_default_context()) if parts.scheme == "https" else None
        self._headers = headers
        self._idle: deque[tuple[HTTPConnection, float, int]] = deque()
        #: After a failure, the node is avoided until this time.
        self.until = 0.0

    def __reduce__(self) -> tuple[Any, ...]:
        return Node, (self.url, self._tls, self._headers)

    def send(
        self, method: str, path: str, headers: Mapping[str, str], body: bytes | None, deadline: float, repeatable: bool
    ) -> Response:
        """Sends one request. Only a `repeatable` one may use an idle connection, which the peer may have closed."""
        reused = self._take_idle() if repeatable else None
        connection = reused or self._connect(deadline)
        response = None
        try:
            connection.sock.settimeout(time_left(deadline))
            connection.request(method, self._prefix + path, body, {**self._headers, **headers})
            with connection.getresponse() as response:
                data = _read(response, deadline)
        except BaseException as error:
            connection.close()
            if not isinstance(error, (OSError, HTTPException)):
                raise
            # The other pooled connections are probably closed too.
            while other := self._take_idle():
                other.close()
            is_stale = reused and response is None and isinstance(error, (ConnectionError, ssl.SSLError))
            raise (StaleConnection if is_stale else Unknown)(self._describe(error)) from error
        if response.will_close:
            connection.close()
        else:
            self._idle.append((connection, time.monotonic(), os.getpid()))
        return Response(response.status, response.headers.get_content_type(), response.headers, data)

    def _take_idle(self) -> HTTPConnection | None:
        try:
            while True:
                connection, since, process = self._idle.pop()
                # After a fork the connection belongs to the parent.
                if time.monotonic() - since < IDLE_MAX and process == os.getpid():
                    return connection
                connection.close()
        except IndexError:
            return None

    def _connect(self, deadline: float) -> HTTPConnection:
        connection = (
            HTTPSConnection(self._host, self._port, timeout=time_left(deadline), context=self._tls)
            if self._tls
            else HTTPConnection(self._host, self._port, timeout=time_left(deadline))
        )
        try:
            connection.connect()
        except OSError as error:
            connection.close()
            is_untrusted = isinstance(error, ssl.SSLCertVerificationError)
            raise (Unreachable if is_untrusted else Unavailable)(self._describe(error)) from error
        return connection

    def _describe(self, error: Exception) -> str:
        return f"{self.url}: {str(error) or type(error).__name__}"


def time_left(deadline: float) -> float:
    """Never returns 0, which would make a socket non-blocking."""
    return max(0.001, deadline - time.monotonic())


def _read(response: HTTPResponse, deadline: float) -> bytes:
    """Reads the body in parts, because the socket's timeout alone would never end a body that keeps trickling in."""
    parts = []
    while part := response.read1(READ_BYTES):
        parts.append(part)
        if response.length != 0 and time.monotonic() > deadline:
            raise TimeoutError("timed out")
    if response.length:
        raise IncompleteRead(b"".join(parts), response.length)
    return b"".join(parts)
