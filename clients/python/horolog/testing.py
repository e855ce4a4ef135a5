"""Helpers for testing an application without a server."""

from __future__ import annotations

import asyncio
import json
import re
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from email.message import Message
from typing import Any, Generic, Literal, TypeVar

from ._answer import Answer
from ._async import AsyncClient
from ._client import Client
from ._definition import TaskDefinition
from ._errors import HorologError, error_of
from ._handlers import Execution
from ._ids import uuid
from ._json import to_json
from ._models import Submission, Task
from ._threads import spawn
from ._worker import Worker

__all__ = ["Enqueued", "FakeAsyncClient", "FakeClient", "Outcome", "run_handler", "run_handler_async"]

P = TypeVar("P")


@dataclass(frozen=True)
class Enqueued(Generic[P]):
    id: str
    #: The payload as the handler would get it.
    payload: P
    #: The whole task, with its options.
    submission: Submission


class FakeClient(Client):
    """A client that records submits. Tasks never run, and any other request raises."""

    def __init__(self) -> None:
        super().__init__("http://horolog.invalid")
        self._tasks: dict[tuple[str, str], Submission] = {}

    @property
    def submissions(self) -> list[Submission]:
        """Every recorded task, after a round trip through JSON."""
        return list(self._tasks.values())

    def enqueued(self, task: TaskDefinition[P]) -> list[Enqueued[P]]:
        """Returns the recorded tasks of a definition."""
        route = (task.app, task.queue, task.name and f"{task.name}()")
        return [
            Enqueued(submission["id"], task._decoder.decode(_payload_of(submission)), submission)
            for submission in self.submissions
            if (submission["app"], submission["target"].get("queue"), submission["target"].get("invoke")) == route
        ]

    def request(self, method: str, path: str, body: Any = None, *, lines: str | None = None, **_: Any) -> Answer:
        if (method, path) == ("POST", "/v1/tasks/batch") and lines:
            return Answer(200, Message(), [self._record(line) or {"status": 201} for line in lines.split("\n")])
        if (method, path) != ("POST", "/v1/tasks"):
            raise HorologError(f"FakeClient does not support {method} {path}")
        text = to_json(body)
        if problem := self._record(text):
            raise error_of(problem)
        now = datetime.now(timezone.utc).isoformat()
        state = {"stage": "scheduled", "attempt": 0, "due_at": now, "created_at": now, "shard": 0, "index": 0}
        return Answer(201, Message(), {"labels": {}, "retry": {}, **json.loads(text), **state})

    def _record(self, text: str) -> dict[str, Any] | None:
        """Stores a task, or returns the problem that the server would report."""
        task = json.loads(text)
        key = (task["app"], task["id"])
        if task.get("replace") != "always" and self._tasks.get(key, task) != task:
            return {"type": "/problems/content-differs", "status": 409, "detail": f"{key[1]} exists with other content"}
        self._tasks[key] = task
        return None


class FakeAsyncClient(AsyncClient):
    """`FakeClient` for code that takes an `AsyncClient`."""

    _client: FakeClient

    def __init__(self) -> None:
        self._client = FakeClient()

    async def submit(self, task: Submission, *, timeout: float | None = None) -> Task:
        return self._client.submit(task, timeout=timeout)

    @property
    def submissions(self) -> list[Submission]:
        return self._client.submissions

    def enqueued(self, task: TaskDefinition[P]) -> list[Enqueued[P]]:
        return self._client.enqueued(task)


@dataclass(frozen=True)
class Outcome:
    """What the worker would report to the server."""

    status: Literal["done", "failed", "final", "retry", "snoozed"]
    result: str | None = None
    error: str | None = None
    #: The delay of a retry or snooze.
    after: timedelta | None = None
    #: The handler's last progress report.
    progress: Any = None


def run_handler(
    worker: Worker, task: Submission, *, attempt: int = 1, progress: Any = None, traceparent: str | None = None
) -> Outcome:
    """Runs the worker's handler for a task, with its middleware. An `invoke` target cannot have arguments."""
    return asyncio.run(run_handler_async(worker, task, attempt=attempt, progress=progress, traceparent=traceparent))


async def run_handler_async(
    worker: Worker, task: Submission, *, attempt: int = 1, progress: Any = None, traceparent: str | None = None
) -> Outcome:
    """Like `run_handler`, but in the current event loop."""
    target = task["target"]
    if target.get("queue") not in worker._handlers.queues:
        raise ValueError(f"the worker does not poll the queue {target.get('queue')}")
    method = re.sub(r"\(\s*\)$", "", target.get("invoke", ""))
    if "(" in method:
        raise ValueError("`run_handler` does not support arguments in `invoke`")
    leased = {
        "lease": "test",
        "app": task["app"],
        "id": task.get("id") or uuid(),
        "queue": target["queue"],
        "key": target.get("key"),
        "attempt": attempt,
        "fence": attempt,
        "due_at": datetime.now(timezone.utc),
        "payload": _payload_of(task),
        "progress": progress,
        "traceparent": traceparent,
        "invoke": {"name": method, "arguments": []} if method else None,
    }
    execution = Execution(worker._handlers, json.loads(to_json(leased)))
    try:
        # Shielded, because the execution would report a cancellation of the test as the handler's failure.
        settlement = await asyncio.shield(spawn(execution.run()))
    except asyncio.CancelledError:
        execution.abandon()
        raise
    error, reported = settlement.get("error"), execution.job._reported.latest.get("progress")
    if "snooze" in settlement:
        return Outcome("snoozed", after=timedelta(milliseconds=settlement["snooze"]), progress=reported)
    if "retry_after" in settlement:
        return Outcome("retry", error=error, after=timedelta(milliseconds=settlement["retry_after"]), progress=reported)
    if error is not None:
        return Outcome("final" if settlement.get("final") else "failed", error=error, progress=reported)
    return Outcome("done", result=settlement.get("result"), progress=reported)


def _payload_of(task: Submission) -> Any:
    return task["target"].get("params", task["target"].get("payload"))
