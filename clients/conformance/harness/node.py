"""Runs real nodes, and talks to them without a client library."""

import json
import os
import subprocess
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import ProxyHandler, Request, build_opener

from .ports import free_port
from .waiting import DEADLINE, eventually

BINARY = os.environ.get("HOROLOG_BIN", str(Path(__file__).parents[3] / "target/debug/horolog"))
#: The server would read every HOROLOG_* variable as a setting.
CLEAN_ENV = {name: value for name, value in os.environ.items() if not name.startswith("HOROLOG_")}


def http(method: str, url: str, body: Any = None, headers: dict[str, str] | None = None) -> tuple[int, str]:
    """Returns the status and body of the response, or status 0 if there is none."""
    data = None if body is None else json.dumps(body).encode()
    request = Request(url, data, {"content-type": "application/json", **(headers or {})}, method=method)
    try:
        with build_opener(ProxyHandler({})).open(request, timeout=DEADLINE) as response:
            return response.status, response.read().decode()
    except HTTPError as error:
        return error.code, error.read().decode()
    except OSError as error:
        return 0, str(error)


class Node:
    """A node with fixed addresses, which can be stopped and started again."""

    def __init__(self, directory: Path, id: int = 1, env: dict[str, str] | None = None) -> None:
        self.id, self.directory, self.env = id, directory, env or {}
        self.address, self.peer = (f"127.0.0.1:{free_port()}" for _ in range(2))
        self.url = f"http://{self.address}"
        self.arguments: list[str] = []
        self._process: subprocess.Popen[bytes] | None = None

    def spawn(self) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        command = [BINARY, "serve", "--id", str(self.id), "--dir", str(self.directory / "data")]
        command += ["--http", self.address, "--peer", self.peer, *self.arguments]
        with open(self.directory / "log", "ab") as log:
            self._process = subprocess.Popen(command, env=CLEAN_ENV | self.env, stdout=log, stderr=log)

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            assert self._process and self._process.poll() is None, (self.directory / "log").read_text()
            return http("GET", f"{self.url}/readyz")[0] == 200

        eventually("the node", is_ready)

    def start(self) -> None:
        self.spawn()
        self.wait_until_ready()

    def kill(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()

    def call(self, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None) -> Any:
        """Returns the JSON response, or None for a 404. Retries while the cluster is unavailable."""

        def attempt() -> tuple[int, str] | None:
            response = http(method, self.url + path, body, headers)
            return None if response[0] in (0, 503, 504) else response

        status, text = eventually(f"{method} {path}", attempt)
        assert status < 300 or status == 404, f"{method} {path}: {text}"
        return None if status == 404 else json.loads(text or "null")
