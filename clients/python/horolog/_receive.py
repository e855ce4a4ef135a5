"""Receives webhooks from the cluster: verifies the sender and maps the handler's outcome to a response."""

from __future__ import annotations

import inspect
import json
import logging
import math
import threading
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Literal, NamedTuple

from standardwebhooks import Webhook, WebhookVerificationError

from ._errors import Final, NotVerified, Retry, Snooze
from ._job import inherited_traceparent
from ._json import format_result, to_datetime
from ._outcome import clamp_delay, describe_error, unwrap

#: Maximum number of tasks whose highest fencing token is remembered.
FENCES_MAX = 100_000

#: Returned by a handler that will report its result later with `client.done`.
LATER = object()

log = logging.getLogger("horolog")


@dataclass(frozen=True)
class Call:
    """A webhook delivery from the cluster."""

    #: Header names are lower case.
    headers: Mapping[str, str]
    #: The raw request body.
    body: bytes
    app: str
    #: The id of the task.
    id: str
    attempt: int
    #: Fencing token, which increases with every attempt.
    fence: int
    due_at: datetime | None
    #: The node that sent the webhook.
    node: int
    #: The schedule id, if the task is a run of a schedule.
    schedule: str | None
    planned_at: datetime | None

    def json(self) -> Any:
        return json.loads(self.body)


#: Rejects deliveries superseded by a later attempt. `True` tracks fencing tokens in this process. To store them
#: elsewhere, pass a function that returns whether the call's token is at least the highest seen so far.
Fence = Literal[True] | Callable[[Call], bool | Awaitable[bool]] | None


def verify(headers: Mapping[str, str], body: bytes, secrets: str | Sequence[str]) -> Call:
    """Verifies a webhook and returns it as a `Call`. Raises `NotVerified` unless one of the secrets signed it.

    Pass the raw body, not re-serialized JSON. The `Horolog-*` headers are not signed, so use HTTPS."""
    for verifier in _verifiers(secrets):
        try:
            verifier.verify(body, dict(headers), json_parse=False)
            return _call_of(headers, body)
        except WebhookVerificationError as error:
            reason = error
    raise NotVerified(str(reason)) from reason


def _verifiers(secrets: str | Sequence[str]) -> list[Webhook]:
    listed = [secrets] if isinstance(secrets, str) else secrets
    if not listed or not all(secret and secret.strip().removeprefix("whsec_") for secret in listed):
        raise ValueError("`secrets` needs at least one secret, and none may be empty")
    return [Webhook(secret) for secret in listed]


def _call_of(headers: Mapping[str, str], body: bytes) -> Call:
    lower = {name.lower(): value for name, value in headers.items()}

    def timestamp(name: str) -> datetime | None:
        return to_datetime(lower[name]) if name in lower else None

    return Call(
        headers=lower,
        body=body,
        app=lower.get("horolog-app", ""),
        id=lower.get("horolog-task", ""),
        attempt=int(lower.get("horolog-attempt", 1)),
        fence=int(lower.get("horolog-fence", 0)),
        due_at=timestamp("horolog-due"),
        node=int(lower.get("horolog-node", 0)),
        schedule=lower.get("horolog-schedule"),
        planned_at=timestamp("horolog-planned-at"),
    )


class Reply(NamedTuple):
    """The HTTP response for a framework adapter to send."""

    body: str
    status: int
    headers: dict[str, str]


class _StaleAttempt(Exception):
    pass


class Receiver:
    """Framework-independent webhook handling, shared by the adapters."""

    def __init__(
        self, secrets: str | Sequence[str] | None, fence: Fence, allow_unsigned: bool, block_on: Callable[[Any], Any]
    ) -> None:
        """`block_on` waits for an awaitable from the thread that calls `check`."""
        if secrets is not None:
            if allow_unsigned:
                raise ValueError("`allow_unsigned` needs `secrets=None`")
            _verifiers(secrets)
        elif not allow_unsigned:
            log.warning(
                "this webhook receiver has no secret, so it accepts unsigned requests from anyone; "
                "pass a secret, or `allow_unsigned=True` if that is intended"
            )
        self._secrets, self._block_on = secrets, block_on
        self._is_current = _FenceTracker() if fence is True else fence

    def check(self, headers: Mapping[str, str], body: bytes) -> Call:
        """Checks the signature and fencing token, and returns the call to pass to the handler."""
        call = _call_of(headers, body) if self._secrets is None else verify(headers, body, self._secrets)
        is_current = self._is_current(call) if self._is_current else True
        if not (self._block_on(is_current) if inspect.isawaitable(is_current) else is_current):
            raise _StaleAttempt("a later attempt has begun")
        return call

    def on_result(self, result: Any) -> Reply:
        return Reply("", 202, {}) if result is LATER else _reply(200, result)

    def on_error(self, error: BaseException) -> Reply:
        error = unwrap(error)
        if isinstance(error, NotVerified):
            return _reply(401, str(error))
        if isinstance(error, _StaleAttempt):
            return _reply(409, str(error))
        if isinstance(error, Final):
            return _reply(410, str(error))
        if isinstance(error, (Retry, Snooze)):
            reply = _reply(503, str(error))
            reply.headers["retry-after"] = str(math.ceil(clamp_delay(error.after) / 1000))
            if isinstance(error, Snooze):
                reply.headers["horolog-snooze"] = f"{clamp_delay(error.after)}ms"
            return reply
        log.error("a handler failed", exc_info=error)
        return _reply(500, describe_error(error))


@contextmanager
def continuing_trace(headers: Mapping[str, str]) -> Iterator[None]:
    """Makes submits inherit the trace context of a request, whose `headers` are case-insensitive."""
    token = inherited_traceparent.set(headers.get("traceparent"))
    try:
        yield
    finally:
        inherited_traceparent.reset(token)


def _reply(status: int, result: Any) -> Reply:
    if result is None:
        return Reply("", status, {})
    kind = "text/plain" if isinstance(result, str) else "application/json"
    return Reply(
        format_result(result).encode(errors="replace").decode(), status, {"content-type": f"{kind}; charset=utf-8"}
    )


class _FenceTracker:
    """Checks that a call's fencing token is the highest that this process has seen for its task."""

    def __init__(self) -> None:
        self._highest: OrderedDict[tuple[str, str, str | None], int] = OrderedDict()
        self._lock = threading.Lock()

    def __call__(self, call: Call) -> bool:
        # Tokens restart when a purged task's id is used again, but the message id is new then.
        key = (call.app, call.id, call.headers.get("webhook-id"))
        with self._lock:
            if call.fence < self._highest.get(key, 0):
                return False
            self._highest[key] = call.fence
            # Evict the least recently used entry first.
            self._highest.move_to_end(key)
            if len(self._highest) > FENCES_MAX:
                self._highest.popitem(last=False)
            return True
