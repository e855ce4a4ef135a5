"""Brings the cluster's schedules in line with the declared ones; see docs/reference/clients.md."""

from __future__ import annotations

import contextlib
import inspect
import logging
import random
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Literal, TypeAlias
from urllib.parse import quote, urlencode

from ._client import Client
from ._errors import Conflict, HorologError, Invalid, NotFound

#: The labels that record which program owns a schedule, and which of its deployments last changed it.
OWNER = "owner"
REVISION = "owner-revision"
#: Fields that only take effect when a schedule is created.
CREATION_FIELDS = ("paused", "catch_up_from")
#: How older servers reject a dry run of a creation.
NO_DRY_RUN = ('unknown query parameter "dry_run"', "unknown field `paused`")
#: How the server rejects a schedule without future occurrences.
NEVER_RUNS = "would never"
#: How often a reconciliation starts again after a concurrent change, and the longest pause before it, in seconds.
RESTARTS_MAX = 10
RESTART_JITTER = 0.2

Schedule: TypeAlias = dict[str, Any]
Action: TypeAlias = Literal["create", "change", "remove", "none"]

log = logging.getLogger("horolog")


@dataclass(frozen=True)
class Change:
    """The action that `apply` takes on a schedule, or would take in a dry run."""

    id: str
    change: Action
    #: The next occurrences, in local time with the weekday.
    next: tuple[str, ...] = ()


def check_revision(revision: int | None) -> None:
    if revision is not None and (type(revision) is not int or revision < 0):
        raise ValueError(f"`revision` must be a non-negative integer, not {revision!r}")


