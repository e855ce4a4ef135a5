"""Sends API requests. Retries with backoff and fails over to other nodes when that is safe and may help."""

from __future__ import annotations

import asyncio
import os
import random
import ssl
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from operator import attrgetter
from typing import Any

from ._answer import JSON, NDJSON, Answer, answer_of
from ._errors import Denied, HorologError, NotSent, StaleConnection, TooFast, Unknown, Unreachable, is_retryable
from ._http import Response
from ._json import to_json
from ._node import DEFAULT_SERVER, Node
from ._sharing import SINGLE_PATH, Sharing

#: Total timeout of a request, including retries, in seconds. Longer than a leader election.
TIMEOUT = 15.0
#: Timeout for one try, so that an unresponsive node leaves time to try the others.
TRY_TIMEOUT = 5.0
BACKOFF_MIN = 0.1
BACKOFF_MAX = 5.0

#: Set once the coroutine that awaits this thread's call is cancelled.
call_cancelled: ContextVar[threading.Event | None] = ContextVar("horolog_call_cancelled", default=None)


class CallCancelled(Exception):
    """Ends the thread of a cancelled call."""


class Shareable(dict[str, Any]):
    """The body of a submit that may share a request. Its answer then has no header but the `etag`."""


class Transport:
    def __init__(
        self,
        servers: str | Sequence[str] | None = None,
        token: str | None = None,
        *,
        timeout: float = TIMEOUT,
        tls: ssl.SSLContext | None = None,
        traceparent: Callable[[], str | None] | None = None,
    ) -> None:
        """Defaults to HOROLOG_SERVER and HOROLOG_TOKEN, or else a node on localhost. A string may hold several URLs,
        separated by commas. `traceparent` returns the current W3C trace context for a submit."""
        servers = servers or os.environ.get("HOROLOG_SERVER", "")
        if isinstance(servers, str):
            servers = [url.strip() for url in servers.split(",") if url.strip()] or [DEFAULT_SERVER]
        # A token from a file often ends with a line break.
        token = (token or os.environ.get("HOROLOG_TOKEN", "")).strip()
        if not token.isprintable():
            raise ValueError("the token contains a control character")
        self._nodes = [Node(url, tls, {"authorization": f"Bearer {token}"} if token else {}) for url in servers]
        self._sharing: dict[Node, Sharing] = {}
        self._has_reached_cluster = False
        self._traceparent = traceparent
        self.timeout = timeout

    def __getstate__(self) -> dict[str, Any]:
        return {**self.__dict__, "_sharing": {}}

    def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        lines: str | None = None,
        headers: Mapping[str, str] | None = None,
        repeatable: bool = True,
        timeout: float | None = None,
        try_timeout: float | None = None,
        single_round: bool = False,
    ) -> Answer:
        """Sends an arbitrary API request. `lines` is an NDJSON body to send instead of `body`. Unless `repeatable`, a
        request that may have reached the server is not retried. `try_timeout` limits each try. With
        `single_round`, the request fails after as many tries as there are nodes."""
        kind, text = (NDJSON, lines) if lines is not None else (JSON, None if body is None else to_json(body))
        data = None if text is None else text.encode()
        headers = headers or {}
        call = _Call(self._nodes, self.timeout if timeout is None else timeout, try_timeout, repeatable, single_round)
        while True:
            node, deadline = call.next_try()
            try:
                if data and repeatable and isinstance(body, Shareable):
                    response = self._sharing_of(node).send(data, headers, deadline)
                else:
                    typed = headers if data is None else {**headers, "content-type": kind}
                    response = node.send(method, path, typed, data, deadline, repeatable)
                return self._answer(node, method, path, body, response)
            except HorologError as error:
                delay = call.delay_after(node, error)
            sleep_before_retry(delay)

    def _write(self, method: str, path: str, body: Any, if_match: str | None, timeout: float | None) -> Answer:
        headers = {"if-match": if_match} if if_match else {}
        # If the first try took effect, a retry would fail the precondition.
        return self.request(method, path, body, headers=headers, repeatable=not if_match, timeout=timeout)

    async def _submit_async(self, body: Shareable, headers: Mapping[str, str], timeout: float | None) -> Answer:
        """Like `request` for a submit, but holds no thread while it waits."""
        data = to_json(body).encode()
        call = _Call(self._nodes, self.timeout if timeout is None else timeout)
        while True:
            node, deadline = call.next_try()
            try:
                response = await self._sharing_of(node).send_async(data, headers, deadline)
                return self._answer(node, "POST", SINGLE_PATH, body, response)
            except HorologError as error:
                delay = call.delay_after(node, error)
            await asyncio.sleep(delay)

    def _is_transient(self, error: HorologError) -> bool:
        """Returns whether a worker or `wait` should outlast this error, which a direct call may raise at once."""
        return is_retryable(error) or error.foreign or (isinstance(error, Unreachable) and self._has_reached_cluster)

    def _answer(self, node: Node, method: str, path: str, sent: Any, response: Response) -> Answer:
        try:
            answer = answer_of(node.url, method, path, sent, response)
        except HorologError as error:
            self._has_reached_cluster |= not error.foreign
            raise
        self._has_reached_cluster = True
        node.until = 0.0
        return answer

    def _sharing_of(self, node: Node) -> Sharing:
        sharing = self._sharing.get(node)
        # A forked process inherits the parent's lock and waiting tries, but not its threads.
        if not sharing or sharing.process != os.getpid():
            sharing = self._sharing[node] = Sharing(node)
        return sharing


