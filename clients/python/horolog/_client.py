"""Submits, reads and updates tasks."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from ._duration import warn_about_bare_numbers
from ._errors import HorologError, Invalid, Unknown, error_of, is_retryable
from ._ids import uuid
from ._job import inherited_traceparent
from ._json import to_json
from ._management import Management
from ._models import Patch, Submission, Task, task_of
from ._transport import Shareable, backoff, sleep_before_retry

#: A `/v1/tasks/batch` request is sent once it reaches either of these limits.
BATCH_TASKS = 500
BATCH_CHARACTERS = 1 << 20
#: Timeout for one try of a batch request, in seconds.
BATCH_TIMEOUT = 10.0
#: The polling interval of `wait` grows from the first value to the second, in seconds.
POLL_INTERVAL_MIN = 0.05
POLL_INTERVAL_MAX = 2.0
#: A poll gets this long even if less is left of the timeout of `wait`.
POLL_TIMEOUT_MIN = 1.0

FINAL_STAGES = ("done", "dead", "cancelled")

log = logging.getLogger("horolog")


@dataclass(frozen=True)
class Submitted:
    """The result for one task of `submit_many`."""

    app: str
    id: str
    #: None if the task was accepted.
    error: HorologError | None


@dataclass(frozen=True)
class Line:
    app: str
    id: str
    text: str
    #: Set if the task cannot be written as JSON.
    error: HorologError | None = None


class Client(Management):
    """Thread-safe API client. `timeout` is the total time for a call, including retries, in seconds."""

    def submit(self, task: Submission, *, timeout: float | None = None) -> Task:
        """Submits a task. Idempotent for the same app, id and content, so automatic retries are safe. A failed call can
        be repeated safely too if the caller supplies the id."""
        body, headers = self._prepare_submit(task)
        return task_of(self.request("POST", "/v1/tasks", body, headers=headers, timeout=timeout))

    def _prepare_submit(self, task: Submission) -> tuple[Shareable, dict[str, str]]:
        body, headers = Shareable({"id": task["id"] if "id" in task else uuid(), **task}), self._trace_headers()
        warn_about_bare_numbers(body)
        if body.get("replace") == "always":
            headers["idempotency-key"] = uuid()
        return body, headers

    def submit_many(self, tasks: Iterable[Submission], *, timeout: float | None = None) -> Iterator[Submitted]:
        """Submits any number of tasks in batches, and then returns one result per task, in input order."""
        return iter([result for batch in batches(tasks) for result in self.submit_batch(batch, timeout)])

    def _trace_headers(self) -> dict[str, str]:
        traceparent = (self._traceparent() if self._traceparent else None) or inherited_traceparent.get()
        return {"traceparent": traceparent} if traceparent else {}

    def submit_batch(self, batch: list[Line], timeout: float | None) -> list[Submitted]:
        deadline = time.monotonic() + (self.timeout if timeout is None else timeout)
        errors: list[HorologError | None] = [line.error for line in batch]
        pending = [index for index, line in enumerate(batch) if not line.error]
        headers = self._trace_headers()
        tries = 0
        while pending:
            responses: list[Any] = []
            fallback_error: HorologError = Unknown("the response ended before this task's result")
            try:
                lines = "\n".join(batch[index].text for index in pending)
                remaining = max(0.001, deadline - time.monotonic())
                path = "/v1/tasks/batch"
                responses = self.request(
                    "POST", path, lines=lines, headers=headers, timeout=remaining, try_timeout=BATCH_TIMEOUT
                ).body
            except HorologError as error:
                fallback_error = error
            for n, index in enumerate(pending):
                response = responses[n] if n < len(responses) else None
                errors[index] = (
                    fallback_error if response is None else error_of(response) if "type" in response else None
                )
            pending = [index for index in pending if is_retryable(errors[index])]
            failures = [failure for index in pending if (failure := errors[index])]
            delay = max([backoff(tries), *(failure.retry_after for failure in failures)])
            if not pending or time.monotonic() + delay >= deadline:
                break
            sleep_before_retry(delay)
            tries += 1
        return [Submitted(line.app, line.id, error) for line, error in zip(batch, errors, strict=True)]

    def get(self, app: str, id: str, *, timeout: float | None = None) -> Task:
        return task_of(self.request("GET", path_of(app, id), timeout=timeout))

    def cancel(self, app: str, id: str, *, timeout: float | None = None) -> Task:
        """Cancels a pending or leased task. No delivery starts after a successful cancellation."""
        return task_of(self.request("DELETE", path_of(app, id), timeout=timeout))

    def change(
        self, app: str, id: str, patch: Patch, *, if_match: str | None = None, timeout: float | None = None
    ) -> Task:
        """Updates a task that has not started. With `if_match`, fails unless the task still has that `etag`."""
        warn_about_bare_numbers(patch)
        return task_of(self._write("PATCH", path_of(app, id), patch, if_match, timeout))

    def done(
        self,
        app: str,
        id: str,
        *,
        ok: bool | None = None,
        result: Any = None,
        error: str | None = None,
        fence: int | None = None,
        timeout: float | None = None,
    ) -> Task:
        """Completes a task externally, for example after a handler returned `LATER`. `fence` selects the attempt. By
        default, the attempt fails if there is an `error`."""
        body = {"ok": not error if ok is None else ok, "result": result, "error": error, "fence": fence}
        return task_of(self.request("POST", f"{path_of(app, id)}/done", body, timeout=timeout))

    def wait(self, app: str, id: str, *, timeout: float | None = None) -> Task:
        """Waits until a task is done, dead or cancelled, also through an outage. Raises `TimeoutError` after `timeout`
        seconds. Without a `timeout`, it raises if horolog itself keeps answering that it is unavailable."""
        waiting = Waiting(app, id, timeout)
        while not (task := waiting.poll(self)):
            time.sleep(waiting.next_delay())
        return task


class Waiting:
    """The state of one `wait`."""

    def __init__(self, app: str, id: str, timeout: float | None) -> None:
        self._app, self._id = app, id
        self._deadline = math.inf if timeout is None else time.monotonic() + timeout
        self._delay = POLL_INTERVAL_MIN
        self._outage: HorologError | None = None

    def poll(self, client: Client) -> Task | None:
        """Returns the task if it has finished."""
        timeout = min(client.timeout, max(POLL_TIMEOUT_MIN, self._deadline - time.monotonic()))
        try:
            task, self._outage = client.get(self._app, self._id, timeout=timeout), None
        except HorologError as error:
            if not client._is_transient(error) or (self._deadline == math.inf and error.type):
                raise
            if not self._outage:
                log.warning("still waiting for %s/%s, but the cluster is unavailable: %s", self._app, self._id, error)
            self._outage = error
            return None
        return task if task.stage in FINAL_STAGES else None

    def next_delay(self) -> float:
        """Returns how long to sleep before the next poll. Raises `TimeoutError` if no time is left."""
        remaining = self._deadline - time.monotonic()
        if remaining <= 0:
            problem = f"cannot be read: {self._outage}" if self._outage else "has not finished yet"
            raise TimeoutError(f"{self._app}/{self._id} {problem}") from self._outage
        delay, self._delay = self._delay, min(self._delay * 1.5, POLL_INTERVAL_MAX)
        return min(delay, remaining)


def batches(tasks: Iterable[Submission]) -> Iterator[list[Line]]:
    batch: list[Line] = []
    size = 0
    for task in tasks:
        batch.append(line_of(task))
        size += len(batch[-1].text)
        if len(batch) == BATCH_TASKS or size > BATCH_CHARACTERS:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


def line_of(task: Submission) -> Line:
    """Never raises, which would lose the results of the earlier batches."""
    app, id = "", uuid()
    try:
        with_id: Submission = {"id": id, **task}
        app, id = with_id.get("app", ""), with_id["id"]
        warn_about_bare_numbers(with_id)
        text = to_json(with_id)
        # Fails for a lone surrogate.
        text.encode()
    except (TypeError, ValueError) as error:
        return Line(app, id, "", Invalid(f"cannot be written as JSON: {error}"))
    return Line(app, id, text)


def path_of(app: str, id: str) -> str:
    return f"/v1/tasks/{quote(app, safe='')}/{quote(id, safe='')}"
