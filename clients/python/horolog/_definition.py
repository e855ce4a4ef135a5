"""Typed tasks: one definition enqueues a task and registers its handler."""

from __future__ import annotations

import re
from collections.abc import Coroutine, Mapping
from typing import TYPE_CHECKING, Any, Generic, Literal, TypeVar, cast, overload

from ._async import AsyncClient
from ._client import Client
from ._duration import Duration, warn_about_bare_numbers
from ._json import PayloadDecoder, to_builtins
from ._models import Instant, Submission, Task, TaskOptions

if TYPE_CHECKING:
    from typing_extensions import Unpack

P = TypeVar("P")

_METHOD_NAME = re.compile(r"(?!\d)[\w$]+(?:\.(?!\d)[\w$]+)+")
_TARGET_OPTIONS = ("key", "priority", "timeout")


class _SharedOptions(TaskOptions, total=False):
    #: Fairness key, such as a tenant.
    key: str
    #: 0 to 9, 5 by default; higher runs first.
    priority: int
    #: The maximum duration of one attempt.
    timeout: Duration
    part_of: str
    waits_for: int
    max_delay: Duration


class _Defaults(_SharedOptions, total=False):
    delay: Duration


class _DebounceOptions(_SharedOptions, total=False):
    expires_at: Instant


class _UpsertOptions(_DebounceOptions, total=False):
    delay: Duration
    due_at: Instant


class EnqueueOptions(_UpsertOptions, total=False):
    """The options of one task. They mean the same as in `Submission` and `Target`."""

    id: str
    replace: Literal["final", "always"]


class TaskDefinition(Generic[P]):
    """Where a task runs, its payload type and its default options.

    Tasks with a `name`, such as `mail.send`, can share a queue, and their payload must be an object."""

    def __init__(
        self, payload_type: type[P], *, app: str, queue: str, name: str | None = None, **defaults: Unpack[_Defaults]
    ) -> None:
        if name is not None and not _METHOD_NAME.fullmatch(name):
            raise ValueError(f"{name!r} is not a name such as mail.send")
        _check(defaults, _Defaults)
        self.app, self.queue, self.name = app, queue, name
        self._defaults = defaults
        self._decoder = PayloadDecoder(payload_type)

    def submission(self, payload: P, **options: Unpack[EnqueueOptions]) -> Submission:
        """Returns the plain task, for `submit_many` or an `Outbox`. Options override the defaults; labels merge."""
        _check(options, EnqueueOptions)
        task: dict[str, Any] = {**self._defaults}
        if options.get("due_at") is not None:
            task.pop("delay", None)
        task.update({name: value for name, value in options.items() if value is not None})
        if options.get("labels"):
            task["labels"] = {**self._defaults.get("labels", {}), **options["labels"]}
        if task.get("replace") == "always" and not task.get("id"):
            raise ValueError("replacing a task needs an `id`")
        if task.get("replace") != "always" and "max_delay" not in options:
            # A default `max_delay` is for upserts, and the server rejects it elsewhere.
            task.pop("max_delay", None)
        target = {"queue": self.queue, **{name: task.pop(name) for name in _TARGET_OPTIONS if name in task}}
        content = to_builtins(payload)
        if self.name is None:
            target["payload"] = content
        elif isinstance(content, dict):
            target.update(invoke=f"{self.name}()", params=content)
        else:
            raise TypeError(f"the payload of {self.name} must be an object")
        return cast(Submission, {**task, "app": self.app, "target": target})

    @overload
    def enqueue(self, client: Client, payload: P, **options: Unpack[EnqueueOptions]) -> Task: ...
    @overload
    def enqueue(
        self, client: AsyncClient, payload: P, **options: Unpack[EnqueueOptions]
    ) -> Coroutine[Any, Any, Task]: ...
    def enqueue(
        self, client: Client | AsyncClient, payload: P, **options: Unpack[EnqueueOptions]
    ) -> Task | Coroutine[Any, Any, Task]:
        """Submits the task. With an `AsyncClient`, await the result."""
        return client.submit(self.submission(payload, **options))

    @overload
    def upsert(self, client: Client, payload: P, *, id: str, **options: Unpack[_UpsertOptions]) -> Task: ...
    @overload
    def upsert(
        self, client: AsyncClient, payload: P, *, id: str, **options: Unpack[_UpsertOptions]
    ) -> Coroutine[Any, Any, Task]: ...
    def upsert(
        self, client: Client | AsyncClient, payload: P, *, id: str, **options: Unpack[_UpsertOptions]
    ) -> Task | Coroutine[Any, Any, Task]:
        """Enqueues the task, replacing the one with the same id."""
        return client.submit(self.submission(payload, id=id, replace="always", **options))

    @overload
    def debounce(
        self, client: Client, payload: P, *, id: str, delay: Duration, **options: Unpack[_DebounceOptions]
    ) -> Task: ...
    @overload
    def debounce(
        self, client: AsyncClient, payload: P, *, id: str, delay: Duration, **options: Unpack[_DebounceOptions]
    ) -> Coroutine[Any, Any, Task]: ...
    def debounce(
        self, client: Client | AsyncClient, payload: P, *, id: str, delay: Duration, **options: Unpack[_DebounceOptions]
    ) -> Task | Coroutine[Any, Any, Task]:
        """Runs the task `delay` after the last call with this id, but at most `max_delay` after the first."""
        return client.submit(self.submission(payload, id=id, delay=delay, replace="always", **options))


def _check(options: Mapping[str, object], known: type) -> None:
    if unknown := options.keys() - known.__annotations__.keys():
        raise TypeError(f"unknown option: {', '.join(sorted(unknown))}")
    warn_about_bare_numbers(options)
