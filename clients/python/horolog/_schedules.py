"""Declarative schedules: defined next to their handlers and applied at deployment."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

from ._client import Client
from ._duration import warn_about_bare_numbers
from ._models import ScheduleDefinition
from ._reconcile import Change, Reconciler

if TYPE_CHECKING:
    from typing_extensions import Unpack

F = TypeVar("F", bound=Callable[..., Any])


class Schedules:
    """A program's schedules. `owner` identifies it: `apply` only modifies schedules with this owner or no owner."""

    def __init__(self, owner: str) -> None:
        self.owner = owner
        #: The handlers that `Worker.serve` registers, as (queue, method, function).
        self.functions: list[tuple[str, str, Callable[..., Any]]] = []
        self._declared: dict[str, dict[str, Any]] = {}

    def every(
        self, crons: str | Sequence[str], *, queue: str | None = None, **definition: Unpack[ScheduleDefinition]
    ) -> Callable[[F], F]:
        """Declares a schedule with one or more expressions, such as `0 9 * * 1-5` or `@every 90s`. Each occurrence runs
        the target or, if `queue` is given, the decorated function in a worker that polls that queue."""
        warn_about_bare_numbers(definition)
        id = definition["id"]
        if id in self._declared:
            raise ValueError(f"the schedule {id} is declared twice")
        declared: dict[str, Any] = {**definition, "crons": [crons] if isinstance(crons, str) else list(crons)}
        self._declared[id] = declared

        def register(function: F) -> F:
            if queue:
                method = _method_name(id)
                if any(method == other for _, other, _ in self.functions):
                    raise ValueError(f"the schedule {id} has the same method name as another: {method}")
                declared["target"] = {**definition.get("target", {}), "queue": queue, "invoke": f"{method}()"}
                self.functions.append((queue, method, function))
            return function

        return register

    def apply(self, client: Client, *, revision: int | None = None, dry_run: bool = False) -> list[Change]:
        """Reconciles the cluster's schedules with the declared ones. Replicas can do so at the same time.

        `revision` rises with every deployment; a lower one than the cluster's changes nothing. With `dry_run`, only
        validates the definitions and reports the changes."""
        return Reconciler(client, self.owner, revision, dry_run).apply(self._declared)


def _method_name(id: str) -> str:
    """Turns a schedule id into a method name: at least two parts, none of them empty or starting with a digit."""
    parts = re.sub(r"[^\w.]", "_", id).split(".")
    if len(parts) == 1:
        parts.insert(0, "schedule")
    return ".".join(part if part and not part[0].isnumeric() else f"_{part}" for part in parts)
