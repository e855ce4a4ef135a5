"""Maps what a handler returned or raised to a settlement that the server accepts."""

from __future__ import annotations

import builtins
import math
import sys
from typing import Any, TypeAlias

from ._duration import Duration, to_milliseconds
from ._errors import Final, Retry, Snooze
from ._json import format_result, to_text

#: The server stores this many bytes of a result or error.
TEXT_BYTES_MAX = 1024
#: The longest delay that the server accepts: 3,650 days, in milliseconds.
DELAY_MAX = 3650 * 86_400_000

#: The outcome of a lease, as reported to the server.
Settlement: TypeAlias = dict[str, Any]


class WorkerError(Exception):
    """A failure that the worker itself detected. Its message is stored without a type."""


def success(lease: str, result: Any) -> Settlement:
    return {"lease": lease} if result is None else {"lease": lease, "result": _truncate(format_result(result))}


def failure(lease: str, error: BaseException) -> Settlement:
    error = unwrap(error)
    if isinstance(error, Snooze):
        return {"lease": lease, "snooze": clamp_delay(error.after)}
    settlement = {"lease": lease, "ok": False, "error": _truncate(describe_error(error))}
    if isinstance(error, Final):
        settlement["final"] = True
    elif isinstance(error, Retry):
        settlement["retry_after"] = clamp_delay(error.after)
    return settlement


def unwrap(error: BaseException) -> BaseException:
    """Returns the only member of an exception group, such as `asyncio.TaskGroup` raises, or else the error itself."""
    if sys.version_info >= (3, 11):
        while isinstance(error, builtins.BaseExceptionGroup) and len(error.exceptions) == 1:
            error = error.exceptions[0]
    return error


def describe_error(error: BaseException) -> str:
    """Returns the message, after the type if that says more than the message alone: `KeyError: 'to'`."""
    kind, message = type(error).__name__, to_text(error)
    is_plain = type(error) in (Exception, RuntimeError, ValueError) or isinstance(error, (Final, Retry, WorkerError))
    if message and not is_plain:
        return f"{kind}: {message}"
    return message or kind


def clamp_delay(delay: Duration) -> int:
    """Returns milliseconds that the server accepts. A value that is not a duration counts as no delay."""
    try:
        return math.ceil(min(max(0.0, to_milliseconds(delay)), DELAY_MAX))
    except (TypeError, ValueError, OverflowError):
        return 0


def _truncate(text: str) -> str:
    """Cuts text at a character boundary, and replaces lone surrogates."""
    return text[:TEXT_BYTES_MAX].encode(errors="replace")[:TEXT_BYTES_MAX].decode(errors="ignore")
