"""Slots, timeouts, cancellation and shutdown."""

import time

from harness.context import Context, scenario, slow_scenario
from harness.driver import Driver
from harness.waiting import eventually

#: How long to watch for something that must not happen, in seconds.
QUIET = 1.0
RETURN = {"do": "return", "value": "ok"}


def most_at_once(worker: Driver) -> int:
    running = most = 0
    for event in worker.events:
        running += {"start": 1, "end": -1}.get(event["event"], 0)
        most = max(most, running)
    return most


@scenario
def slots_limit_concurrency(t: Context) -> None:
    block, unblock = t.gate()
    for id in "abcde":
        t.submit(id, block)
    worker = t.worker(slots=2)
    for id in "ab":
        worker.expect("start", id=id)
    time.sleep(QUIET)
    assert t.node.call("GET", f"/v1/queues/{t.name}")["leased"] == 2
    unblock()
    for id in "abcde":
        t.reaches(id, "done")
    assert most_at_once(worker) == 2


@scenario
def timeout_stops_the_handler(t: Context) -> None:
    worker = t.worker()
    t.submit("a", {"do": "await_stop", "ms": 100}, RETURN, attempts=2, timeout="1s")
    assert t.reaches("a", "done")["attempt"] == 2
    assert worker.expect("start", attempt=2)["progress"] == "cleaned"
    first = t.node.call("GET", f"/v1/tasks/{t.name}/a/attempts")["attempts"][0]
    assert "timed out after" in first["error"], first


@scenario
def timed_out_handler_keeps_its_slot(t: Context) -> None:
    block, unblock = t.gate()
    worker = t.worker(slots=1)
    worker.expect_health(True)
    t.submit("a", block, RETURN, attempts=2, timeout="1s")
    worker.expect_health(False)
    eventually("the timeout in the log", lambda: "timed out" in worker.log)
    t.submit("b")
    time.sleep(QUIET)
    unblock()
    assert t.reaches("a", "done")["attempt"] == 2
    t.reaches("b", "done")
    assert most_at_once(worker) == 1
    worker.expect_health(True)


@scenario
def cancel_stops_the_handler_and_frees_its_key(t: Context) -> None:
    t.configure_queue(lease="5s", per_key={"concurrency": 1})
    worker = t.worker()
    t.submit("a", {"do": "await_stop", "ms": 500}, key="k")
    worker.expect("start", id="a")
    t.submit("b", key="k")
    t.node.call("DELETE", f"/v1/tasks/{t.name}/a")
    worker.expect("stopped", id="a")
    t.reaches("b", "done")
    assert t.task("a")["stage"] == "cancelled"
    assert most_at_once(worker) == 1


@scenario
def cancelled_handler_keeps_its_slot(t: Context) -> None:
    t.configure_queue(lease="5s")
    block, unblock = t.gate()
    worker = t.worker(slots=1)
    worker.expect_health(True)
    t.submit("a", block)
    worker.expect("start", id="a")
    t.node.call("DELETE", f"/v1/tasks/{t.name}/a")
    t.submit("b")
    worker.expect_health(False)
    time.sleep(QUIET)
    unblock()
    t.reaches("b", "done")
    assert most_at_once(worker) == 1


@scenario
def shutdown_finishes_running_tasks_and_takes_no_more(t: Context) -> None:
    t.configure_queue(lease="10m")
    block, unblock = t.gate()
    worker = t.worker(grace_ms=600_000)
    worker.expect_health(True)
    t.submit("a", block)
    worker.expect("start", id="a")
    worker.process.terminate()
    worker.expect_health(False)
    # The stopping worker's last poll may still get this task.
    t.submit("late")
    t.worker()
    t.reaches("late", "done")
    unblock()
    worker.wait_for_exit()
    assert t.task("a")["stage"] == "done"
    assert not worker.seen("start", id="late")


@scenario
def shutdown_releases_tasks_after_grace(t: Context) -> None:
    release_after_grace(t, slots=1)


@scenario
def shutdown_releases_tasks_while_a_poll_is_pending(t: Context) -> None:
    release_after_grace(t, slots=2)


def release_after_grace(t: Context, slots: int) -> None:
    first = t.worker(grace_ms=300, slots=slots)
    t.submit("a", {"do": "await_stop", "ms": 300}, RETURN, attempts=1)
    first.expect("start", id="a")
    first.terminate()
    assert first.seen("stopped", id="a") and first.seen("end", id="a")
    start = t.worker().expect("start", id="a")
    assert (start["attempt"], start["progress"]) == (2, "cleaned"), start
    t.reaches("a", "done")


@slow_scenario
def shutdown_does_not_wait_for_a_stuck_handler(t: Context) -> None:
    block, _ = t.gate()
    first = t.worker(grace_ms=100)
    t.submit("a", block, RETURN, attempts=1)
    first.expect("start", id="a")
    first.terminate()
    t.worker()
    assert t.reaches("a", "done")["attempt"] == 2


@slow_scenario
def blocking_handler_keeps_a_long_lease(t: Context) -> None:
    t.configure_queue(lease="10m")
    worker = t.worker()
    # Longer than the default first lease.
    t.submit("a", {"do": "hog", "ms": 12_000})
    t.reaches("a", "done")
    assert len(worker.seen("start")) == 1


@slow_scenario
def lease_is_extended_while_the_handler_runs(t: Context) -> None:
    t.configure_queue(lease="5s")
    block, unblock = t.gate()
    worker = t.worker()
    t.submit("a", block)
    worker.expect("start", id="a")
    time.sleep(16)
    unblock()
    t.reaches("a", "done")
