"""One run of a worker, from its first poll to its deregistration. Times are in seconds."""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import time
from collections.abc import Callable, Coroutine, Sequence
from dataclasses import dataclass
from typing import Any

from ._answer import Answer
from ._client import Client
from ._connection import ITEMS_MAX, REPORT_TRY_TIMEOUT, Connection, server_time
from ._errors import HorologError, Invalid
from ._handlers import Execution, Handlers
from ._ids import uuid
from ._json import parse_float
from ._leases import Lease, extend
from ._settlements import Settlements
from ._threads import in_thread, spawn
from ._transport import backoff

LONG_POLL_WAIT = 4.0
#: Limits one try of a poll, including its wait, so that an unresponsive node delays a task by less than 10 s.
POLL_TRY_TIMEOUT = 9.0
#: Bounds the last reports, and deregistration.
SHUTDOWN_TIMEOUT = 5.0
#: How long handlers may clean up after the grace period.
CLEANUP_TIME = 5.0
#: Interval between checks for timeouts and for leases that need extending.
TICK_INTERVAL = 0.1
#: Interval between checks for the end of a shutdown phase.
SHUTDOWN_INTERVAL = 0.005
#: The server's limit on the tasks of one poll.
LEASES_MAX = 1000

log = logging.getLogger("horolog")


@dataclass(frozen=True)
class Health:
    ok: bool
    #: Why the worker is unhealthy.
    reason: str | None
    slots: int
    #: Slots in use, including those of handlers that were told to stop.
    busy: int
    #: The worker has stopped for good, which no outage causes. Use this for a liveness probe.
    failed: bool = False


