"""Client, worker and webhook receiver for horolog, a scheduler for delayed tasks and cron."""

from ._async import AsyncClient, BatchResults
from ._client import Client, Submitted
from ._definition import EnqueueOptions, TaskDefinition
from ._errors import (
    Conflict,
    Denied,
    Final,
    HorologError,
    Invalid,
    NotFound,
    NotVerified,
    Retry,
    Snooze,
    TooFast,
    Unavailable,
    Unknown,
    Unreachable,
)
from ._job import Job
from ._models import Http, NextTask, Patch, RetryPolicy, ScheduleDefinition, Submission, Target, Task
from ._outbox import Outbox, OutboxInsert
from ._receive import LATER, Call, verify
from ._reconcile import Change
from ._schedules import Schedules
from ._session import Health
from ._transport import Answer
from ._worker import Worker

__all__ = [
    "LATER",
    "Answer",
    "AsyncClient",
    "BatchResults",
    "Call",
    "Change",
    "Client",
    "Conflict",
    "Denied",
    "EnqueueOptions",
    "Final",
    "Health",
    "HorologError",
    "Http",
    "Invalid",
    "Job",
    "NextTask",
    "NotFound",
    "NotVerified",
    "Outbox",
    "OutboxInsert",
    "Patch",
    "Retry",
    "RetryPolicy",
    "ScheduleDefinition",
    "Schedules",
    "Snooze",
    "Submission",
    "Submitted",
    "Target",
    "Task",
    "TaskDefinition",
    "TooFast",
    "Unavailable",
    "Unknown",
    "Unreachable",
    "Worker",
    "verify",
]
