"""Request and response types. Field names match the HTTP API; see docs/reference/api.md."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, fields
from datetime import datetime
from functools import cache
from typing import TYPE_CHECKING, Any, Literal, TypeAlias, TypedDict, TypeVar

from ._answer import Answer
from ._duration import Duration
from ._json import to_datetime

if TYPE_CHECKING:
    from typing_extensions import Required

T = TypeVar("T")

#: A timezone-aware `datetime`, a string with an offset, or epoch milliseconds.
Instant: TypeAlias = datetime | str | int
Stage = Literal["scheduled", "triggered", "running", "accepted", "retrying", "done", "dead", "cancelled"]
#: A placement strategy, or a node label: `{"label": "gpu=yes"}`.
Placement: TypeAlias = Literal["owner", "round_robin", "random", "hash", "leader", "broadcast"] | dict[str, str]


class TaskOptions(TypedDict, total=False):
    """Execution options shared by tasks, successors and schedules."""

    accept_timeout: Duration
    retry: RetryPolicy
    labels: dict[str, str]
    placement: Placement
    on_success: NextTask
    on_failure: NextTask


class Submission(TaskOptions, total=False):
    """A task to submit. Without `due_at` or `delay` it is due immediately."""

    app: Required[str]
    #: Defaults to a new UUID.
    id: str
    target: Required[Target]
    due_at: Instant
    delay: Duration
    expires_at: Instant
    #: The group that waits for this task.
    part_of: str
    #: Makes the task a group, which becomes due once this many members have finished.
    waits_for: int
    #: `final` replaces a finished task with the same id, and `always` also an unfinished one. With `always`, a retry
    #: by `submit_many` can run the task twice; one by `submit` cannot.
    replace: Literal["final", "always"]
    #: With `always`, how long repeated submits may postpone the task.
    max_delay: Duration


class Target(TypedDict, total=False):
    """Where a task runs: a URL, a handler in a program that embeds a node, or a queue that workers poll."""

    http: Http
    #: `bean.method("a", true, 2L, 3D, 4)`
    invoke: str
    params: dict[str, Any]
    timeout: Duration
    queue: str
    #: Data for a worker, as an alternative to `invoke`.
    payload: Any
    #: Fairness key, such as a tenant. Keys are served round-robin and can have limits.
    key: str
    #: 0 to 9, 5 by default; higher runs first.
    priority: int


class Http(TypedDict, total=False):
    url: Required[str]
    #: `POST` by default.
    method: str
    headers: dict[str, str]
    #: A string is sent verbatim, anything else as JSON.
    body: Any
    body_base64: str
    timeout: Duration


class RetryPolicy(TypedDict, total=False):
    #: Maximum number of attempts, including the first; 10 by default.
    attempts: int
    #: `{"fixed": "5s"}`, or `linear`, `exponential`, `list`.
    backoff: dict[str, Any]
    jitter: float
    max_age: Duration | None


class NextTask(TaskOptions, total=False):
    """A successor task, started when another task finishes."""

    target: Required[Target]
    app: str
    id: str
    delay: Duration
    part_of: str
    waits_for: int


class Patch(TypedDict, total=False):
    """A partial update of a task that has not started."""

    due_at: Instant
    delay: Duration
    expires_at: Instant
    accept_timeout: Duration
    retry: RetryPolicy
    #: `None` removes a label.
    labels: dict[str, str | None]
    placement: Placement
    #: Merged into the target.
    target: dict[str, Any]


class ScheduleDefinition(TaskOptions, total=False):
    """The timing and options of a schedule; see docs/reference/schedules.md."""

    #: `group.name`
    id: Required[str]
    #: What the schedule is for.
    description: str
    #: Same as a task's target. If both `url` and `invoke` are set, the invocation is sent to that URL.
    target: dict[str, Any]
    #: Passed to the target of each run.
    params: dict[str, Any]
    every: str
    at: Instant
    #: An IANA name; UTC by default.
    zone: str
    dialect: Literal["quartz", "spring", "unix"]
    day_rule: Literal["cron", "either"]
    dst: dict[str, str]
    exclude: dict[str, Sequence[str]]
    #: Calendars whose days and hours are excluded: `{"except": ["holidays"], "then": "next_day"}`.
    calendars: dict[str, Any]
    start: Instant
    end: Instant
    max_runs: int
    #: `schedule` counts the runs of all versions towards `max_runs`.
    max_runs_scope: Literal["version", "schedule"]
    #: Runs at once, and then this long after each run has ended.
    fixed_delay: Duration
    delete_when_finished: bool
    #: Pauses the schedule when this many runs in a row are dead.
    pause_after_failures: int
    jitter: Duration
    overlap: Literal["allow", "skip", "queue_one", "queue_all", "cancel_running"]
    queue_max: int
    catch_up: str | dict[str, Any]
    misfire: Duration
    #: Starts the schedule paused. Has no effect once the schedule exists.
    paused: bool
    #: Occurrences since this time count as missed. Has no effect once the schedule exists.
    catch_up_from: Instant


@dataclass(frozen=True)
class Task:
    """The current state of a task."""

    app: str
    id: str
    stage: Stage
    due_at: datetime
    created_at: datetime
    finished_at: datetime | None
    #: Number of attempts started so far.
    attempt: int
    outcome: str | None
    error: str | None
    shard: int
    owner: int | None
    #: Log index of the last change.
    index: int
    labels: dict[str, str]
    target: dict[str, Any]
    retry: dict[str, Any]
    placement: Placement | None
    on_success: dict[str, Any] | None
    on_failure: dict[str, Any] | None
    part_of: str | None
    #: Outcome counts of a group's members.
    group: dict[str, int] | None
    #: Pass this to `change` as `if_match` for a conditional update.
    etag: str
    #: The submit with `"replace": "always"` that will replace this task when its attempt ends.
    successor: dict[str, Any] | None = None
    #: What the handler of a done task returned: a string as it is, any other value as JSON, cut to 1 KiB.
    result: str | None = None
    accept_timeout: str | None = None
    expires_at: datetime | None = None
    #: What about the task is unlikely to work as intended.
    warning: str | None = None


def task_of(response: Answer) -> Task:
    return record_of(Task, response.body, etag=response.headers.get("etag", ""))


def record_of(kind: type[T], data: dict[str, Any], **overrides: Any) -> T:
    """Builds a dataclass. Missing fields become None. Unknown fields, as from a newer server, are ignored."""
    missing, timestamps = _fields_of(kind)  # type: ignore[arg-type]
    # The constructor of a frozen dataclass is several times slower, because it sets each field with a call.
    record = object.__new__(kind)
    values = {**missing, **data, **overrides}
    if len(values) > len(missing):
        values = {name: values[name] for name in missing}
    object.__setattr__(record, "__dict__", values)
    for name in timestamps:
        if values[name]:
            values[name] = to_datetime(values[name])
    return record


@cache
def _fields_of(kind: Any) -> tuple[dict[str, None], list[str]]:
    """Returns None for each field, and the names of the timestamps."""
    missing = dict.fromkeys(each.name for each in fields(kind))
    return missing, [each.name for each in fields(kind) if "datetime" in str(each.type)]
