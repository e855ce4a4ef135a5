"""One HTTP/1.1 exchange on a connected socket. httptools parses it, for a fraction of the CPU time of `http.client`."""

from __future__ import annotations

import re
import socket
import time
from collections.abc import Mapping
from email.message import Message
from typing import NamedTuple

import httptools

READ_BYTES = 1 << 16

_START = re.compile(r"[A-Za-z]+ [!-~]+")
_HEADER_NAME = re.compile(r"[!-9;-~]+")


class Response(NamedTuple):
    """A response as it was received, from horolog or from anything in between."""

    status: int
    media_type: str
    headers: Message
    data: bytes


def time_left(deadline: float) -> float:
    """Never returns 0, which would make a socket non-blocking."""
    return max(0.001, deadline - time.monotonic())


def encode_request(method: str, path: str, headers: Mapping[str, str], body: bytes | None) -> bytes:
    if not _START.fullmatch(start := f"{method} {path}"):
        raise ValueError(f"{start!r} is not a method and a percent-encoded path")
    lines = [f"{start} HTTP/1.1"]
    for name, value in headers.items():
        line = f"{name}: {value}"
        if not _HEADER_NAME.fullmatch(name) or "\r" in line or "\n" in line:
            raise ValueError(f"the header {name!r} has an invalid name or value")
        lines.append(line)
    if body is not None or method in ("POST", "PUT", "PATCH"):
        lines.append(f"content-length: {len(body or b'')}")
    return "\r\n".join([*lines, "", ""]).encode("latin-1") + (body or b"")


class Exchange:
    """The `on_` methods are the parser's callbacks."""

    def __init__(self, method: str) -> None:
        #: Whether any part of a response has arrived.
        self.has_begun = False
        #: Whether the connection can carry another request.
        self.keeps_alive = False
        self._is_head = method == "HEAD"
        self._is_complete = False
        self._parser = httptools.HttpResponseParser(self)
        self.on_message_begin()

    def run(self, connection: socket.socket, request: bytes, deadline: float) -> Response:
        """Raises `OSError` unless a whole response arrives in time."""
        try:
            connection.settimeout(time_left(deadline))
            connection.sendall(request)
            while not self._is_complete:
                self._receive(connection, deadline)
        except (httptools.HttpParserError, httptools.HttpParserUpgrade) as error:
            raise OSError(f"the response is not valid HTTP: {error}") from error
        finally:
            del self._parser  # It refers back to this object.
        media_type = self._headers.get("content-type", "").partition(";")[0].strip().lower()
        return Response(self._status, media_type, self._headers, b"".join(self._body))

    def _receive(self, connection: socket.socket, deadline: float) -> None:
        if self.has_begun and time.monotonic() > deadline:
            raise TimeoutError("timed out")
        connection.settimeout(time_left(deadline))
        if data := connection.recv(READ_BYTES):
            self.has_begun = True
            self._parser.feed_data(data)
        elif self._status and "content-length" not in self._headers and "transfer-encoding" not in self._headers:
            self._is_complete = True  # Such a body ends with the connection.
        else:
            raise ConnectionError("the connection was closed before the end of the response")

    def on_message_begin(self) -> None:
        if self._is_complete:
            raise ValueError("a second response to one request")
        self._status, self._headers, self._body = 0, Message(), list[bytes]()

    def on_header(self, name: bytes, value: bytes) -> None:
        self._headers.set_raw(name.decode("latin-1"), value.decode("latin-1"))

    def on_headers_complete(self) -> None:
        # An interim response precedes the real one.
        if (status := self._parser.get_status_code()) >= 200:
            self._status, self._is_complete = status, self._is_head

    def on_body(self, data: bytes) -> None:
        self._body.append(data)

    def on_message_complete(self) -> None:
        if self._status:
            self._is_complete, self.keeps_alive = True, self._parser.should_keep_alive()
