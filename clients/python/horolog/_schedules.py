"""Declarative schedules: defined next to their handlers and applied at deployment."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, TypeVar
from urllib.parse import quote, urlencode

from ._client import Client
from ._errors import Conflict, NotFound
from ._models import ScheduleDefinition

if TYPE_CHECKING:
    from typing_extensions import Unpack

#: The label that records which program owns a schedule.
OWNER = "owner"

F = TypeVar("F", bound=Callable[..., Any])


@dataclass(frozen=True)
class Change:
    """The action that `apply` takes on a schedule, or would take in a dry run."""

    id: str
    change: Literal["create", "change", "remove", "none"]
    #: The next occurrences, in local time with the weekday.
    next: tuple[str, ...] = ()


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
        id = definition["id"]
        if id in self._declared:
            raise ValueError(f"the schedule {id} is declared twice")
        labels = {**definition.get("labels", {}), OWNER: self.owner}
        declared = {**definition, "crons": [crons] if isinstance(crons, str) else list(crons), "labels": labels}
        self._declared[id] = declared

        def register(function: F) -> F:
            if queue:
                method = re.sub(r"[^\w.]", "_", id)
                declared["target"] = {**definition.get("target", {}), "queue": queue, "invoke": f"{method}()"}
                self.functions.append((queue, method, function))
            return function

        return register

    def apply(self, client: Client, *, dry_run: bool = False) -> list[Change]:
        """Reconciles the cluster's schedules with the declared ones. With `dry_run`, only reports the changes."""
        existing = set(_list_owned(client, self.owner))
        existing |= {id for id in self._declared if id not in existing and self._can_adopt(client, id)}
        changes = [_upsert(client, declared, id in existing, dry_run) for id, declared in self._declared.items()]
        for id in sorted(existing - self._declared.keys()):
            if not dry_run:
                client.request("DELETE", _path(id))
            changes.append(Change(id, "remove"))
        return changes

    def _can_adopt(self, client: Client, id: str) -> bool:
        """Returns whether the schedule exists without an owner. Raises `Conflict` if it has one."""
        try:
            owner = client.request("GET", _path(id)).body["labels"].get(OWNER)
        except NotFound:
            return False
        if owner:
            raise Conflict(f"the schedule {id} belongs to {owner}")
        return True


def _upsert(client: Client, declared: dict[str, Any], exists: bool, dry_run: bool) -> Change:
    id = declared["id"]
    if not exists and dry_run:
        return Change(id, "create")
    try:
        # If the schedule exists, POST only compares the definitions.
        response = client.request("POST", "/v1/schedules", declared)
        return Change(id, "create" if response.status == 201 else "none", _next(response.body))
    except Conflict as error:
        if error.type != "schedule-differs":
            raise
    query = "?dry_run=true" if dry_run else ""
    return Change(id, "change", _next(client.request("PUT", _path(id) + query, declared).body))


def _next(schedule: dict[str, Any]) -> tuple[str, ...]:
    local = schedule["next_local"] or ()
    return (local,) if isinstance(local, str) else tuple(local)


def _list_owned(client: Client, owner: str) -> Iterator[str]:
    query = {f"label.{OWNER}": owner, "limit": "1000"}
    while True:
        page = client.request("GET", f"/v1/schedules?{urlencode(query)}").body
        yield from (schedule["id"] for schedule in page["schedules"])
        if not page.get("next"):
            return
        query["cursor"] = page["next"]


def _path(id: str) -> str:
    return f"/v1/schedules/{quote(id, safe='')}"
