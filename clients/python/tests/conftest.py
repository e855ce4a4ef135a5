"""Test fixtures: a real node and scripted mock servers."""

from __future__ import annotations

import json
import os
import random
import signal
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from horolog import Client

BINARY = os.environ.get("HOROLOG_BIN", str(Path(__file__).parents[3] / "target/debug/horolog"))
#: Offsets of the other ports that `horolog dev` uses: its demo receiver and its peer port.
OTHER_PORTS = (50, 100)


@dataclass
class Server:
    url: str
    client: Client
    receiver: str


def is_free(port: int) -> bool:
    with socket.socket() as attempt:
        attempt.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            attempt.bind(("127.0.0.1", port))
        except OSError:
            return False
        return True


@pytest.fixture(scope="session")
def horolog() -> Iterator[Server]:
    """Starts a dedicated node for the test session."""
    port = next(
        port
        for port in iter(lambda: random.randrange(30_000, 32_000), None)
        if all(is_free(port + more) for more in (0, *OTHER_PORTS))
    )
    # The server would read every HOROLOG_* variable as a setting.
    env = {name: value for name, value in os.environ.items() if not name.startswith("HOROLOG_")}
    command = [BINARY, "dev", "--nodes", "1", "--port", str(port)]
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout
            assert "ready\n" in process.stdout, f"{BINARY} has exited"
            threading.Thread(target=process.stdout.read, daemon=True).start()
            url = f"http://127.0.0.1:{port}"
            yield Server(url, Client(url), f"http://127.0.0.1:{port + OTHER_PORTS[0]}/")
        finally:
            process.send_signal(signal.SIGINT)


@dataclass
class MockRequest:
    method: str
    path: str
    text: str
    connection: socket.socket
    idempotency_key: str | None

    @property
    def body(self) -> Any:
        return json.loads(self.text or "{}")


#: Status, body and media type; or None to close the connection.
MockResponse = tuple[int, Any, str] | None
Serve = Callable[[Callable[[MockRequest], MockResponse]], str]


def json_response(body: Any, status: int = 200) -> MockResponse:
    return status, json.dumps(body), "application/json"


def problem_response(status: int, kind: str, **more: Any) -> MockResponse:
    problem = {"type": f"/problems/{kind}", "title": kind, "status": status, "detail": f"it is {kind}", **more}
    return status, json.dumps(problem), "application/problem+json"


@pytest.fixture
def serve() -> Iterator[Serve]:
    """Starts mock servers whose responses come from a function."""
    servers = []

    def start(respond: Callable[[MockRequest], MockResponse]) -> str:
        class Handler(BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def handle_one_request(self) -> None:
                self.raw_requestline = self.rfile.readline()
                if not self.raw_requestline or not self.parse_request():
                    self.close_connection = True
                    return
                text = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
                key = self.headers.get("idempotency-key")
                response = respond(MockRequest(self.command, self.path, text, self.connection, key))
                if not response:
                    self.close_connection = True
                    return
                status, body, kind = response
                self.send_response(status)
                self.send_header("content-type", kind)
                self.send_header("content-length", str(len(body.encode())))
                self.end_headers()
                self.wfile.write(body.encode())

            def log_message(self, *_: Any) -> None:
                pass

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        servers.append(server)
        return f"http://127.0.0.1:{server.server_port}"

    yield start
    for server in servers:
        server.shutdown()
        server.server_close()
