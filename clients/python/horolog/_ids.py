"""Generates ids."""

from __future__ import annotations

import os
import time

#: Random bytes are fetched for many ids at once, because `os.urandom` hands the interpreter to another thread.
IDS_PER_FETCH = 128

#: The random parts of the next ids, and the process that they belong to. Some servers fork without Python's hooks.
_unused: tuple[int, list[str]] = (0, [])


def uuid() -> str:
    """Returns a UUIDv7. Time-ordered ids keep new tasks adjacent in the server's store."""
    time_part = f"{time.time_ns() // 1_000_000:012x}"
    return f"{time_part[:8]}-{time_part[8:]}-7{_next_random_part()}"


def _next_random_part() -> str:
    global _unused
    process, parts = _unused
    try:
        if process == os.getpid():
            return parts.pop()
    except IndexError:
        pass
    random = os.urandom(10 * IDS_PER_FETCH)
    first, *others = [_random_part(random[start : start + 10]) for start in range(0, len(random), 10)]
    _unused = os.getpid(), others
    return first


def _random_part(random: bytes) -> str:
    digits, variant = random.hex(), "89ab"[random[9] & 3]
    return f"{digits[:3]}-{variant}{digits[3:6]}-{digits[6:18]}"
