from __future__ import annotations

import asyncio
import queue
import re
import threading
import time
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest
from flask import Flask
from werkzeug.serving import make_server

from horolog import (
    LATER,
    Alert,
    AsyncClient,
    BotSignature,
    Call,
    ClientCertificate,
    Conflict,
    Credentials,
    Endpoint,
    EndpointSettings,
    Final,
    Http,
    Invalid,
    Job,
    KeyLimits,
    NextTask,
    NotFound,
    OAuth2,
    Patch,
    Pause,
    Retry,
    RetryPolicy,
    Rule,
    RuleSettings,
    ScheduleDefinition,
    Schedules,
    Statuses,
    Submission,
    Target,
    Task,
    Worker,
)
from horolog.flask import receiver

from .conftest import Server

#: The OpenAPI schema name of each model.
SCHEMAS = {
    "Submission": Submission,
    "TargetDto": Target,
    "HttpDto": Http,
    "RetryDto": RetryPolicy,
    "NextTask": NextTask,
    "Patch": Patch,
    "ScheduleDto": ScheduleDefinition,
    "Task": Task,
    "Endpoint": Endpoint,
    "EndpointPause": Pause,
    "EndpointSettings": EndpointSettings,
    "EndpointKeySettings": KeyLimits,
    "StatusSettings": Statuses,
    "CredentialSettings": Credentials,
    "OAuth2Settings": OAuth2,
    "ClientCertificateSettings": ClientCertificate,
    "NotificationRule": Rule,
    "NotificationRuleSettings": RuleSettings,
    "BotSignature": BotSignature,
    "Alert": Alert,
}
#: Passed separately: as headers, or as the first argument of `every`.
OMITTED = {"Task": {"etag"}, "ScheduleDto": {"version", "crons"}}


def test_models_match_openapi_schemas(horolog: Server) -> None:
    schemas = horolog.client.request("GET", "/openapi.json").body["components"]["schemas"]
    for name, model in SCHEMAS.items():
        parts = [schemas[name], *schemas[name].get("allOf", [])]
        fields = {field for part in parts for field in part.get("properties", {})}
        assert not (fields ^ set(model.__annotations__)) - OMITTED.get(name, set()), name


def test_submits_updates_cancels_and_awaits_tasks(horolog: Server) -> None:
    client = horolog.client
    target: Target = {"http": {"url": horolog.receiver, "body": {"order": 17}}}
    due = datetime.now(timezone.utc).replace(microsecond=0) + timedelta(hours=1)
    task = client.submit({"app": "shop", "id": "order:17", "due_at": due, "target": target})
    assert (task.stage, task.due_at) == ("scheduled", due)
    with pytest.raises(Conflict):
        client.submit({"app": "shop", "id": task.id, "due_at": due, "target": {"http": {"url": horolog.receiver}}})
    assert client.change("shop", task.id, {"delay": timedelta(hours=2)}, if_match=task.etag).due_at > due
    with pytest.raises(Conflict):
        client.change("shop", task.id, {"delay": "1ms"}, if_match=task.etag)
    assert client.cancel("shop", task.id).stage == "cancelled"
    now = client.submit({"app": "shop", "target": target})
    done = client.wait("shop", now.id, timeout=60)
    assert (done.stage, done.attempt) == ("done", 1)
    with pytest.raises(NotFound):
        client.get("shop", "nobody")
    with pytest.raises(Invalid):
        client.submit({"app": "a b", "target": target})
    with pytest.raises(TimeoutError):
        client.wait("shop", client.submit({"app": "shop", "delay": "1d", "target": target}).id, timeout=0.1)


