"""Fetches tasks from queues and runs them."""

from __future__ import annotations

import asyncio
import inspect
import logging
import math
import signal
import threading
import time
from collections.abc import Callable, Coroutine, Iterable
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from email.utils import parsedate_to_datetime
from typing import TYPE_CHECKING, Any, TypeVar

from ._client import Client, uuid
from ._errors import Final, HorologError, Retry, is_retryable
from ._threads import in_thread
from ._transport import format_result, to_datetime, to_json

if TYPE_CHECKING:
    from ._schedules import Schedules

DEFAULT_SLOTS = 10
#: All times are in seconds.
DEFAULT_GRACE = 30.0
#: Long-poll timeout of a request for tasks.
LONG_POLL_WAIT = 20.0
#: Timeout of a request on top of its long-poll wait. Also bounds deregistration.
REQUEST_TIMEOUT = 5.0
#: Interval between checks for leases that need extending.
LEASE_CHECK_INTERVAL = 0.25
#: Minimum interval between progress reports for one task.
PROGRESS_INTERVAL = 1.0
#: How long results are batched while a long poll is pending.
FLUSH_DELAY = 0.005
#: Maximum number of leases in one request.
LEASES_MAX = 1000
#: The server truncates results and errors to this length.
RESULT_MAX = 1024
PROGRESS_MAX = 4096

log = logging.getLogger("horolog")
F = TypeVar("F", bound=Callable[..., Any])


@dataclass
class Job:
    """A task leased by this worker."""

    app: str
    id: str
    queue: str
    key: str | None
    attempt: int
    #: Fencing token, which increases with every attempt.
    fence: int
    due_at: datetime
    #: The task's payload, or its `params` if it invokes a method.
    payload: Any
    #: The last progress reported by the previous attempt.
    progress: Any
    #: The schedule id, if the task is a run of a schedule.
    schedule: str | None
    planned_at: datetime | None
    #: Set when the worker loses the task: it was cancelled, it timed out, or the worker is stopping. Coroutines are
    #: then cancelled; plain functions must check this event.
    stopped: threading.Event = field(default_factory=threading.Event)
    _unsent: list[Any] = field(default_factory=list)

    def report(self, progress: Any) -> None:
        """Reports progress to operators and the next attempt: any JSON up to 4 KiB, sent within a second."""
        size = len(to_json(progress).encode())
        if size > PROGRESS_MAX:
            raise ValueError(f"progress is {size} bytes; at most {PROGRESS_MAX} are allowed")
        self._unsent = [progress]


@dataclass
class _ActiveLease:
    """The lease of a running task. Times are on the monotonic clock."""

    job: Job
    until: float = 0
    extend_at: float = 0
    report_at: float = 0
    execution: asyncio.Task[None] | None = None

    def update_expiry(self, until: str, now: float) -> None:
        """Sets the expiry and renewal times. `until` and `now` are server times; `now` is truncated to whole seconds,
        so one second is subtracted to be safe."""
        remaining = max(0.0, to_datetime(until).timestamp() - now - 1)
        self.until = time.monotonic() + remaining
        self.extend_at = time.monotonic() + remaining / 3


