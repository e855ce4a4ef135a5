"""Client, worker and webhook receiver for horolog, a scheduler for delayed tasks and cron."""

from ._answer import Answer
from ._async import AsyncClient, BatchResults
from ._client import Client, Submitted
from ._definition import EnqueueOptions, TaskDefinition
from ._duration import DurationWarning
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
from ._management import (
    Alert,
    BotSignature,
    ClientCertificate,
    Credentials,
    Endpoint,
    EndpointSettings,
    KeyLimits,
    OAuth2,
    Pause,
    Rule,
    RuleSettings,
    Statuses,
)
from ._models import Http, NextTask, Patch, RetryPolicy, ScheduleDefinition, Submission, Target, Task
from ._outbox import Outbox, OutboxInsert
from ._receive import LATER, Call, verify
from ._reconcile import Change
from ._schedules import Schedules
from ._session import Health
from ._worker import Worker

__all__ = [
    "LATER",
    "Alert",
    "Answer",
    "AsyncClient",
    "BatchResults",
    "BotSignature",
    "Call",
    "Change",
    "Client",
    "ClientCertificate",
    "Conflict",
    "Credentials",
    "Denied",
    "DurationWarning",
    "Endpoint",
    "EndpointSettings",
    "EnqueueOptions",
    "Final",
    "Health",
    "HorologError",
    "Http",
    "Invalid",
    "Job",
    "KeyLimits",
    "NextTask",
    "NotFound",
    "NotVerified",
    "OAuth2",
    "Outbox",
    "OutboxInsert",
    "Patch",
    "Pause",
    "Retry",
    "RetryPolicy",
    "Rule",
    "RuleSettings",
    "ScheduleDefinition",
    "Schedules",
    "Snooze",
    "Statuses",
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
