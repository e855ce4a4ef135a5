"""However a handler ends, only its own task is affected."""

import json
import re
from datetime import datetime

from harness.context import Context, scenario
from harness.waiting import eventually

RESULT_BYTES_MAX = 1024


@scenario
def wait_returns_the_result(t: Context) -> None:
    t.worker()
    t.submit("text", {"do": "return", "value": "寄出"})
    t.submit("object", {"do": "return", "value": {"sent": 2}})
    client = t.driver()
    text, other = (client.call("wait", "task", app=t.name, id=id) for id in ("text", "object"))
    assert (text["stage"], text["result"]) == ("done", "寄出")
    assert json.loads(other["result"]) == {"sent": 2}


@scenario
def failures_retry_unless_final(t: Context) -> None:
    t.worker()
    t.submit("retried", {"do": "fail", "message": "busy"}, attempts=2)
    t.submit("final", {"do": "final", "message": "no such user"}, attempts=5)
    retried, final = t.reaches("retried", "dead"), t.reaches("final", "dead")
    assert retried["attempt"] == 2 and "busy" in retried["error"], retried
    assert final["attempt"] == 1 and "no such user" in final["error"], final


@scenario
def crash_fails_one_attempt(t: Context) -> None:
    block, unblock = t.gate()
    worker = t.worker(slots=2)
    t.submit("neighbour", block)
    worker.expect("start", id="neighbour")
    # More crashes than slots, so a lost slot would stop the worker.
    for id in "abc":
        t.submit(id, {"do": "crash"})
    for id in "abc":
        assert "boom" in t.reaches(id, "dead")["error"]
    unblock()
    t.reaches("neighbour", "done")


@scenario
def failure_is_logged_with_its_stack_trace(t: Context) -> None:
    worker = t.worker()
    # Errors in Go and Rust have no stack trace, but panics do.
    step = {"do": "crash"} if t.language in ("go", "rust") else {"do": "fail", "message": "boom"}
    t.submit("order-17", step)
    assert "\n" not in t.reaches("order-17", "dead")["error"], "equal failures have equal errors"
    frame = re.compile(r"(driver\.py|driver\.mjs|worker\.go|WorkerCommand\.java|worker\.rs)(:|\", line )\d+")
    eventually(
        "the stack trace", lambda: "order-17" in worker.log and "boom" in worker.log and frame.search(worker.log)
    )


@scenario
def unsendable_results_complete_their_tasks(t: Context) -> None:
    kinds = ("huge", "nan", "cycle", "malformed")
    for kind in kinds:
        t.submit(kind, {"do": "unsendable", "kind": kind})
        t.submit(f"beside-{kind}")
    worker = t.worker(slots=8)
    for kind in kinds:
        assert len(t.reaches(kind, "done").get("result", "").encode()) <= RESULT_BYTES_MAX
        t.reaches(f"beside-{kind}", "done")
    assert len(worker.seen("start")) == 2 * len(kinds)
    worker.terminate()


@scenario
def retry_delays_are_clamped(t: Context) -> None:
    worker = t.worker()
    t.submit("negative", {"do": "retry", "ms": -1000}, {"do": "return", "value": 1}, attempts=2)
    t.submit("longest", {"do": "retry", "ms": None}, attempts=2)
    assert t.reaches("negative", "done")["attempt"] == 2
    t.reaches("longest", "retrying")
    worker.terminate()
    assert t.task("longest")["attempt"] == 1


@scenario
def snooze_spends_no_attempt(t: Context) -> None:
    worker = t.worker()
    snooze = {"do": "snooze", "ms": 1000, "progress": {"row": 4}}
    t.submit("a", snooze, {"do": "snooze", "ms": -5}, {"do": "return", "value": 1}, attempts=1)
    assert t.reaches("a", "done")["error"] is None
    assert worker.expect("start", attempt=2)["progress"] == {"row": 4}
    first, second, _ = t.node.call("GET", f"/v1/tasks/{t.name}/a/attempts")["attempts"]
    ended, started = (datetime.fromisoformat(text.rstrip("Z")) for text in (first["ended"], second["started"]))
    assert (started - ended).total_seconds() >= 1, (first, second)


@scenario
def snooze_is_a_retry_below_feature_level_12(t: Context) -> None:
    t.own_node(HOROLOG_CLUSTER_FEATURE_LEVEL="11").start()
    worker = t.worker()
    t.submit("short", {"do": "snooze", "ms": 100}, {"do": "return", "value": 1}, attempts=2)
    t.submit("last", {"do": "snooze", "ms": 100}, attempts=1)
    assert t.reaches("short", "done")["attempt"] == 2
    assert "snooze" in t.reaches("last", "dead")["error"].lower()
    worker.terminate()


@scenario
def middleware_wraps_every_outcome(t: Context) -> None:
    worker = t.worker(middleware=True, slots=1)
    t.submit("a", {"do": "fail", "message": "once"}, {"do": "return", "value": "kept"}, attempts=2)
    assert t.reaches("a", "done")["result"] == "kept"
    worker.terminate()
    calls = [(each["event"], each.get("name")) for each in worker.events if each["event"] not in ("ready", "health")]
    before, after = [("before", "outer"), ("before", "inner")], [("after", "inner"), ("after", "outer")]
    assert calls == 2 * [*before, ("start", None), ("end", None), *after], calls