class Reconciler:
    def __init__(self, client: Client, owner: str, revision: int | None, dry_run: bool) -> None:
        check_revision(revision)
        if inspect.iscoroutinefunction(client.request):
            raise TypeError("`apply` needs a `Client`; in asyncio, use `worker.declare` or `asyncio.to_thread`")
        self._client, self._owner, self._revision, self._dry_run = client, owner, revision, dry_run
        self._label = None if revision is None else str(revision)
        self._query = "?dry_run=true" if dry_run else ""
        self._server_validates = True
        self._wrote = False
        #: Kept across restarts, so that the report includes the writes of earlier rounds.
        self._changes: dict[str, Change] = {}
        self._warned: set[str] = set()

    def apply(self, declared: dict[str, Schedule]) -> list[Change]:
        for _ in range(RESTARTS_MAX):
            try:
                self._wrote = False
                changes = self._reconcile(declared)
                # An older revision may have been writing at the same time, so check again.
                if not self._wrote or self._dry_run or self._revision is None:
                    return changes
                continue
            except HorologError as error:
                if error.foreign or error.problem.get("status") not in (404, 409, 412):
                    raise
            time.sleep(random.uniform(0, RESTART_JITTER))
        return self._reconcile(declared)

    def _reconcile(self, declared: dict[str, Schedule]) -> list[Change]:
        owned = {schedule["id"]: schedule for schedule in self._list_owned()}
        # The server normalizes ids, such as `nightly` to `DEFAULT.nightly`, so only its own ids are compared.
        found = {id: schedule for id in declared if (schedule := owned.get(id) or self._get(id))}
        matched = {schedule["id"] for schedule in found.values()}
        if len(matched) < len(found):
            raise ValueError(f"two ids that {self._owner} declares name the same schedule")
        newest = max(map(self._revision_of, [*owned.values(), *found.values()]), default=-1)
        if newest > (-1 if self._revision is None else self._revision):
            ours = self._label or "none"
            self._warn(f"not applying: the schedules of {self._owner} have revision {newest}, this program has {ours}")
            return list(({id: Change(id, "none") for id in declared} | self._changes).values())
        live = {id: schedule for id, schedule in found.items() if schedule["state"] != "deleted"}
        for id, schedule in live.items():
            if (owner := schedule["labels"].get(OWNER)) and owner != self._owner:
                raise Conflict(f"the schedule {id} belongs to {owner}")
        declared = {id: _for_update(definition) if id in live else definition for id, definition in declared.items()}
        # A partial apply would leave a revision that locks out the running release.
        for id, definition in declared.items():
            with self._unless_ended(definition, live.get(id)):
                self._validate(definition)
        for id, definition in declared.items():
            with self._unless_ended(definition, live.get(id)):
                if id in live:
                    self._update(definition, live[id])
                else:
                    self._create(definition)
        for id in sorted(owned.keys() - matched):
            if owned[id]["state"] != "deleted":
                self._remove(owned[id])
        return list(self._changes.values())

    def _list_owned(self) -> Iterator[Schedule]:
        query = {f"label.{OWNER}": self._owner, "limit": "1000"}
        while True:
            page = self._client.request("GET", f"/v1/schedules?{urlencode(query)}").body
            yield from page["schedules"]
            if not page.get("next"):
                return
            query["cursor"] = page["next"]

    def _get(self, id: str) -> Schedule | None:
        try:
            schedule: Schedule = self._client.request("GET", _path(id)).body
        except NotFound:
            return None
        return schedule

    def _revision_of(self, schedule: Schedule) -> int:
        labels = schedule["labels"]
        return (
            int(labels[REVISION]) if labels.get(OWNER) == self._owner and labels.get(REVISION, "").isdecimal() else -1
        )

    @contextlib.contextmanager
    def _unless_ended(self, definition: Schedule, stored: Schedule | None) -> Iterator[None]:
        """Skips a schedule whose last occurrence has passed. Names any other rejected schedule in the error."""
        id = definition["id"]
        try:
            yield
        except Invalid as error:
            has_ended = not stored.get("next") if stored else definition.get("end") or definition.get("at")
            if not (has_ended and NEVER_RUNS in str(error)):
                raise Invalid(f"schedule {id}: {error}", error.problem) from None
            if id not in self._changes:
                self._warn(f"schedule {id} has no future occurrences, so it is not applied")
                self._record(id, "none", {})

    def _validate(self, definition: Schedule) -> None:
        # Servers that ignore `dry_run` would create the schedule, but they reject the field `paused`.
        body = {"paused": False, **self._labelled(definition, self._label)}
        try:
            with contextlib.suppress(Conflict):
                self._client.request("POST", "/v1/schedules?dry_run=true", body)
        except Invalid as error:
            if not any(text in str(error) for text in NO_DRY_RUN):
                raise
            self._server_validates = False
            if self._dry_run:
                self._warn("this version of the server cannot validate new schedules")

    def _create(self, definition: Schedule) -> None:
        if self._dry_run:
            if definition["id"] not in self._changes:
                self._record(definition["id"], "create", {})
            return
        response = self._client.request("POST", "/v1/schedules", self._labelled(definition, self._label))
        self._record(definition["id"], "create" if response.status == 201 else "none", response.body)

    def _update(self, definition: Schedule, stored: Schedule) -> None:
        id = definition["id"]
        try:
            # POST only compares. With the stored revision, an unchanged schedule gets no new version. The dry run keeps
            # it from restoring a schedule that a newer revision has just deleted.
            body = self._labelled(definition, stored["labels"].get(REVISION))
            query = "?dry_run=true" if self._server_validates else ""
            response = self._client.request("POST", "/v1/schedules" + query, body)
            if query and not response.body["exists"]:
                raise NotFound(f"the schedule {id} was deleted concurrently", {"status": 404})
            if id not in self._changes:
                shown = self._client.request("GET", _path(id)).body if query else response.body
                self._record(id, "create" if response.status == 201 else "none", shown)
        except Conflict as error:
            if error.type != "schedule-differs":
                raise
            body = self._labelled(definition, self._label)
            response = self._client.request("PUT", _path(id) + self._query, body, headers=_if_match(stored))
            self._record(id, "change", response.body)

    def _remove(self, stored: Schedule) -> None:
        path = _path(stored["id"])
        if not self._dry_run:
            # The deleted schedule keeps this label, which stops an older replica from creating it again. Changing a
            # finished schedule would restart its `max_runs`, and one that has just ended cannot be changed.
            if self._label is not None and stored.get("next"):
                try:
                    label = {"labels": {REVISION: self._label}}
                    stored = self._client.request("PATCH", path, label, headers=_if_match(stored)).body
                except Invalid as error:
                    if error.foreign:
                        raise
            with contextlib.suppress(NotFound):
                self._client.request("DELETE", path, headers=_if_match(stored))
        self._record(stored["id"], "remove", {})

    def _labelled(self, definition: Schedule, revision: str | None) -> Schedule:
        labels = {**definition.get("labels", {}), OWNER: self._owner, REVISION: revision}
        if revision is None:
            del labels[REVISION]
        return {**definition, "labels": labels}

    def _record(self, id: str, action: Action, schedule: Schedule) -> None:
        for note in schedule.get("notes") or ():
            self._warn(f"schedule {id}: {note}")
        if action in ("change", "remove") and not self._dry_run and self._revision is None:
            self._warn(f"changing the schedules of {self._owner} without a revision; an old replica can revert them")
        self._wrote |= action != "none"
        if action != "none" or id not in self._changes:
            local = schedule.get("next_local") or ()
            self._changes[id] = Change(id, action, (local,) if isinstance(local, str) else tuple(local))

    def _warn(self, message: str) -> None:
        if message not in self._warned:
            self._warned.add(message)
            log.warning("%s", message)


def _for_update(definition: Schedule) -> Schedule:
    return {field: value for field, value in definition.items() if field not in CREATION_FIELDS}


def _if_match(stored: Schedule) -> dict[str, str]:
    return {"if-match": f'"{stored["version"]}"'}


def _path(id: str) -> str:
    return f"/v1/schedules/{quote(id, safe='')}"