class Worker:
    """Runs tasks from queues, up to `slots` at a time. Functions run in threads, coroutines in the event loop.

    Up to 1 KiB of a handler's return value is stored with the task; an exception fails the attempt. `queues` are polled
    in addition to those passed to `on`, for tasks that invoke a method. After `stop`, running tasks may continue for
    `grace` seconds."""

    def __init__(
        self, client: Client, *, slots: int = DEFAULT_SLOTS, queues: Iterable[str] = (), grace: float = DEFAULT_GRACE
    ) -> None:
        #: Unique per process, so that no other worker inherits its leases.
        self.id = uuid()
        self._client, self._slots, self._grace = client, slots, grace
        self._queues = set(queues)
        self._handlers: dict[str, Callable[[Job], Any]] = {}
        self._methods: dict[str, Callable[..., Any]] = {}
        self._active: dict[str, _ActiveLease] = {}
        self._settlements: list[dict[str, Any]] = []
        self._slot_free = asyncio.Event()
        self._flushing: asyncio.Task[None] | None = None
        self._background: set[asyncio.Task[None]] = set()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stopping = asyncio.Event()

    def on(self, queue: str) -> Callable[[F], F]:
        """Registers the handler for a queue: `@worker.on("mail")`."""

        def register(handler: F) -> F:
            self._queues.add(queue)
            self._handlers[queue] = handler
            return handler

        return register

    def on_invoke(self, method: str) -> Callable[[F], F]:
        """Registers the handler for tasks that invoke `method`, such as `stock.take`, from any queue. The handler
        receives the job, followed by the task's arguments."""

        def register(handler: F) -> F:
            self._methods[method] = handler
            return handler

        return register

    def serve(self, schedules: Schedules) -> None:
        """Registers the handlers of these schedules."""
        for queue, method, handler in schedules.functions:
            self._queues.add(queue)
            self._methods[method] = handler

    def stop(self) -> None:
        """Stops fetching tasks. `run` returns once the running tasks have finished or been released."""
        if self._loop:
            self._loop.call_soon_threadsafe(self._stop)

    def _stop(self) -> None:
        self._stopping.set()
        self._slot_free.set()

    def run(self) -> None:
        """Runs until `stop`, SIGTERM or SIGINT. Raises if the server rejects the worker, as for an invalid token."""
        asyncio.run(self.run_async())

    async def run_async(self) -> None:
        """Like `run`, but in the current event loop."""
        if not self._queues:
            raise ValueError("the worker has no queue: use `on`, or the argument `queues`")
        self._loop = asyncio.get_running_loop()
        signals = []
        for number in (signal.SIGTERM, signal.SIGINT):
            try:
                self._loop.add_signal_handler(number, self._stop)
                signals.append(number)
            except (NotImplementedError, RuntimeError, ValueError):
                pass  # On Windows, and outside the main thread, the caller must call `stop`.
        ticks = asyncio.create_task(self._tick())
        fetching = asyncio.create_task(self._fetch())
        # Shut down gracefully even if the server rejects the worker.
        fetching.add_done_callback(lambda _: self._stop())
        try:
            await self._stopping.wait()
            await self._shutdown()
            await asyncio.wait([fetching], timeout=REQUEST_TIMEOUT)
            if fetching.done():
                fetching.result()
        finally:
            for task in (ticks, fetching, *self._background):
                task.cancel()
            for number in signals:
                self._loop.remove_signal_handler(number)

    async def _fetch(self) -> None:
        """Polls in a loop, requesting one task per free slot."""
        request = uuid()
        while not self._stopping.is_set():
            free = min(LEASES_MAX, self._slots - len(self._active))
            if free <= 0:
                self._slot_free.clear()
                await self._slot_free.wait()
                continue
            settle = self._take_settlements()
            # Results need prompt confirmation, so only a request without results long-polls.
            wait = 0 if settle else LONG_POLL_WAIT
            body = {
                "worker": self.id,
                "queues": sorted(self._queues),
                "max": free,
                "wait": round(wait * 1000),
                "request": request,
                "settle": settle,
            }
            try:
                response, now = await self._post(
                    "/v1/leases", body, timeout=2 * wait or None, try_timeout=wait + REQUEST_TIMEOUT
                )
            except HorologError as error:
                for settlement in settle:
                    self._queue_settlement(settlement)
                if self._stopping.is_set():
                    return
                if not is_retryable(error):
                    raise
                # Keep the `request` id: the retry then returns any tasks that the server already leased.
                log.warning("failed to fetch tasks: %s", error)
                continue
            request = uuid()
            self._log_late_results(response["settled"])
            for task in response["tasks"]:
                self._start(task, now)

    def _start(self, task: dict[str, Any], now: float) -> None:
        if self._stopping.is_set():
            self._queue_settlement({"lease": task["lease"], "release": True})
            return
        run_of = task.get("run_of")
        job = Job(
            app=task["app"],
            id=task["id"],
            queue=task["queue"],
            key=task["key"],
            attempt=task["attempt"],
            fence=int(task["fence"]),
            due_at=to_datetime(task["due_at"]),
            payload=task["payload"],
            progress=task["progress"],
            schedule=run_of and run_of["schedule"],
            planned_at=run_of and to_datetime(run_of["planned"]),
        )
        active = _ActiveLease(job)
        active.update_expiry(task["until"], now)
        self._active[task["lease"]] = active
        active.execution = self._spawn(self._execute(task, active))

    async def _execute(self, task: dict[str, Any], active: _ActiveLease) -> None:
        lease, job = task["lease"], active.job
        settlement: dict[str, Any] = {"lease": lease}
        try:
            result = await self._call(task, job)
            if result is not None:
                settlement["result"] = _sanitize(format_result(result))
        except (Exception, asyncio.CancelledError) as error:
            if job.stopped.is_set():
                return
            log.warning("%s/%s failed", job.app, job.id, exc_info=error)
            settlement.update(ok=False, error=_sanitize(str(error) or type(error).__name__))
            if isinstance(error, Final):
                settlement["final"] = True
            if isinstance(error, Retry):
                settlement["retry_after"] = max(timedelta(), error.after)
            if job._unsent:
                # Pass unsent progress on to the next attempt.
                settlement["progress"] = job._unsent[0]
        # Discard the result if the lease was lost in the meantime.
        if self._active.pop(lease, None):
            self._queue_settlement(settlement)

    async def _call(self, task: dict[str, Any], job: Job) -> Any:
        arguments: list[Any] = []
        if invoke := task.get("invoke"):
            # A long is encoded as a string.
            arguments = [
                int(argument["value"]) if argument["type"] == "long" else argument["value"]
                for argument in invoke["arguments"]
            ]
            handler = self._methods.get(invoke["name"])
            if not handler:
                raise LookupError(f"this worker has no method {invoke['name']}")
        else:
            handler = self._handlers.get(job.queue)
            if not handler:
                raise LookupError(f"this worker does tasks of the queue {job.queue} only if they name a method")
        if inspect.iscoroutinefunction(handler):
            return await handler(job, *arguments)
        return await in_thread(handler, job, *arguments)

    def _queue_settlement(self, settlement: dict[str, Any]) -> None:
        """Queues a result. It goes with the next poll if that comes soon, otherwise in a separate request."""
        self._settlements.append(settlement)
        self._slot_free.set()
        if not self._flushing or self._flushing.done():
            self._flushing = self._spawn(self._flush())

    def _take_settlements(self) -> list[dict[str, Any]]:
        taken, self._settlements = self._settlements[:LEASES_MAX], self._settlements[LEASES_MAX:]
        return taken

    async def _flush(self) -> None:
        await asyncio.sleep(FLUSH_DELAY)
        while leases := self._take_settlements():
            try:
                response, _ = await self._post("/v1/leases/settle", {"leases": leases})
                self._log_late_results(response["leases"])
            except HorologError as error:
                log.warning("%d results could not be reported: %s", len(leases), error)
                if is_retryable(error):
                    self._settlements += leases

    def _log_late_results(self, leases: list[dict[str, Any]]) -> None:
        for lease in leases:
            if lost := lease.get("lost"):
                log.warning("the result of lease %s arrived too late: %s", lease["lease"], lost)

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(LEASE_CHECK_INTERVAL)
            now = time.monotonic()
            due = {
                lease: active
                for lease, active in self._active.items()
                if active.extend_at <= now or (active.job._unsent and active.report_at <= now)
            }
            if due:
                self._spawn(self._extend(due))

    async def _extend(self, due: dict[str, _ActiveLease]) -> None:
        """Extends leases that are a third elapsed or have progress to report, and abandons lost ones."""
        now = time.monotonic()
        leases = []
        for lease, active in due.items():
            unsent, active.job._unsent = active.job._unsent, []
            active.extend_at, active.report_at = math.inf, now + PROGRESS_INTERVAL
            leases.append({"lease": lease, **({"progress": unsent[0]} if unsent else {})})
        timeout = max(LEASE_CHECK_INTERVAL, min(active.until for active in due.values()) - now)
        try:
            response, now = await self._post(
                "/v1/leases/extend", {"worker": self.id, "leases": leases}, timeout=timeout
            )
        except HorologError as error:
            log.warning("%d leases could not be extended: %s", len(leases), error)
            for lease, active in due.items():
                if active.until <= time.monotonic():
                    self._abandon(lease, "the lease could not be extended")
                else:
                    active.extend_at = 0
            return
        for state in response["leases"]:
            if "until" in state:
                due[state["lease"]].update_expiry(state["until"], now)
            else:
                self._abandon(state["lease"], state["lost"])

    def _abandon(self, lease: str, reason: str) -> None:
        """Stops a task and drops its lease. Another worker may now run the task."""
        if active := self._active.pop(lease, None):
            log.info("abandoning %s/%s: %s", active.job.app, active.job.id, reason)
            active.job.stopped.set()
            if active.execution:
                active.execution.cancel()
            self._slot_free.set()

    async def _shutdown(self) -> None:
        """Waits for running tasks, releases those that exceed the grace period, and deregisters."""
        deadline = time.monotonic() + self._grace
        while self._active and time.monotonic() < deadline:
            await asyncio.sleep(FLUSH_DELAY)
        for lease in list(self._active):
            self._abandon(lease, "the worker is stopping")
            self._queue_settlement({"lease": lease, "release": True})
        if self._flushing:
            _, pending = await asyncio.wait([self._flushing], timeout=max(REQUEST_TIMEOUT, deadline - time.monotonic()))
            if pending:
                log.warning("timed out reporting the last results; their tasks will run again")
        try:
            # Deregistering also ends a pending long poll and releases any tasks that it has leased.
            await in_thread(self._client.request, "DELETE", f"/v1/workers/{self.id}", timeout=REQUEST_TIMEOUT)
        except HorologError as error:
            log.warning("failed to deregister: %s", error)

    async def _post(self, path: str, body: Any, **limits: Any) -> tuple[Any, float]:
        """Sends a POST and returns the response body and the server's time."""
        response = await in_thread(self._client.request, "POST", path, body, **limits)
        date = response.headers.get("date")
        now = parsedate_to_datetime(date) if date else datetime.now(timezone.utc)
        return response.body, now.timestamp()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work)
        # The event loop holds only a weak reference to the task.
        self._background.add(task)
        task.add_done_callback(self._background.discard)
        return task


def _sanitize(text: str) -> str:
    """Truncates and repairs text. One malformed string would make the server reject the whole batch of results."""
    return text[:RESULT_MAX].encode(errors="replace").decode()
