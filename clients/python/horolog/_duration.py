"""Parses the API's durations."""

from __future__ import annotations

import re
from datetime import timedelta

from ._models import Duration

_UNITS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
_PART = re.compile(r"(\d+(?:\.\d+)?)\s*(ms|[smhdw])")
_ISO = re.compile(r"P(?:\d+W)?(?:\d+D)?(?:T(?:\d+H)?(?:\d+M)?(?:\d+(?:\.\d+)?S)?)?")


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
