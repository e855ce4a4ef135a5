"""Waits for conditions."""

import time
from collections.abc import Callable
from typing import TypeVar

#: Bounds every wait, in seconds. It only ends a failing scenario, so it is generous.
DEADLINE = 90.0
POLL_INTERVAL = 0.05

T = TypeVar("T")


def eventually(what: str, probe: Callable[[], T | None]) -> T:
    """Returns the first truthy value of `probe`."""
    deadline = time.monotonic() + DEADLINE
    while not (value := probe()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(POLL_INTERVAL)
    return value