def test_bulk_submit_reports_the_one_rejected_task(horolog: Server) -> None:
    def tasks(app: str) -> Iterator[Submission]:
        for n in range(2500):
            target: Target = {"http": {"url": horolog.receiver}}
            yield {"app": app if n != 1700 else "", "id": str(n), "delay": "1d", "target": target}

    results = list(horolog.client.submit_many(tasks("bulk")))
    assert [result.id for result in results] == [str(n) for n in range(2500)]
    assert [(result.id, type(result.error)) for result in results if result.error] == [("1700", Invalid)]

    async def submit() -> int:
        client = AsyncClient(horolog.url)
        accepted = [result async for result in client.submit_many(tasks("async")) if not result.error]
        task = await client.submit({"app": "async", "target": {"http": {"url": horolog.receiver}}})
        assert (await client.wait("async", task.id, timeout=60)).stage == "done"
        return len(accepted)

    assert asyncio.run(submit()) == 2499


def test_async_bulk_submit_starts_without_being_read(horolog: Server) -> None:
    async def submit() -> None:
        client = AsyncClient(horolog.url)
        task: Submission = {"app": "eager", "id": "a", "target": {"queue": "eager"}}
        results = client.submit_many([task])
        while not (await client.request("GET", "/v1/tasks?app=eager")).body["tasks"]:
            await asyncio.sleep(0.01)
        assert [result.id for result in await results] == ["a"]
        assert (await anext(results)).id == "a"

    asyncio.run(asyncio.wait_for(submit(), 60))
    assert next(horolog.client.submit_many([{"app": "eager", "id": "b", "target": {"queue": "eager"}}])).id == "b"


def test_schedule_ids_are_normalized(horolog: Server) -> None:
    schedules = Schedules("ids")
    for id in ("nightly", "ids@x", "ids.5min"):
        schedules.every("@daily", id=id, queue="ids")(print)
    assert [method for _, method, _ in schedules.functions] == ["schedule.nightly", "schedule.ids_x", "ids._5min"]
    for expected in ("create", "none"):
        assert [change.change for change in schedules.apply(horolog.client, revision=1)] == [expected] * 3
    with pytest.raises(ValueError, match="same method name"):
        schedules.every("@daily", id="ids._5min", queue="ids")(print)


def test_signed_webhook_is_completed_externally(horolog: Server) -> None:
    key = horolog.client.request("POST", "/v1/apps/signed/keys", {}, repeatable=False).body
    app = Flask(__name__)
    calls: queue.Queue[Call] = queue.Queue()

    @app.post("/hook")
    @receiver(key["secret"])
    def hook(call: Call) -> object:
        calls.put(call)
        return LATER

    server = make_server("127.0.0.1", 0, app)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{server.server_port}/hook"
    task = horolog.client.submit({"app": "signed", "target": {"http": {"url": url, "body": {"n": 1}}}})
    call = calls.get(timeout=60)
    assert (call.app, call.id, call.attempt, call.json()) == ("signed", task.id, 1, {"n": 1})
    horolog.client.done(call.app, call.id, result="packed", fence=call.fence)
    assert horolog.client.wait("signed", task.id, timeout=60).stage == "done"
    server.shutdown()


def test_apply_creates_updates_and_removes_schedules(horolog: Server) -> None:
    target = {"http": {"url": horolog.receiver}}

    def declare(crons: dict[str, str], owner: str = "backend") -> Schedules:
        schedules = Schedules(owner)
        for id, cron in crons.items():
            schedules.every(cron, id=id, zone="Europe/Berlin", target=target)
        return schedules

    def changes(schedules: Schedules, dry_run: bool = False) -> dict[str, str]:
        return {change.id: change.change for change in schedules.apply(horolog.client, dry_run=dry_run)}

    first = declare({"nightly.report": "0 9 * * 1-5", "nightly.tidy": "@daily"})
    assert changes(first, dry_run=True) == {"nightly.report": "create", "nightly.tidy": "create"}
    assert changes(first) == {"nightly.report": "create", "nightly.tidy": "create"}
    assert changes(first) == {"nightly.report": "none", "nightly.tidy": "none"}
    second = declare({"nightly.report": "0 10 * * 1-5"})
    assert changes(second, dry_run=True) == {"nightly.report": "change", "nightly.tidy": "remove"}
    assert re.search(r"T10:00:00\+", second.apply(horolog.client)[0].next[0])
    assert changes(second) == {"nightly.report": "none"}
    with pytest.raises(Conflict, match="belongs to backend"):
        declare({"nightly.report": "@daily"}, "frontend").apply(horolog.client)
    assert changes(declare({}, "frontend")) == {}
    with pytest.raises(ValueError, match="declared twice"):
        second.every("@daily", id="nightly.report", target=target)


