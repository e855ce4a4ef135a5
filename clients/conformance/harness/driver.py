"""Controls a driver process; README.md has the protocol."""

import json
import signal
import subprocess
import threading
from pathlib import Path
from typing import Any

from .node import CLEAN_ENV
from .waiting import DEADLINE, eventually

Event = dict[str, Any]
#: The JVM exits with 128 + SIGTERM after its shutdown hooks.
GRACEFUL_EXITS = (0, 128 + signal.SIGTERM)


class Driver:
    def __init__(self, command: list[str], env: dict[str, str], log: Path) -> None:
        self.events: list[Event] = []
        self._log = log
        with open(log, "wb") as stderr:
            self.process = subprocess.Popen(
                command, env=CLEAN_ENV | env, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=stderr, text=True
            )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()
        self._sent_at = 0

    def _read(self) -> None:
        for line in self.process.stdout or ():
            self.events.append(json.loads(line))

    @property
    def log(self) -> str:
        return self._log.read_text(errors="replace")

    def seen(self, event: str, **fields: Any) -> list[Event]:
        wanted = {"event": event, **fields}
        return [each for each in self.events if all(each.get(name) == value for name, value in wanted.items())]

    def expect(self, event: str, **fields: Any) -> Event:
        """Waits for the first matching event."""

        def find() -> list[Event]:
            is_running = self._reader.is_alive()
            found = self.seen(event, **fields)
            assert found or is_running, f"the driver exited before {event} {fields}"
            return found

        return eventually(f"{event} {fields}", find)[0]

    def expect_health(self, ok: bool) -> None:
        eventually(f"health {ok}", lambda: [each["ok"] for each in self.seen("health")][-1:] == [ok])

    def send(self, command: str, **fields: Any) -> None:
        self.expect("ready")
        self._sent_at = len(self.events)
        assert self.process.stdin
        print(json.dumps({"command": command, **fields}), file=self.process.stdin, flush=True)

    def response(self, event: str) -> Event:
        """Waits for the response to the last command, which must be of this kind."""
        response = eventually("a response", lambda: self.events[self._sent_at :])[0]
        assert response["event"] == event, response
        return response

    def call(self, command: str, event: str, **fields: Any) -> Event:
        self.send(command, **fields)
        return self.response(event)

    def terminate(self) -> None:
        """Sends SIGTERM, and expects a graceful exit."""
        self.process.terminate()
        self.wait_for_exit()

    def wait_for_exit(self) -> None:
        assert self.process.wait(DEADLINE) in GRACEFUL_EXITS, self.process.returncode
        self._reader.join()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
