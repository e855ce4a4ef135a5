"""The conformance driver of the Python client; see ../../README.md for the protocol."""

from __future__ import annotations

import json
import logging
import os
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import asdict, dataclass
from datetime import timedelta
from functools import partial
from types import SimpleNamespace
from typing import Any

from horolog import (
    Client,
    Conflict,
    Denied,
    Endpoint,
    Final,
    HorologError,
    Invalid,
    Job,
    NotFound,
    Outbox,
    Retry,
    Rule,
    Schedules,
    Snooze,
    Submission,
    Task,
    TaskDefinition,
    TooFast,
    Unavailable,
    Unknown,
    Worker,
)

Command = dict[str, Any]
ERRORS = {
    Invalid: "invalid",
    Denied: "denied",
    NotFound: "not_found",
    Conflict: "conflict",
    TooFast: "too_fast",
    Unavailable: "unavailable",
    Unknown: "unknown",
}

traceparent: ContextVar[str | None] = ContextVar("traceparent", default=None)
client = Client(traceparent=traceparent.get)


@dataclass
class Mail:
    to: str
    count: int


def emit(event: str, **fields: Any) -> None:
    # One unbuffered write keeps the lines of different threads apart.
    os.write(1, json.dumps({"event": event, **fields}).encode() + b"\n")


def mail(command: Command, name: str | None) -> TaskDefinition[Mail]:
    return TaskDefinition(Mail, app=command["app"], queue=command["queue"], name=name, retry={"attempts": 3})


def schedules_of(command: Command) -> Schedules:
    schedules = Schedules(command["owner"])
    options = {field: command[field] for field in ("paused", "catch_up_from", "end") if field in command}
    for id, cron in command["schedules"].items():
        register = schedules.every(cron, id=id, queue=command["queue"], **options)
        register(lambda job: emit("scheduled", schedule=job.schedule))
    return schedules


@contextmanager
def announced(job: Job[Any]) -> Iterator[None]:
    emit("start", id=job.id, attempt=job.attempt, progress=job.progress, traceparent=job.traceparent)
    try:
        yield
    finally:
        emit("end", id=job.id)


def handle_typed(name: str | None, job: Job[Mail]) -> Any:
    with announced(job):
        return {"name": name, **asdict(job.payload)}


def handle_steps(job: Job) -> Any:
    steps = job.payload["steps"]
    step = steps[min(job.attempt, len(steps)) - 1]

    def run() -> Any:
        with announced(job):
            return run_step(step, job)

    async def run_in_event_loop() -> Any:
        return run()

    return run_in_event_loop() if step["do"] == "hog" else run()


def run_step(step: Command, job: Job) -> Any:
    match step["do"]:
        case "return":
            return step.get("value")
        case "fail":
            raise RuntimeError(step["message"])
        case "final":
            raise Final(step["message"])
        case "retry":
            raise Retry("retry", timedelta.max if step.get("ms") is None else timedelta(milliseconds=step["ms"]))
        case "snooze":
            if "progress" in step:
                job.report(step["progress"])
            raise Snooze(timedelta(milliseconds=step["ms"]))
        case "crash":
            sys.exit("boom")
        case "unsendable":
            cycle: list[Any] = []
            cycle.append(cycle)
            return {"huge": "x" * 3_000_000, "nan": float("nan"), "cycle": cycle, "malformed": "a\ud800b"}[step["kind"]]
        case "block":
            while not os.path.exists(step["file"]):
                time.sleep(0.02)
        case "hog":
            time.sleep(step["ms"] / 1000)
        case "await_stop":
            job.stopped.wait()
            emit("stopped", id=job.id)
            time.sleep(step.get("ms", 0) / 1000)
            job.report("cleaned")
        case "submit":
            client.submit({"app": job.app, "id": step["id"], "target": {"queue": step["queue"]}})
    return None


async def layer(name: str, _: Job, call_next: Callable[[], Awaitable[Any]]) -> Any:
    emit("before", name=name)
    try:
        return await call_next()
    finally:
        emit("after", name=name)


def watch_health(worker: Worker, previous: bool) -> None:
    while True:
        if (ok := worker.health().ok) != previous:
            emit("health", ok=ok)
        previous = ok
        time.sleep(0.01)


def work(command: Command) -> None:
    slots, grace = command["slots"], command["grace_ms"] / 1000
    worker = Worker(client, slots=slots, grace=grace, on_failure=lambda error: emit("failed", message=str(error)))
    for name in ("outer", "inner") if command.get("middleware") else ():
        worker.use(partial(layer, name))
    for name in command.get("typed") or ():
        worker.handle(mail(command, name))(partial(handle_typed, name))
    if not command.get("typed"):
        worker.on(command["queue"])(handle_steps)
    if declare := command.get("declare"):
        worker.declare(schedules_of(declare), revision=declare.get("revision"))
    ok = worker.health().ok
    emit("health", ok=ok)
    threading.Thread(target=watch_health, args=(worker, ok), daemon=True).start()
    worker.run()


