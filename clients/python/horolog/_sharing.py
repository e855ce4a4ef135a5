"""Lets concurrent submits to one node share a request.

This works below the retry loop, on single tries, so each call keeps its own deadline, backoff and errors. A caller
only ever sends its own task. Tries that have to wait join a batch, for which a pooled thread is both timer and
sender, so an interrupted caller strands no one."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import os
import threading
import time
from collections.abc import Mapping, Sequence
from email.message import Message
from typing import Any, TypeAlias

import msgspec

from ._answer import JSON, PROBLEM, error_in
from ._errors import HorologError, NotSent, Unknown
from ._http import Response, time_left
from ._node import Node
from ._threads import in_thread, start_pooled

SINGLE_PATH = "/v1/tasks"
SHARED_PATH = "/v1/tasks/submits"
#: A try waits only while this many submit requests are in flight.
IN_FLIGHT_MAX = 2
#: A batch leaves once it reaches either of these sizes. The server allows 256 submits and 1 MiB.
SUBMITS_MAX = 256
BATCH_BYTES_MAX = 512 * 1024
#: A larger task is always sent alone.
TASK_BYTES_MAX = 256 * 1024
#: A batch leaves after this many seconds even if no request has finished, as when a connection hangs.
WAIT_MAX = 0.05
#: For how many seconds a node gets only single submits after it has refused a shared request.
REFUSAL_TIME = 60.0

#: The headers that a submit can take into a shared request, and their fields there.
_FIELDS = {"idempotency-key": b"idempotency_key", "traceparent": b"traceparent", "tracestate": b"tracestate"}
_CONTENT_TYPE = {"content-type": JSON}


class _Resend:
    """The outcome of a try whose shared request was refused as a whole. Its caller sends it again, alone."""


_Outcome: TypeAlias = Response | Exception | _Resend


class _Result(msgspec.Struct):
    status: int
    body: msgspec.Raw
    etag: str | None = None


class _Results(msgspec.Struct):
    results: list[_Result]


_decode_results = msgspec.json.Decoder(_Results).decode


class _Try:
    """`waiter` is a held lock for a thread, or a future for a coroutine."""

    __slots__ = ("batch", "body", "deadline", "headers", "is_sent", "item", "outcome", "waiter")

    def __init__(
        self, body: bytes, headers: Mapping[str, str], deadline: float, waiter: threading.Lock | asyncio.Future[None]
    ) -> None:
        self.body, self.headers, self.deadline, self.waiter = body, headers, deadline, waiter
        self.item = b""
        self.batch: _Batch | None = None
        self.is_sent = False
        self.outcome: _Outcome | None = None

    def is_shareable(self) -> bool:
        if not self.headers:
            return len(self.body) <= TASK_BYTES_MAX
        # A malformed header must fail as it does in a single request.
        return len(self.body) <= TASK_BYTES_MAX and all(
            name in _FIELDS and value.isascii() and value.isprintable() for name, value in self.headers.items()
        )

    def is_awaited(self, now: float) -> bool:
        # A cancelled coroutine withdraws its try only when the event loop next runs it.
        return now < self.deadline and not (isinstance(self.waiter, asyncio.Future) and self.waiter.done())

    def encode(self) -> bytes:
        if not self.headers:
            return b'{"task":%b}' % self.body
        fields = [b',"%b":%b' % (_FIELDS[name], msgspec.json.encode(value)) for name, value in self.headers.items()]
        return b'{"task":%b%b}' % (self.body, b"".join(fields))


class _Batch:
    def __init__(self) -> None:
        self.tries: list[_Try] = []
        self.size = 0
        self.released = threading.Event()


class Sharing:
    """Sends one node's submits. Thread-safe, and usable from any number of event loops, but only in one process."""

    def __init__(self, node: Node) -> None:
        self.process = os.getpid()
        self._node = node
        # Reentrant, because a signal handler may submit.
        self._lock = threading.RLock()
        self._in_flight: set[_Try | _Batch] = set()
        #: The batch that further tries join.
        self._open: _Batch | None = None
        self._refused_until = 0.0

    def send(self, body: bytes, headers: Mapping[str, str], deadline: float) -> Response:
        waiter = threading.Lock()
        waiter.acquire()
        own = _Try(body, headers, deadline, waiter)
        try:
            if not self._join_batch(own):
                return self._send_alone(own)
            waiter.acquire(timeout=time_left(deadline))
        finally:
            self._leave(own)
        return self._response_to(own) or self._send_alone(own)

    async def send_async(self, body: bytes, headers: Mapping[str, str], deadline: float) -> Response:
        loop = asyncio.get_running_loop()
        waiter: asyncio.Future[None] = loop.create_future()
        own = _Try(body, headers, deadline, waiter)
        try:
            if not self._join_batch(own):
                return await in_thread(self._send_alone, own)
            timer = loop.call_later(time_left(deadline), _resolve, [waiter])
            try:
                await waiter
            finally:
                timer.cancel()
        finally:
            self._leave(own)
        return self._response_to(own) or await in_thread(self._send_alone, own)

    def _join_batch(self, own: _Try) -> bool:
        """Returns False if the caller must send the try itself, at once."""
        with self._lock:
            if len(self._in_flight) >= IN_FLIGHT_MAX and time.monotonic() >= self._refused_until and own.is_shareable():
                own.item = own.encode()
                if self._open and self._open.size + len(own.item) > BATCH_BYTES_MAX:
                    self._release()
                if batch := self._open or self._open_batch():
                    own.batch = batch
                    batch.tries.append(own)
                    batch.size += len(own.item)
                    if len(batch.tries) == SUBMITS_MAX:
                        self._release()
                    return True
            self._in_flight.add(own)
            return False

    def _open_batch(self) -> _Batch | None:
        batch = _Batch()
        try:
            start_pooled(lambda: self._run(batch))
        except RuntimeError:
            return None  # The process has run out of threads, or is exiting.
        # Only now, so that an interrupt cannot leave an open batch without a thread.
        self._open = batch
        return batch

    def _release(self) -> None:
        """Lets the open batch leave. The lock must be held."""
        batch, self._open = self._open, None
        if batch:
            self._in_flight.add(batch)
            batch.released.set()

    def _finish(self, request: _Try | _Batch) -> None:
        with self._lock:
            self._in_flight.discard(request)
            self._release()

    def _leave(self, own: _Try) -> None:
        """Ends a caller's part, however it ended. A try that is still waiting is then never sent."""
        if not own.batch:
            self._finish(own)
        elif not own.is_sent:
            with self._lock, contextlib.suppress(ValueError):
                own.batch.tries.remove(own)
                own.batch.size -= len(own.item)

    def _response_to(self, own: _Try) -> Response | None:
        """Returns None if the try must be sent again."""
        outcome = own.outcome
        if outcome is None:
            if own.is_sent:
                raise Unknown(f"{self._node.url}: timed out")
            raise NotSent(f"{self._node.url}: timed out before the request was sent")
        if isinstance(outcome, Exception):
            raise outcome
        return None if isinstance(outcome, _Resend) else outcome

    def _run(self, batch: _Batch) -> None:
        batch.released.wait(WAIT_MAX)
        with self._lock:
            if self._open is batch:
                self._release()
            now = time.monotonic()
            tries, batch.tries = [each for each in batch.tries if each.is_awaited(now)], []
            for each in tries:
                each.is_sent = True
        outcomes: Sequence[_Outcome]
        try:
            outcomes = self._send_shared(tries) if len(tries) > 1 else [self._send_alone(each) for each in tries]
        except Exception as error:
            outcomes = [_own_copy(error) for _ in tries]
        self._finish(batch)
        _deliver(tries, outcomes)

    def _send_alone(self, own: _Try) -> Response:
        return self._node.send("POST", SINGLE_PATH, {**own.headers, **_CONTENT_TYPE}, own.body, own.deadline, True)

    def _send_shared(self, tries: list[_Try]) -> Sequence[_Outcome]:
        if time.monotonic() < self._refused_until:
            return [_Resend()] * len(tries)
        body = b'{"submits":[%b]}' % b",".join([each.item for each in tries])
        deadline = max(each.deadline for each in tries)
        response = self._node.send("POST", SHARED_PATH, _CONTENT_TYPE, body, deadline, True)
        if 400 <= response.status < 500 and response.status not in (408, 429):
            self._refused_until = time.monotonic() + REFUSAL_TIME
            return [_Resend()] * len(tries)
        if response.status == 200 and response.media_type == JSON:
            with contextlib.suppress(msgspec.DecodeError):
                if len(results := _decode_results(response.data).results) == len(tries):
                    return [_response_of(result) for result in results]
        raise error_in(self._node.url + SHARED_PATH, response)


