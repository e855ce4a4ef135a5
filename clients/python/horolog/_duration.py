"""Parses the API's durations, and warns about those without a unit."""

from __future__ import annotations

import inspect
import re
import warnings
from collections.abc import Mapping
from datetime import timedelta
from typing import Any, TypeAlias

#: A `timedelta` or a string (`250ms`, `10s`, `1h30m`, `1d`, `PT5M`). A bare number means milliseconds, and warns.
Duration: TypeAlias = timedelta | str | int

_UNITS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
_PART = re.compile(r"(\d+(?:\.\d+)?)\s*(ms|[smhdw])")
_ISO = re.compile(r"P(?:\d+W)?(?:\d+D)?(?:T(?:\d+H)?(?:\d+M)?(?:\d+(?:\.\d+)?S)?)?")

#: The fields that hold durations, and the objects that may contain them. Payloads are not among these.
_DURATIONS = {
    *("delay", "max_delay", "timeout", "accept_timeout", "after", "max_age", "fixed", "first", "step", "max", "list"),
    *("fixed_delay", "jitter", "misfire", "window", "pace"),
    *("no_success_for", "backlog_age", "cooldown", "remind_every"),
}
_PARENTS = {
    "target",
    "http",
    "retry",
    "backoff",
    "linear",
    "exponential",
    "on_success",
    "on_failure",
    "catch_up",
    "all",
}
#: A factor and a count, which share their names with durations.
_NUMBERS = {("retry", "jitter"), ("all", "max")}
_warned: set[str] = set()


class DurationWarning(UserWarning):
    """A duration was given as a bare number."""


def warn_about_bare_numbers(options: Mapping[str, Any], parent: str = "") -> None:
    """Warns once per field and process, because Python programmers expect seconds where the API reads milliseconds."""
    for name, value in options.items():
        if name in _PARENTS:
            if isinstance(value, dict):
                warn_about_bare_numbers(value, name)
        elif name in _DURATIONS and name not in _warned and (parent, name) not in _NUMBERS:
            for each in value if isinstance(value, (list, tuple)) else (value,):
                if each and (isinstance(each, (int, float)) or (isinstance(each, str) and each.isdecimal())):
                    _warn(name, each)
                    break


def _warn(name: str, number: object) -> None:
    # The warning belongs to the first frame outside this package.
    frame, level = inspect.currentframe(), 1
    while frame and frame.f_globals.get("__package__") == __package__:
        frame, level = frame.f_back, level + 1
    message = f'`{name}` is the bare number {number}, which is read as milliseconds; write "{number}ms", "{number}s"'
    warnings.warn(f"{message} or a timedelta", DurationWarning, stacklevel=level)
    _warned.add(name)


def to_milliseconds(duration: Duration) -> float:
    if isinstance(duration, timedelta):
        return duration / timedelta(milliseconds=1)
    if not isinstance(duration, str) or duration.strip().isdecimal():
        return float(duration)
    text = duration.strip()
    if _ISO.fullmatch(text):
        text = re.sub("[PT]", "", text).lower()
    if not text or _PART.sub("", text).strip():
        raise ValueError(f"{duration!r} is not a duration such as 1h30m")
    return sum(float(count) * _UNITS[unit] for count, unit in _PART.findall(text))
