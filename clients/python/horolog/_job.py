"""A leased task, as handlers see it."""

from __future__ import annotations

import json
import threading
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Any, Generic

from ._json import to_datetime, to_json

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    # The default keeps a bare `Job` valid under strict type checking.
    Payload = TypeVar("Payload", default=Any)
else:
    from typing import TypeVar

    Payload = TypeVar("Payload")

PROGRESS_MAX = 4096


@dataclass
class Progress:
    """A handler's last report. Each report is a new dictionary, so identity tells whether it has been sent."""

    #: Empty, or the `progress` field of an extension or settlement.
    latest: dict[str, Any] = field(default_factory=dict)


@dataclass
class Job(Generic[Payload]):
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
    payload: Payload
    #: The last progress reported by the previous attempt.
    progress: Any
    #: The schedule id, if the task is a run of a schedule.
    schedule: str | None
    planned_at: datetime | None
    #: Set when the handler should stop: the task was cancelled, it timed out, or the worker is stopping. Coroutines are
    #: then cancelled; plain functions must check this event.
    stopped: threading.Event = field(default_factory=threading.Event)
    #: The W3C trace context of the submit. Tasks that the handler submits inherit it.
    traceparent: str | None = None
    _reported: Progress = field(default_factory=Progress, repr=False)

    def report(self, progress: Any) -> None:
        """Reports progress to operators and the next attempt: any JSON up to 4 KiB, sent within a second."""
        text = to_json(progress)
        size = len(text.encode())
        if size > PROGRESS_MAX:
            raise ValueError(f"progress is {size} bytes; at most {PROGRESS_MAX} are allowed")
        # A copy, so that later changes to the object cannot make it unsendable.
        self._reported.latest = {"progress": json.loads(text)}


#: The trace context of the running handler, which submits inherit.
inherited_traceparent: ContextVar[str | None] = ContextVar("horolog_traceparent", default=None)


def job_of(task: dict[str, Any]) -> Job:
    """Converts a task from a lease response."""
    run_of = task.get("run_of")
    return Job(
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
        traceparent=task.get("traceparent"),
    )