def enqueue(command: Command) -> None:
    task, payload, id = mail(command, command.get("name")), Mail(command["to"], command["count"]), command["id"]
    delay, max_delay = milliseconds(command, "debounce_ms"), milliseconds(command, "max_delay_ms")
    traceparent.set(command.get("traceparent"))
    try:
        if delay and max_delay:
            task.debounce(client, payload, id=id, delay=delay, max_delay=max_delay)
        elif delay:
            task.debounce(client, payload, id=id, delay=delay)
        elif command.get("upsert"):
            task.upsert(client, payload, id=id)
        else:
            task.enqueue(client, payload, id=id)
    finally:
        traceparent.set(None)


def milliseconds(command: Command, field: str) -> str | None:
    return None if command.get(field) is None else f"{command[field]}ms"


def timeout_of(command: Command) -> float | None:
    return command["timeout_ms"] / 1000 if command.get("timeout_ms") else None


def result_of(call: Callable[[], object]) -> Any:
    try:
        result = call()
    except HorologError as error:
        return {"error": next(name for kind, name in ERRORS.items() if isinstance(error, kind)), "type": error.type}
    match result:
        case Task():
            return {"id": result.id, "stage": result.stage, "etag": result.etag}
        case Endpoint(settings=settings):
            return {"url": settings["url"], "concurrency": settings.get("concurrency"), "paused": bool(result.paused)}
        case Rule():
            return {"url": result.settings["url"], "failures": result.settings.get("failures")}
    return result


def submit_each(command: Command) -> list[Any]:
    start = threading.Barrier(len(command["tasks"]))

    def submit(given: Command) -> Any:
        task: Submission = {
            "app": command["app"],
            "id": given["id"],
            "target": {"queue": given["queue"], "payload": given["payload"]},
        }
        if delay := milliseconds(given, "delay_ms"):
            task["delay"] = delay
        if given.get("replace"):
            task["replace"] = given["replace"]
        traceparent.set(given.get("traceparent"))
        start.wait()
        return result_of(lambda: client.submit(task, timeout=timeout_of(command)))

    with ThreadPoolExecutor(start.parties) as threads:
        return list(threads.map(submit, command["tasks"]))


def manage(command: Command) -> object:
    kind, action, app, name = command["command"], command["action"], command["app"], command["name"]
    if action == "list":
        return [each.name for each in getattr(client, f"list_{kind}s")(app)]
    method = getattr(client, f"{action}_{kind}")
    if action == "put":
        return method(
            app, name, {field: command[field] for field in ("url", "concurrency", "failures") if field in command}
        )
    result = method(app, name)
    return result if action == "get" else None


def execute(command: Command) -> None:
    match command["command"]:
        case "submit_many":
            client.submit_many(
                {"app": command["app"], "id": id, "target": {"queue": command["queue"]}} for id in command["ids"]
            )
            emit("ok")
        case "enqueue":
            enqueue(command)
            emit("ok")
        case "outbox":
            recorded: Command = {}
            cursor = SimpleNamespace(execute=lambda sql, values: recorded.update(statement=sql, parameters=values))
            row = mail(command, None).submission(
                Mail(command["to"], command["count"]), delay=f"{command['delay_ms']}ms"
            )
            emit("sql", id=Outbox("sqlite").enqueue(cursor, row), **recorded)
        case "submit_each":
            emit("submitted", results=submit_each(command))
        case "get":
            emit(
                "found",
                result=result_of(lambda: client.get(command["app"], command["id"], timeout=timeout_of(command))),
            )
        case "endpoint" | "rule":
            emit("managed", result=result_of(lambda: manage(command)))
        case "wait":
            task = client.wait(command["app"], command["id"])
            emit("task", stage=task.stage, result=task.result)
        case "apply":
            revision, dry_run = command.get("revision"), bool(command.get("dry_run"))
            changes = schedules_of(command).apply(client, revision=revision, dry_run=dry_run)
            emit("applied", changes={change.id: change.change for change in changes})
        case "worker":
            work(command)


def main() -> None:
    logging.basicConfig(level=logging.INFO)
    emit("ready")
    for line in sys.stdin:
        command, status = json.loads(line), 0
        try:
            execute(command)
        except Exception as error:
            emit("error", message=str(error))
            status = 1
        if command["command"] == "worker":
            sys.exit(status)


if __name__ == "__main__":
    main()