class Session:
    """`stop` and `health` are thread-safe; everything else belongs to the event loop."""

    def __init__(self, client: Client, id: str, handlers: Handlers, slots: int, grace: float) -> None:
        self.finished = False
        self._id, self._handlers, self._slots, self._grace = id, handlers, slots, grace
        self._connection = Connection(client)
        self._settlements = Settlements(self._connection, self._spawn)
        #: Leases whose handlers have not returned. Each holds a slot.
        self._running: set[Lease] = set()
        #: Leases that deregistration will release. They are extended until then.
        self._overdue: set[Lease] = set()
        self._background: set[asyncio.Task[None]] = set()
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stopping = self._is_grace_over = False
        self._stop_requested = asyncio.Event()
        self._slot_free = asyncio.Event()
        self._polling = self._poll_has_settlements = False
        #: What stopped the worker.
        self.error: BaseException | None = None

    def health(self) -> Health:
        running = self._running.copy()
        reason = self._connection.problem
        if self.error:
            reason = f"the worker has failed: {self.error}"
        elif self._stopping:
            reason = "the worker is stopping"
        elif sum(1 for lease in running if lease.stopped) >= self._slots:
            reason = "every slot is held by a handler that was told to stop"
        return Health(reason is None, reason, self._slots, len(running), self.error is not None)

    def stop(self) -> None:
        self._stopping = True
        if self._loop:
            with contextlib.suppress(RuntimeError):  # The loop is closed, so the run is over.
                self._loop.call_soon_threadsafe(self._stop_requested.set)

    def end_grace(self) -> None:
        """Stops the running tasks without waiting for the rest of the grace period."""
        self._is_grace_over = True

    def fail(self, error: BaseException) -> None:
        if self.error is None:
            self.error = error
            log.error("the worker has failed and takes no more tasks: %s", error, exc_info=error)
        self.stop()

    async def run(self, declarations: Sequence[Callable[[], object]]) -> None:
        self._loop = asyncio.get_running_loop()
        try:
            if self._stopping:
                return
            for work in (self._tick(), self._fetch(), self._apply(declarations)):
                self._spawn(work)
            await self._stop_requested.wait()
            await self._shut_down()
            if self.error:
                raise self.error
        finally:
            self.finished = True
            for lease in self._running:
                lease.execution.abandon()
            for task in self._background:
                task.cancel()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        """Runs part of the worker. If it fails, the worker shuts down gracefully and raises that error."""

        def on_done(task: asyncio.Task[None]) -> None:
            self._background.discard(task)
            if not task.cancelled() and (error := task.exception()):
                self.fail(error)

        task = asyncio.create_task(work)
        self._background.add(task)
        task.add_done_callback(on_done)

    async def _apply(self, declarations: Sequence[Callable[[], object]]) -> None:
        for apply in declarations:
            tries = 0
            while not self._stopping:
                try:
                    await in_thread(apply)
                    break
                except HorologError as error:
                    if not self._connection.is_transient(error):
                        raise
                    if not tries:
                        log.warning("failed to apply schedules; retrying: %s", error)
                    await asyncio.sleep(backoff(tries))
                    tries += 1

    async def _fetch(self) -> None:
        """Polls in a loop, requesting one task per free slot."""
        request, carry_settlements = uuid(), True
        while not self._stopping:
            free = min(LEASES_MAX, self._slots - len(self._running))
            if free <= 0:
                self._slot_free.clear()
                await self._slot_free.wait()
                continue
            settle = self._settlements.take() if carry_settlements else []
            # Outcomes and a recovery both need a prompt response.
            wait = 0 if settle or self._connection.problem else LONG_POLL_WAIT
            body = {
                "worker": self._id,
                "queues": sorted(self._handlers.queues),
                "max": free,
                "wait": round(wait * 1000),
                "request": request,
                "settle": settle,
            }
            self._polling, self._poll_has_settlements = True, bool(settle)
            try_timeout = REPORT_TRY_TIMEOUT if settle else POLL_TRY_TIMEOUT
            try:
                response = await self._connection.post(
                    "/v1/leases", body, timeout=2 * try_timeout if wait else None, try_timeout=try_timeout
                )
            except HorologError as error:
                self._settlements.add(*settle)
                self._polling = self._poll_has_settlements = carry_settlements = False
                if self._stopping or (isinstance(error, Invalid) and settle):
                    continue
                if not self._connection.is_transient(error):
                    raise
                # Keep the `request` id: the retry then returns any tasks that the server already leased.
                await asyncio.sleep(self._connection.retry_delay(error))
                continue
            request, carry_settlements = uuid(), True
            self._polling = self._poll_has_settlements = False
            self._settlements.confirm(settle, response.body["settled"])
            self._start_tasks(response)

    def _start_tasks(self, response: Answer) -> None:
        tasks, exact = response.body["tasks"], None
        now = server_time(response) if tasks else 0.0
        if self._stopping:
            self._settlements.add(*({"lease": task["lease"], "release": True} for task in tasks))
            return
        for index, task in enumerate(tasks):
            if (handler := self._handlers.find(task)) and handler.decoder:
                exact = exact or json.loads(response.raw, parse_float=parse_float)["tasks"]
                task["payload"] = exact[index]["payload"]
            lease = Lease(task, Execution(self._handlers, task), now)
            self._running.add(lease)
            spawn(self._execute(lease))

    async def _execute(self, lease: Lease) -> None:
        settlement = await lease.execution.run()
        # A lease that is no longer running was settled during shutdown.
        if lease not in self._running or self.finished:
            return
        self._running.remove(lease)
        self._slot_free.set()
        if lease.stopped == "lost" and not lease.revoked:
            return
        if lease.stopped == "shutdown" and self._polling:
            # The pending poll would lease a released task again. Deregistering ends the poll first, then releases it.
            return
        self._overdue.discard(lease)
        self._settlements.add(lease.stopped_settlement() if lease.stopped else settlement)

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(TICK_INTERVAL)
            for lease in self._running:
                lease.check_timeout()
            due = [lease for lease in self._running | self._overdue if lease.needs_extension()]
            for start in range(0, len(due), ITEMS_MAX):
                self._spawn(extend(self._connection, self._id, due[start : start + ITEMS_MAX]))

    async def _shut_down(self) -> None:
        """Waits for running tasks, stops those that exceed the grace period, and deregisters."""
        if self._running:
            log.info("stopping; waiting up to %g s for %d running tasks", self._grace, len(self._running))
        grace_end = time.monotonic() + self._grace
        await _wait_until(lambda: not self._running or self._is_grace_over, grace_end)
        if self._is_grace_over:
            grace_end = time.monotonic()
        self._overdue = {lease for lease in self._running if not lease.stopped}
        for lease in self._overdue:
            lease.stop("shutdown", "the worker is stopping")
        await _wait_until(lambda: not self._running, time.monotonic() + CLEANUP_TIME)
        for lease in [lease for lease in self._running if lease.stopped == "timeout"]:
            self._running.remove(lease)
            lease.execution.abandon()
            self._settlements.add(lease.stopped_settlement())

        for lease in self._overdue:
            lease.freeze_progress()

        def all_reported() -> bool:
            unsent = any(lease.has_unsent_progress and lease.stopped != "lost" for lease in self._overdue)
            return not (unsent or self._settlements.flushing or self._poll_has_settlements)

        if not await _wait_until(all_reported, max(grace_end, time.monotonic() + SHUTDOWN_TIMEOUT)):
            log.warning("timed out reporting the last results; their tasks will run again")
        try:
            # This ends the pending poll first, and then releases every lease that the worker still holds.
            request, path = self._connection.client.request, f"/v1/workers/{self._id}"
            await in_thread(request, "DELETE", path, timeout=SHUTDOWN_TIMEOUT, try_timeout=REPORT_TRY_TIMEOUT)
        except HorologError as error:
            log.warning("failed to deregister: %s", error)


async def _wait_until(condition: Callable[[], bool], deadline: float) -> bool:
    while not condition() and time.monotonic() < deadline:
        await asyncio.sleep(SHUTDOWN_INTERVAL)
    return condition()