class _Call:
    """Decides where each try of one call goes, and whether another follows."""

    def __init__(
        self,
        nodes: list[Node],
        timeout: float,
        try_timeout: float | None = None,
        repeatable: bool = True,
        single_round: bool = False,
    ) -> None:
        self._nodes = nodes
        self._try_timeout = self._first_try_timeout = TRY_TIMEOUT if try_timeout is None else try_timeout
        if try_timeout is None and repeatable and len(nodes) > 1:
            # An unresponsive node must leave time for another.
            self._first_try_timeout = min(TRY_TIMEOUT, timeout / 2)
        self._repeatable, self._single_round = repeatable, single_round
        self._deadline = time.monotonic() + timeout
        self._tries = 0
        self._may_have_arrived = self._has_reconnected = False
        self._previous: HorologError | None = None

    def next_try(self) -> tuple[Node, float]:
        """Returns the node and the deadline."""
        timeout = self._try_timeout if self._tries else self._first_try_timeout
        return min(self._nodes, key=_avoided_until), min(self._deadline, time.monotonic() + timeout)

    def delay_after(self, node: Node, error: HorologError) -> float:
        """Returns the seconds until the next try, or raises the call's error."""
        now = time.monotonic()
        self._may_have_arrived |= isinstance(error, Unknown)
        if isinstance(error, StaleConnection) and not self._has_reconnected and now < self._deadline:
            self._has_reconnected = True
            return 0.0
        if isinstance(error, NotSent):
            error = self._previous or error
        self._previous = error
        delay = max(error.retry_after, backoff(self._tries // len(self._nodes)))
        if is_retryable(error) or error.foreign or isinstance(error, Unreachable):
            node.until = now + delay
        if self._may_have_arrived and (isinstance(error, Denied) or (error.foreign and not is_retryable(error))):
            # The cluster never looked at this try, so it says nothing about an earlier one.
            raise Unknown(str(error), error.problem) from error
        if not is_retryable(error) or (isinstance(error, Unknown) and not self._repeatable):
            raise error
        if not isinstance(error, TooFast):
            # Fail over immediately, unless the cluster is overloaded.
            delay = max(0.0, min(map(_avoided_until, self._nodes)) - now)
        self._tries += 1
        if now + delay < self._deadline and not (self._single_round and self._tries >= len(self._nodes)):
            return delay
        if self._may_have_arrived and not isinstance(error, Unknown):
            # The last try had no effect, but an earlier one may have.
            raise Unknown(str(error), error.problem) from error
        raise error


_avoided_until: Callable[[Node], float] = attrgetter("until")


def sleep_before_retry(seconds: float) -> None:
    """A cancelled call must not be retried: it could overwrite what its caller has written since."""
    if (call_cancelled.get() or threading.Event()).wait(seconds):
        raise CallCancelled


def backoff(tries: int) -> float:
    """Returns an exponential backoff delay with jitter, in seconds."""
    return min(BACKOFF_MAX, BACKOFF_MIN * 2.0 ** min(tries, 32)) * random.uniform(0.5, 1)
