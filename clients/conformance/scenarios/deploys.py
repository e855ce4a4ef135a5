"""Declared schedules through rolling deploys and rollbacks."""

from typing import Any

from harness.context import Context, scenario
from harness.driver import Driver

NINE, TEN = "0 9 1 1 *", "0 10 1 1 *"


def start_apply(t: Context, replica: Driver, schedules: dict[str, str], **options: Any) -> None:
    declared = {f"{t.name}.{name}": cron for name, cron in schedules.items()}
    replica.send("apply", **{"owner": t.name, "queue": t.name, "schedules": declared, **options})


def apply(t: Context, replica: Driver, schedules: dict[str, str], **options: Any) -> dict[str, str]:
    start_apply(t, replica, schedules, **options)
    return {id.partition(".")[2]: change for id, change in replica.response("applied")["changes"].items()}


def stored(t: Context) -> dict[str, str]:
    page = t.node.call("GET", f"/v1/schedules?group={t.name}")
    return {each["id"].partition(".")[2]: each["crons"][0] for each in page["schedules"]}


@scenario
def rollback_and_roll_forward(t: Context) -> None:
    replica = t.driver()
    assert apply(t, replica, {"a": NINE, "b": NINE}) == {"a": "create", "b": "create"}
    assert apply(t, replica, {"a": NINE}) == {"a": "none", "b": "remove"}
    assert "revision" in replica.log
    assert apply(t, replica, {"a": TEN, "b": NINE}) == {"a": "change", "b": "create"}
    assert stored(t) == {"a": TEN, "b": NINE}


@scenario
def replicas_apply_at_once(t: Context) -> None:
    replicas = [t.driver() for _ in range(4)]
    for replica in replicas:
        replica.expect("ready")
    releases = [{"a": NINE, "b": NINE}, {"a": TEN}, {"a": NINE, "b": TEN}, {"c": NINE}]
    for options in [{}] * len(releases) + [{"revision": n + 1} for n in range(len(releases))]:
        releases.append(release := releases.pop(0))
        for replica in replicas:
            start_apply(t, replica, release, **options)
        for replica in replicas:
            replica.response("applied")
        assert stored(t) == release


@scenario
def old_replica_changes_nothing(t: Context) -> None:
    replica = t.driver()
    first, second = {"a": NINE, "old": NINE}, {"a": TEN, "new": NINE}
    apply(t, replica, first, revision=9)
    apply(t, replica, second, revision=10)
    for options in ({"revision": 9}, {}):
        assert set(apply(t, replica, first, **options).values()) == {"none"}
        assert stored(t) == second
    assert "revision" in replica.log
    apply(t, replica, first, revision=11)
    assert stored(t) == first


@scenario
def old_replica_does_not_restore_a_removed_schedule(t: Context) -> None:
    replica = t.driver()
    apply(t, replica, {"a": NINE, "b": NINE}, revision=1)
    assert apply(t, replica, {"a": NINE}, revision=2) == {"a": "none", "b": "remove"}
    apply(t, replica, {"a": NINE, "b": NINE}, revision=1)
    assert stored(t) == {"a": NINE}
    assert t.node.call("GET", f"/v1/schedules/{t.name}.a")["version"] == 1


@scenario
def invalid_release_changes_nothing(t: Context) -> None:
    replica = t.driver()
    apply(t, replica, {"a": NINE, "b": NINE}, revision=1)
    start_apply(t, replica, {"a": TEN, "b": "nonsense", "c": TEN}, revision=2)
    replica.response("error")
    assert stored(t) == {"a": NINE, "b": NINE}


@scenario
def other_owners_schedules_are_not_taken(t: Context) -> None:
    replica = t.driver()
    apply(t, replica, {"a": NINE}, owner=f"{t.name}-other")
    start_apply(t, replica, {"a": TEN})
    assert f"{t.name}-other" in replica.response("error")["message"]
    assert stored(t) == {"a": NINE}


@scenario
def dry_run_validates_and_changes_nothing(t: Context) -> None:
    replica = t.driver()
    apply(t, replica, {"a": NINE, "b": NINE})
    changes = apply(t, replica, {"a": TEN, "c": NINE}, dry_run=True)
    assert changes == {"a": "change", "b": "remove", "c": "create"}
    start_apply(t, replica, {"invalid": "61 25 * * *"}, dry_run=True)
    assert "61" in replica.response("error")["message"]
    assert stored(t) == {"a": NINE, "b": NINE}


@scenario
def any_valid_schedule_id_works(t: Context) -> None:
    ids = [f"{t.name}.5min", f"{t.name}.close-orders", f"{t.name}@at", f"nightly-{t.name}"]
    declared = {"owner": t.name, "queue": t.name, "schedules": dict.fromkeys(ids, "@every 1s")}
    replica = t.driver()
    replica.call("apply", "applied", **declared)
    # The server stores the last two under other ids.
    changes = replica.call("apply", "applied", **declared)["changes"]
    assert list(changes.values()) == ["none"] * len(ids), changes
    worker = t.worker(declare=declared)
    for id in (*ids[:2], f"{t.name}.at", f"DEFAULT.{ids[3]}"):
        worker.expect("scheduled", schedule=id)
    replica.call("apply", "applied", **{**declared, "schedules": {}})
