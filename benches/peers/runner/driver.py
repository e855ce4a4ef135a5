"""Controls a driver: the program that calls one product's client. README.md lists the commands."""

import json
import select
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from .servers import CLEAN_ENV, DEADLINE, TrialError


class Driver:
    def __init__(self, process: "subprocess.Popen[str]") -> None:
        assert process.stdin and process.stdout
        self.pid = process.pid
        self._commands = process.stdin
        self._replies = process.stdout
        #: The versions and settings of the client.
        self.description = self._read("its start", DEADLINE)

    def submit(self, first: int, count: int, start: float, until: float, interval_ms: int, delay_ms: int) -> int:
        """Returns the number of acknowledged tasks. Times are in epoch seconds."""
        command = f"submit {first} {count} {round(start * 1000)} {round(until * 1000)} {interval_ms} {delay_ms}"
        return int(self._call(command, until - time.time() + DEADLINE))

    def start_worker(self) -> None:
        self._call("start")

    def stop_worker(self) -> None:
        self._call("stop")

    def count_runs(self) -> int:
        return int(self._call("count"))

    def take_runs(self) -> list[tuple[int, float]]:
        """Returns the number of each task that ran since the last call, and when, in epoch seconds."""
        return [(number, micros / 1e6) for number, micros in self._call("runs")]

    def _call(self, command: str, seconds: float = DEADLINE) -> Any:
        print(command, file=self._commands, flush=True)
        return json.loads(self._read(f"`{command}`", seconds))

    def _read(self, after: str, seconds: float) -> str:
        if not select.select([self._replies], [], [], seconds)[0]:
            raise TrialError(f"the driver did not reply within {seconds:.0f} s after {after}")
        line = self._replies.readline()
        if not line:
            raise TrialError(f"the driver exited after {after}")
        return line.strip()


@contextmanager
def start_driver(command: list[str], env: dict[str, str]) -> Iterator[Driver]:
    pipe = subprocess.PIPE
    with subprocess.Popen(command, env=CLEAN_ENV | env, stdin=pipe, stdout=pipe, text=True) as process:
        try:
            yield Driver(process)
        finally:
            process.kill()
