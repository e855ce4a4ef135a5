"""Batches, typed tasks, upserts, trace context and the outbox."""

import json
import sqlite3
from contextlib import closing

from harness.context import Context, scenario

TRACE_ID = "4bf92f3577b34da6a3ce929d0e0e4736"
TRACEPARENT = f"00-{TRACE_ID}-00f067aa0ba902b7-01"


@scenario
def submit_many_does_not_need_its_results_read(t: Context) -> None:
    # More than one batch.
    ids = [f"t{n}" for n in range(600)]
    t.driver().call("submit_many", "ok", app=t.name, queue=t.name, ids=ids)
    assert t.task(ids[0]) and t.task(ids[-1])


@scenario
def typed_tasks_share_a_queue(t: Context) -> None:
    names = {"plain": None, "send": "mail.send", "bounce": "mail.bounce"}
    client = t.driver()
    for id, name in names.items():
        named = {"name": name} if name else {}
        client.call("enqueue", "ok", app=t.name, queue=t.name, id=id, to="李@example.org", count=2, **named)
    assert t.task("plain")["target"]["payload"] == {"to": "李@example.org", "count": 2}
    assert t.task("plain")["retry"]["attempts"] == 3
    t.worker(typed=list(names.values()))
    for id, name in names.items():
        result = json.loads(t.reaches(id, "done")["result"])
        assert (result.get("name"), result["to"], result["count"]) == (name, "李@example.org", 2), result


@scenario
def typed_payloads_are_checked(t: Context) -> None:
    t.worker(typed=[None])
    t.submit("wrong", attempts=5, payload={"to": "a", "count": "many"})
    t.submit("newer", payload={"to": "a", "count": 1, "language": "de"})
    wrong = t.reaches("wrong", "dead")
    assert wrong["attempt"] == 1 and "count" in wrong["error"], wrong
    t.reaches("newer", "done")


@scenario
def upsert_and_debounce_keep_the_last_payload(t: Context) -> None:
    client = t.driver()
    task = {"app": t.name, "queue": t.name, "to": "a"}
    for count in (1, 2):
        client.call("enqueue", "ok", id="upsert", count=count, upsert=True, **task)
        client.call("enqueue", "ok", id="quiet", count=count, debounce_ms=3_600_000, **task)
        client.call("enqueue", "ok", id="bounded", count=count, debounce_ms=60_000, max_delay_ms=60_000, **task)
        if count == 1:
            first_due = {id: t.task(id)["due_at"] for id in ("quiet", "bounded")}
    assert [t.task(id)["target"]["payload"]["count"] for id in ("upsert", "quiet", "bounded")] == [2, 2, 2]
    assert t.task("quiet")["due_at"] > first_due["quiet"]
    assert t.task("bounded")["due_at"] == first_due["bounded"]


@scenario
def trace_context_reaches_handlers_and_their_tasks(t: Context) -> None:
    children = f"{t.name}-children"
    worker = t.worker()
    t.submit("parent", {"do": "submit", "id": "child", "queue": children}, headers={"traceparent": TRACEPARENT})
    t.reaches("parent", "done")
    assert TRACE_ID in worker.expect("start", id="parent")["traceparent"]
    t.submit("untraced", {"do": "submit", "id": "orphan", "queue": children})
    t.reaches("untraced", "done")
    t.driver().call("enqueue", "ok", app=t.name, queue=children, id="own", to="a", count=1, traceparent=TRACEPARENT)
    leased = t.node.call("POST", "/v1/leases", {"worker": t.name, "queues": [children], "max": 3, "wait": "20s"})
    traced = {task["id"]: TRACE_ID in task.get("traceparent", "") for task in leased["tasks"]}
    assert traced == {"child": True, "orphan": False, "own": True}, traced


@scenario
def outbox_row_becomes_a_task_when_it_commits(t: Context) -> None:
    file, config = t.directory / "shop.db", t.directory / "node.toml"
    config.write_text(f'[sources.outbox]\ntype = "sql-outbox"\ndatabase.url = "sqlite:{file}"\ntable = "outbox"\n')
    client = t.driver()
    task = {"app": t.name, "queue": t.name, "to": "o'brien@example.org", "delay_ms": 10}
    rolled_back, committed = (client.call("outbox", "sql", count=count, **task) for count in (1, 2))
    with closing(sqlite3.connect(file)) as database:
        database.execute("CREATE TABLE outbox (id INTEGER PRIMARY KEY AUTOINCREMENT, payload TEXT NOT NULL)")
        database.execute("CREATE TABLE outbox_rejected (record TEXT NOT NULL, payload TEXT, reason TEXT NOT NULL)")
        for insert, end in ((rolled_back, database.rollback), (committed, database.commit)):
            database.execute(insert["statement"], insert["parameters"])
            end()
    t.own_node(HOROLOG_CONFIG=str(config)).start()
    t.worker(typed=[None])
    assert json.loads(t.reaches(committed["id"], "done")["result"])["to"] == task["to"]
    assert t.task(rolled_back["id"]) is None