def test_worker_runs_queued_and_scheduled_tasks(horolog: Server) -> None:
    client = horolog.client
    seen: list[Any] = []
    ticks: list[Any] = []
    stopped = threading.Event()
    worker = Worker(client, slots=5)
    schedules = Schedules("worker")

    @schedules.every("@every 1s", id="ticks.each-second", queue="jobs")
    def tick(job: Job) -> None:
        ticks.append(job.schedule)

    worker.serve(schedules)

    @worker.on("mail")
    async def mail(job: Job) -> None:
        seen.append((job.id, job.attempt, job.payload, job.progress))
        if job.id == "m7" and job.attempt == 1:
            job.report({"row": 400})
            raise Retry("once more", timedelta(milliseconds=10))
        if job.id == "m8":
            raise Final("never")

    @worker.on_invoke("stock.take")
    def take(job: Job, article: str, count: int) -> str:
        return f"{count + 1} {article} for {job.payload['order']}"

    @worker.on("slow")
    def slow(job: Job) -> None:
        if job.stopped.wait(60):
            stopped.set()

    running = threading.Thread(target=worker.run)
    running.start()
    tasks: list[Submission] = [
        {"app": "work", "id": f"m{n}", "target": {"queue": "mail", "payload": {"n": n}}} for n in range(20)
    ]
    target: Target = {"queue": "jobs", "invoke": "stock.take('nails', 9007199254740993L)", "params": {"order": 17}}
    tasks.append({"app": "work", "id": "i", "target": target})
    client.submit({"app": "work", "id": "s", "target": {"queue": "slow"}})
    assert not any(result.error for result in client.submit_many(tasks))
    for task in tasks:
        expected = "dead" if task["id"] == "m8" else "done"
        assert client.wait("work", task["id"], timeout=60).stage == expected
    assert len(seen) == 21
    assert ("m7", 2, {"n": 7}, {"row": 400}) in seen
    attempts = client.request("GET", "/v1/tasks/work/i/attempts").body["attempts"]
    assert attempts[0]["answer"] == "9007199254740994 nails for 17"

    schedules.apply(client)
    wait_until(lambda: len(ticks) >= 2)
    assert ticks[0] == "ticks.each-second"
    Schedules("worker").apply(client)

    # Completing the task externally stops its handler.
    wait_until(lambda: client.get("work", "s").stage == "running")
    client.done("work", "s")
    assert stopped.wait(60)
    worker.stop()
    running.join(60)
    assert client.request("GET", "/v1/queues/slow").body["leased"] == 0


def wait_until(condition: Callable[[], bool]) -> None:
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.05)


def test_unencodable_task_fails_alone_and_the_input_list_can_be_reused(horolog: Server) -> None:
    async def submit() -> list[Any]:
        tasks: list[Submission] = [
            {"app": "unencodable", "target": {"queue": "unencodable", "payload": payload}}
            for payload in (1, float("nan"), "\ud83d", 4)
        ]
        tasks += [{"target": {"queue": "unencodable"}}, None]  # type: ignore[list-item, typeddict-item]
        results = AsyncClient(horolog.url).submit_many(tasks)
        tasks.clear()
        return [type(result.error) for result in await results]

    assert asyncio.run(submit()) == [type(None), Invalid, Invalid, type(None), Invalid, Invalid]
