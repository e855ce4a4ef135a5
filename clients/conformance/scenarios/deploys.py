"""Declared schedules through rolling deploys and rollbacks."""

from datetime import datetime, timedelta, timezone
from typing import Any

from harness.context import Context, scenario
from harness.driver import Driver
from harness.old_server import without_dry_run
from harness.waiting import eventually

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
    assert f"{t.name}.b" in replica.response("error")["message"]
    assert stored(t) == {"a": NINE, "b": NINE}


@scenario
def paused_applies_only_to_a_new_schedule(t: Context) -> None:
    replica, path = t.driver(), f"/v1/schedules/{t.name}.a"
    assert apply(t, replica, {"a": NINE}, paused=True) == {"a": "create"}
    assert t.node.call("GET", path)["state"] == "paused"
    t.node.call("POST", f"{path}/resume")
    assert apply(t, replica, {"a": NINE}, paused=True) == {"a": "none"}
    assert apply(t, replica, {"a": TEN}, paused=True) == {"a": "change"}
    assert t.node.call("GET", path)["state"] == "active"


@scenario
def catch_up_from_applies_only_to_a_new_schedule(t: Context) -> None:
    replica, now = t.driver(), datetime.now(timezone.utc)
    missed = now - timedelta(hours=2)
    daily = f"{missed.minute} {missed.hour} * * *"
    apply(t, replica, {"a": daily}, catch_up_from=f"{now - timedelta(hours=3):%Y-%m-%dT%H:%M:%SZ}")
    t.worker(declare={"owner": t.name, "queue": t.name, "schedules": {f"{t.name}.a": daily}}).expect("scheduled")
    # Too long ago for a new schedule.
    assert apply(t, replica, {"a": TEN}, catch_up_from="2001-01-01T00:00:00Z") == {"a": "change"}


@scenario
def ended_schedule_does_not_block_a_restart(t: Context) -> None:
    replica, past = t.driver(), "2020-01-01T00:00:00Z"
    apply(t, replica, {"a": "@every 1s"})
    # Ignoring this would leave the schedule running.
    start_apply(t, replica, {"a": "@every 1s"}, end=past)
    assert "would never" in replica.response("error")["message"]

    end = f"{datetime.now(timezone.utc) + timedelta(seconds=8):%Y-%m-%dT%H:%M:%SZ}"
    assert apply(t, replica, {"a": "@every 1s"}, end=end) == {"a": "change"}
    eventually("the end", lambda: t.node.call("GET", f"/v1/schedules/{t.name}.a")["next"] is None)
    assert apply(t, replica, {"a": "@every 1s", "b": NINE}, end=end) == {"a": "none", "b": "none"}
    assert list(stored(t)) == ["a"] and "no future occurrences" in replica.log
    assert apply(t, replica, {"b": NINE}, end=end, dry_run=True) == {"a": "remove", "b": "none"}
    assert apply(t, replica, {"b": NINE}, revision=1) == {"a": "remove", "b": "create"}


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
def apply_works_on_a_server_without_dry_run(t: Context) -> None:
    with without_dry_run(t.node) as t.servers:
        replica = t.driver()
        assert apply(t, replica, {"a": NINE, "b": NINE}, revision=1) == {"a": "create", "b": "create"}
        release, changes = {"a": NINE, "b": TEN, "c": TEN}, {"a": "none", "b": "change", "c": "create"}
        assert apply(t, replica, release, revision=2, dry_run=True) == changes
        assert stored(t) == {"a": NINE, "b": NINE} and "cannot validate" in replica.log
        assert apply(t, replica, release, revision=2) == changes
        assert stored(t) == release


@scenario
def scoped_token_applies_schedules_of_a_dotted_application(t: Context) -> None:
    secret = "conformance-admin-token-0123456789abcdef"
    admin = {"authorization": f"Bearer {secret}"}
    node = t.own_node(HOROLOG_API_TOKEN=secret)
    node.start()
    token = node.call("POST", "/v1/tokens", {"name": "acme", "role": "manage", "apps": ["org.acme"]}, admin)["token"]
    # As read from a file.
    replica = t.driver(token + "\n")
    declared = {"owner": "acme", "queue": "acme", "revision": 1, "schedules": {"org.acme.nightly": NINE}}
    for change in ("create", "none", "none"):
        assert replica.call("apply", "applied", **declared)["changes"] == {"org.acme.nightly": change}
    assert [each["id"] for each in node.call("GET", "/v1/schedules", None, admin)["schedules"]] == ["org.acme@nightly"]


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
