"""Tracks and extends the leases of running tasks. Times are in seconds, on the monotonic clock."""

from __future__ import annotations

import logging
import math
import time
from typing import Any, Literal

from ._connection import Connection, is_too_large, server_time
from ._duration import to_milliseconds
from ._errors import HorologError, Invalid
from ._handlers import Execution
from ._job import Progress
from ._json import to_datetime
from ._outcome import Settlement, WorkerError, failure
from ._transport import TRY_TIMEOUT

#: Minimum interval between progress reports for one task.
PROGRESS_INTERVAL = 1.0
#: An extension gets this long even if the lease seems to have expired, as after a blocked event loop.
EXTENSION_TIMEOUT_MIN = 1.0
EXTENSION_RETRY_DELAY = 0.25

StopCause = Literal["timeout", "lost", "shutdown"]

log = logging.getLogger("horolog")


class Lease:
    def __init__(self, task: dict[str, Any], execution: Execution, now: float) -> None:
        self.id: str = task["lease"]
        self.execution = execution
        #: Why the handler was told to stop. A lost lease overrides the other causes.
        self.stopped: StopCause | None = None
        #: The lease is lost, but counts against the queue's concurrency limits until it is released.
        self.revoked = False
        self.extending = False
        self.report_at = 0.0
        self._reported = execution.job._reported
        self.sent_progress = self.progress
        self._timeout = task.get("timeout")
        self._deadline = time.monotonic() + (to_milliseconds(self._timeout) / 1000 if self._timeout else math.inf)
        self.renew(task["until"], now)

    @property
    def progress(self) -> dict[str, Any]:
        return self._reported.latest

    @property
    def has_unsent_progress(self) -> bool:
        return self.progress is not self.sent_progress

    def freeze_progress(self) -> None:
        """Makes the latest report due at once and ignores later ones, which could delay a shutdown."""
        self._reported = Progress(self.progress)
        self.report_at = 0

    def renew(self, until: str, now: float) -> None:
        """`until` and `now` are server times; `now` is truncated to whole seconds, so one is subtracted to be safe."""
        remaining = max(0.0, to_datetime(until).timestamp() - now - 1)
        self.until = time.monotonic() + remaining
        self.extend_at = time.monotonic() + max(EXTENSION_RETRY_DELAY, remaining / 3)

    def needs_extension(self) -> bool:
        if self.stopped == "lost" or self.extending:
            return False
        now = time.monotonic()
        return self.extend_at <= now or (self.has_unsent_progress and self.report_at <= now)

    def stop(self, cause: StopCause, reason: str) -> None:
        if not self.stopped:
            job = self.execution.job
            level = logging.WARNING if cause == "timeout" else logging.INFO
            log.log(level, "stopping %s/%s: %s", job.app, job.id, reason)
        if not self.stopped or cause == "lost":
            self.stopped = cause
        self.execution.stop()

    def check_timeout(self) -> None:
        if not self.stopped and time.monotonic() >= self._deadline:
            self.stop("timeout", f"timed out after {self._timeout}")

    def stopped_settlement(self) -> Settlement:
        """Returns what to report instead of the outcome of a handler that was told to stop."""
        if self.stopped == "timeout":
            return {**failure(self.id, WorkerError(f"timed out after {self._timeout}")), **self.progress}
        return {"lease": self.id, "release": True, **(self.progress if self.stopped == "shutdown" else {})}


async def extend(connection: Connection, worker: str, leases: list[Lease]) -> None:
    """Extends leases with their unsent progress, and stops the handlers of lost ones."""
    reports = {lease: lease.progress for lease in leases if lease.has_unsent_progress}
    body = {"worker": worker, "leases": [{"lease": lease.id, **reports.get(lease, {})} for lease in leases]}
    timeout = max(EXTENSION_TIMEOUT_MIN, min(lease.until for lease in leases) - time.monotonic())
    for lease in leases:
        lease.extending = True
        lease.report_at = time.monotonic() + PROGRESS_INTERVAL
    try:
        # An unresponsive node must leave time for another before a lease expires.
        try_timeout = max(EXTENSION_TIMEOUT_MIN, min(timeout / 3, TRY_TIMEOUT))
        response = await connection.post("/v1/leases/extend", body, timeout=timeout, try_timeout=try_timeout)
    except HorologError as error:
        if not connection.is_transient(error):
            log.warning("%d leases could not be extended: %s", len(leases), error)
        if not (is_too_large(error) if error.foreign else isinstance(error, Invalid)):
            # Send the progress again, unless it was rejected: that would fail every later extension too.
            reports = {}
        for lease in leases:
            lease.extend_at = time.monotonic() + EXTENSION_RETRY_DELAY
            if lease.until <= time.monotonic():
                lease.stop("lost", "the lease could not be extended")
    else:
        by_id, now = {lease.id: lease for lease in leases}, server_time(response)
        for state in response.body["leases"]:
            if state.get("until"):
                by_id[state["lease"]].renew(state["until"], now)
            elif state.get("lost"):
                by_id[state["lease"]].revoked = bool(state.get("revoked"))
                by_id[state["lease"]].stop("lost", state["lost"])
    finally:
        for lease in leases:
            lease.extending = False
    for lease, report in reports.items():
        lease.sent_progress = report