def _response_of(result: _Result) -> Response:
    headers = Message()
    if result.etag:
        headers.set_raw("etag", result.etag)
    return Response(result.status, PROBLEM if result.status >= 400 else JSON, headers, bytes(result.body))


def _own_copy(error: Exception) -> Exception:
    """Raising an exception changes its traceback, so callers cannot share one."""
    if not isinstance(error, HorologError):
        own: Exception = Unknown(f"the request failed: {error!r}")
        own.__cause__ = error
        return own
    own = copy.deepcopy(error)
    own.__cause__ = error.__cause__
    return own


def _deliver(tries: list[_Try], outcomes: Sequence[_Outcome]) -> None:
    """Wakes each thread, and each event loop once."""
    futures: dict[asyncio.AbstractEventLoop, list[asyncio.Future[Any]]] = {}
    for each, outcome in zip(tries, outcomes, strict=True):
        each.outcome = outcome
        if isinstance(each.waiter, asyncio.Future):
            futures.setdefault(each.waiter.get_loop(), []).append(each.waiter)
        else:
            each.waiter.release()
    for loop, waiters in futures.items():
        with contextlib.suppress(RuntimeError):  # The loop is closed, so nothing awaits the results.
            loop.call_soon_threadsafe(_resolve, waiters)


def _resolve(waiters: list[asyncio.Future[Any]]) -> None:
    for waiter in waiters:
        if not waiter.done():
            waiter.set_result(None)
