"""Client, worker and webhook receiver for horolog, a scheduler for delayed tasks and cron."""

from ._async import AsyncClient
from ._client import Client, Submitted
from ._errors import (
    Conflict,
    Denied,
    Final,
    HorologError,
    Invalid,
    NotFound,
    NotVerified,
    Retry,
    TooFast,
    Unavailable,
    Unknown,
    Unreachable,
)
from ._models import Http, NextTask, Patch, RetryPolicy, ScheduleDefinition, Submission, Target, Task
from ._receive import LATER, Call, verify
from ._schedules import Change, Schedules
from ._transport import Answer
from ._worker import Job, Worker

__all__ = [
    "LATER",
    "Answer",
    "AsyncClient",
    "Call",
    "Change",
    "Client",
    "Conflict",
    "Denied",
    "Final",
    "HorologError",
    "Http",
    "Invalid",
    "Job",
    "NextTask",
    "NotFound",
    "NotVerified",
    "Patch",
    "Retry",
    "RetryPolicy",
    "ScheduleDefinition",
    "Schedules",
    "Submission",
    "Submitted",
    "Target",
    "Task",
    "TooFast",
    "Unavailable",
    "Unknown",
    "Unreachable",
    "Worker",
    "verify",
]
