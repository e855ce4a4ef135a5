"""Exception types."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

from ._duration import warn_about_bare_numbers


class _Picklable(Exception):
    """By default, an exception is copied and unpickled by passing its `args` to a constructor that may take others."""

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore, (type(self), self.args), self.__dict__


def _restore(kind: type[Exception], args: tuple[Any, ...]) -> Exception:
    return kind.__new__(kind, *args)


class HorologError(_Picklable):
    """Base class for server and network errors."""

    def __init__(self, message: str, problem: dict[str, Any] | None = None) -> None:
        super().__init__(message)
        #: The server's problem details (RFC 9457); empty if it did not respond.
        self.problem = problem or {}
        #: The last segment of the problem's type, such as `unknown-task`.
        self.type: str = self.problem.get("type", "").rpartition("/")[2]
        #: Seconds after which the same request may succeed.
        self.retry_after: float = self.problem.get("retry_after") or 0
        #: Whether the response came from something other than horolog, such as a gateway.
        self.foreign: bool = self.problem.get("foreign", False)


class Invalid(HorologError):
    """The request is invalid; the message says how to fix it."""


class Denied(HorologError):
    """The token is missing or invalid, or its role lacks permission."""


class NotFound(HorologError):
    pass


class Conflict(HorologError):
    """The request conflicts with an existing resource or a concurrent update."""


class TooFast(HorologError):
    """Rate-limited or overloaded. The request had no effect."""


class Unavailable(HorologError):
    """No node could accept the request. It had no effect."""


class Unreachable(Unavailable):
    """Like `Unavailable`, but not retryable: the certificate is untrusted."""


class NotSent(Unavailable):
    """A submit's time ran out while it waited to share a request."""


class Unknown(HorologError):
    """The request may have taken effect. Read the task, or resend the same request."""


class StaleConnection(Unknown):
    """A reused connection ended without a response, most likely because the peer had closed it while it was idle."""


class NotVerified(HorologError):
    """The webhook is not from the cluster, was signed with a different secret, or has an expired timestamp."""


class Final(_Picklable):
    """Raised by a handler to fail the task permanently, without retries."""


class Retry(_Picklable):
    """Raised by a handler to fail the attempt and delay the next one by `after`."""

    def __init__(self, message: str, after: timedelta) -> None:
        warn_about_bare_numbers({"after": after})
        super().__init__(message)
        self.after = after


class Snooze(_Picklable):
    """Raised by a handler to run the task again after `after`, without spending an attempt."""

    def __init__(self, after: timedelta) -> None:
        if not isinstance(after, timedelta):
            # A misread delay would make the task spin, since no attempt limit ends it.
            raise TypeError(f"`Snooze` takes a timedelta, not {after!r}")
        super().__init__("snoozed")
        self.after = after


_KINDS: dict[int, type[HorologError]] = {
    400: Invalid,
    401: Denied,
    403: Denied,
    404: NotFound,
    405: Invalid,
    408: Unavailable,
    409: Conflict,
    410: NotFound,
    412: Conflict,
    413: Invalid,
    415: Invalid,
    422: Invalid,
    429: TooFast,
    500: Unknown,
    502: Unknown,
    503: Unavailable,
    504: Unknown,
}
#: A gateway does not forward a request that it answers with one of these. After any other status, it may have.
_FOREIGN_KINDS: dict[int, type[HorologError]] = {
    **dict.fromkeys((*range(300, 400), 404, 405, 421), Unavailable),
    **{status: _KINDS[status] for status in (400, 401, 403, 413, 429)},
}


def error_of(problem: dict[str, Any]) -> HorologError:
    """Converts a problem response to the matching exception type."""
    kind = _KINDS.get(problem["status"], HorologError)
    return kind(problem.get("detail") or problem.get("title", ""), problem)


def foreign_error_of(status: int, message: str, retry_after: int | None) -> HorologError:
    """Converts a response that is not from horolog, and so says nothing about what exists there."""
    problem = {"title": message, "detail": message, "status": status, "retry_after": retry_after, "foreign": True}
    return _FOREIGN_KINDS.get(status, Unknown)(message, problem)


def is_retryable(error: Exception | None) -> bool:
    """Returns whether the same request may succeed later."""
    if not isinstance(error, (TooFast, Unavailable, Unknown)):
        return False
    # `feature-level` lasts until every node is upgraded; `Unreachable` is permanent.
    return error.type != "feature-level" and not isinstance(error, Unreachable)
