from __future__ import annotations

import socket
import time

import pytest

from horolog import Client
from horolog._http import Exchange, encode_request

OK = b"HTTP/1.1 200 OK\r\nContent-Type: Application/JSON; charset=utf-8\r\n"
CHUNKED = OK + b"transfer-encoding: chunked\r\n\r\n1\r\n{\r\n1\r\n}\r\n"


def receive(data: bytes, method: str = "GET") -> tuple[bytes, bool]:
    """Returns the body, and whether the connection can be reused."""
    ours, theirs = socket.socketpair()
    with ours, theirs:
        theirs.sendall(data)
        theirs.shutdown(socket.SHUT_WR)
        exchange = Exchange(method)
        response = exchange.run(ours, b"request", time.monotonic() + 60)
    assert (response.status, response.media_type) == (200, "application/json")
    return response.data, exchange.keeps_alive


def test_reads_every_kind_of_body() -> None:
    assert receive(OK + b"content-length: 2\r\n\r\n{}") == (b"{}", True)
    assert receive(OK + b"content-length: 2\r\nconnection: close\r\n\r\n{}") == (b"{}", False)
    assert receive(b"HTTP/1.1 103 Early Hints\r\ncontent-type: a/b\r\n\r\n" + CHUNKED + b"0\r\n\r\n") == (b"{}", True)
    assert receive(OK + b"\r\n{}") == (b"{}", False)
    assert receive(OK + b"content-length: 2\r\n\r\n", "HEAD") == (b"", False)


@pytest.mark.parametrize("data", [b"", OK, OK + b"content-length: 3\r\n\r\n{}", CHUNKED, b"SSH-2.0\r\n"])
def test_incomplete_or_malformed_response_fails(data: bytes) -> None:
    with pytest.raises(OSError):
        receive(data)


@pytest.mark.parametrize(("path", "headers"), [("/a b", {}), ("/é", {}), ("/", {"a": "1\r\nb: 2"}), ("/", {"a:": "1"})])
def test_malformed_request_is_rejected(path: str, headers: dict[str, str]) -> None:
    with pytest.raises(ValueError):
        encode_request("GET", path, headers, None)


@pytest.mark.parametrize(
    ("url", "host"),
    [
        ("http://a.invalid:80", "a.invalid"),
        ("http://[::1]:7400", "[::1]:7400"),
        ("http://é.invalid", "xn--9ca.invalid"),
    ],
)
def test_host_header(url: str, host: str) -> None:
    assert Client(url)._nodes[0]._headers["host"] == host
