from __future__ import annotations

import asyncio
import dataclasses
import json
import os
import signal
import threading
import time
from collections.abc import Callable
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest

from horolog import Client, Denied, Final, Job, Retry, Snooze, Worker

from .conftest import MockRequest, MockResponse, Serve, json_response, problem_response

#: Lease duration in seconds. The client subtracts one second as a safety margin.
LEASE = 6


class MockQueue:
    """A mock queue server that serves these tasks and records its requests."""

    def __init__(
        self, serve: Serve, tasks: list[dict[str, Any]], override: Callable[[MockRequest], Any] = lambda _: None
    ) -> None:
        self.tasks, self.override = tasks, override
        self.received: list[MockRequest] = []
        self.worker = Worker(Client(serve(self.respond)), slots=2, grace=3)

    def respond(self, request: MockRequest) -> MockResponse:
        self.received.append(request)
        body = request.body
        until = (datetime.now(timezone.utc) + timedelta(seconds=LEASE)).isoformat()
        states = [{"lease": item["lease"], "until": until} for item in body.get("settle") or body.get("leases") or []]
        reply = self.override(request)
        if reply == "broken":
            return None
        if request.path != "/v1/leases":
            return json_response(reply or {"leases": states})
        taken, self.tasks = self.tasks[: body["max"]], self.tasks[body["max"] :]
        if not taken:
            time.sleep(min(body["wait"] / 1000, 0.05))
        common = {"app": "shop", "id": "a", "queue": "mail", "key": None, "attempt": 1, "fence": "1", "until": until}
        common |= {"due_at": until, "payload": None, "progress": None}
        return json_response({"settled": states, "tasks": [{**common, **task} for task in taken]})

    def settled(self) -> list[dict[str, Any]]:
        items = [request.body for request in self.received if not request.path.endswith("extend")]
        return [item for body in items for item in body.get("settle") or body.get("leases") or []]

    def run_until(self, condition: Callable[[], object]) -> None:
        def watch() -> None:
            while not condition():
                time.sleep(0.005)
            self.worker.stop()

        threading.Thread(target=watch, daemon=True).start()
        self.worker.run()


def test_settles_each_task_once_with_handler_outcome(serve: Serve) -> None:
    invoke = {
        "name": "stock.take",
        "arguments": [{"type": "text", "value": "nails"}, {"type": "long", "value": "3"}],
    }
    names = ["done", "large", "bad", "object", "failed", "final", "retry"]
    tasks: list[dict[str, Any]] = [{"lease": name, "payload": name} for name in names]
    tasks += [{"lease": "invoke", "invoke": invoke}, {"lease": "nobody", "invoke": {**invoke, "name": "other.take"}}]
    queue = MockQueue(serve, tasks)

    @queue.worker.on_invoke("stock.take")
    def take(_: Job, article: str, count: int) -> str:
        return f"{count} {article}"

    @queue.worker.on("mail")
    async def mail(job: Job) -> Any:
        match job.payload:
            case "large":
                return "x" * 5000
            case "bad":
                return "\ud800"
            case "object":
                return object
            case "failed":
                with pytest.raises(ValueError, match="at most 4096"):
                    job.report("x" * 5000)
                job.report(17)
                raise ValueError("no")
            case "final":
                raise Final("never")
            case "retry":
                raise Retry("later", timedelta(seconds=1.5))
            case _:
                return {"n": 1}

    queue.run_until(lambda: len(queue.settled()) == 9)
    assert sorted(queue.settled(), key=lambda item: item["lease"]) == [
        {"lease": "bad", "result": "?"},
        {"lease": "done", "result": '{"n":1}'},
        {"lease": "failed", "ok": False, "error": "no", "progress": 17},
        {"lease": "final", "ok": False, "error": "never", "final": True},
        {"lease": "invoke", "result": "3 nails"},
        {"lease": "large", "result": "x" * 1024},
        {"lease": "nobody", "ok": False, "error": "this worker has no method other.take"},
        {"lease": "object", "result": "<class 'object'>"},
        {"lease": "retry", "ok": False, "error": "later", "retry_after": 1500},
    ]
    # A poll that was in flight when the worker stopped may arrive after the DELETE.
    last = [request for request in queue.received if request.path != "/v1/leases" or request.body["settle"]][-1]
    assert (last.method, last.path) == ("DELETE", f"/v1/workers/{queue.worker.id}")


@pytest.mark.parametrize(("kind", "revoked"), [("coroutine", True), ("function", False)])
def test_extends_lease_with_progress_until_lost(serve: Serve, kind: str, revoked: bool) -> None:
    def override(request: MockRequest) -> Any:
        if request.path.endswith("extend") and len(extensions()) == 3:
            return {"leases": [{"lease": "a", "lost": "it was cancelled", "revoked": revoked}]}
        return None

    queue = MockQueue(serve, [{"lease": "a"}], override)
    stopped = threading.Event()

    def extensions() -> list[Any]:
        return [request.body["leases"] for request in queue.received if request.path.endswith("extend")]

    if kind == "coroutine":

        @queue.worker.on("mail")
        async def coroutine(job: Job) -> None:
            job.report({"row": 400})
            try:
                await asyncio.sleep(60)
            except asyncio.CancelledError:
                stopped.set()
                raise
    else:

        @queue.worker.on("mail")
        def function(job: Job) -> None:
            job.report({"row": 400})
            if job.stopped.wait(60):
                stopped.set()

    start = time.monotonic()
    queue.run_until(stopped.is_set)
    assert time.monotonic() - start < 2 * LEASE
    assert extensions() == [[{"lease": "a", "progress": {"row": 400}}], [{"lease": "a"}], [{"lease": "a"}]]
    assert queue.settled() == ([{"lease": "a", "release": True}] if revoked else [])


def test_reuses_request_id_after_lost_response(serve: Serve) -> None:
    def requests() -> list[str]:
        return [request.body["request"] for request in queue.received if request.path == "/v1/leases"]

    queue = MockQueue(
        serve, [], lambda request: "broken" if request.path == "/v1/leases" and len(requests()) == 1 else None
    )
    queue.worker.on("mail")(print)
    queue.run_until(lambda: len(requests()) >= 3)
    first, second, third, *_ = requests()
    assert first == second != third


def test_shutdown_releases_tasks_that_exceed_grace_period(serve: Serve) -> None:
    queue = MockQueue(serve, [{"lease": "quick", "payload": 0.1}, {"lease": "slow", "payload": 60}])
    started = []

    @queue.worker.on("mail")
    def mail(job: Job) -> None:
        started.append(job)
        if len(started) == 2:
            os.kill(os.getpid(), signal.SIGTERM)
        job.stopped.wait(job.payload)

    queue.worker.run()
    assert queue.settled() == [{"lease": "quick"}, {"lease": "slow", "release": True}]
    assert "DELETE" in [request.method for request in queue.received]


@pytest.mark.parametrize("rejection", ["request", "item"])
def test_rejected_outcome_fails_alone(serve: Serve, rejection: str) -> None:
    accepted: dict[str, Any] = {}

    def respond(request: MockRequest) -> MockResponse:
        field = "settle" if request.path == "/v1/leases" else "leases"
        items = request.body.get(field, [])
        bad = [item for item in items if "snooze" in item or item.get("result") == "bad"]
        if bad and rejection == "request":
            return problem_response(400, "invalid")
        accepted.update({item["lease"]: item for item in items if item not in bad})
        response = queue.respond(request)
        assert response
        replies = [{"lease": item["lease"], "error": "it is invalid" if item in bad else None} for item in items]
        return json_response({**json.loads(response[1]), "settled": replies, "leases": replies})

    queue = MockQueue(serve, [{"lease": name, "payload": name} for name in ("good", "bad", "snooze")])
    queue.worker = Worker(Client(serve(respond)))

    @queue.worker.on("mail")
    async def mail(job: Job) -> Any:
        if job.payload == "snooze":
            raise Snooze(timedelta(seconds=2))
        return job.payload

    queue.run_until(lambda: len(accepted) == 3)
    assert accepted == {
        "good": {"lease": "good", "result": "good"},
        "bad": {"lease": "bad", "ok": False, "error": "the server rejected the outcome: it is invalid"},
        "snooze": {"lease": "snooze", "ok": False, "error": "snoozed", "retry_after": 2000},
    }


def test_results_are_split_until_a_gateway_accepts_them(serve: Serve) -> None:
    def respond(request: MockRequest) -> MockResponse:
        if len(request.body.get("settle") or request.body.get("leases") or ()) > 2:
            return 413, "<html>too large</html>", "text/html"
        return queue.respond(request)

    queue = MockQueue(serve, [{"lease": str(n)} for n in range(9)])
    queue.worker = Worker(Client(serve(respond)))

    @queue.worker.on("mail")
    async def mail(job: Job) -> None:
        pass

    queue.run_until(lambda: len(queue.settled()) == 9)
    assert sorted(queue.settled(), key=str) == [{"lease": str(n)} for n in range(9)]


def test_result_without_a_reply_is_sent_again(serve: Serve) -> None:
    def respond(request: MockRequest) -> MockResponse:
        body = request.body
        first = (body.get("settle") or body.get("leases") or [])[:1]
        text = json.dumps({**body, "settle": first, "leases": first})
        return queue.respond(dataclasses.replace(request, text=text))

    queue = MockQueue(serve, [{"lease": name} for name in "abc"])
    queue.worker = Worker(Client(serve(respond)))

    @queue.worker.on("mail")
    async def mail(job: Job) -> None:
        pass

    queue.run_until(lambda: len(queue.settled()) == 3)
    assert sorted(item["lease"] for item in queue.settled()) == ["a", "b", "c"]


def test_run_raises_if_rejected_or_without_queue(serve: Serve) -> None:
    worker = Worker(Client(serve(lambda _: problem_response(401, "unauthorized"))))
    with pytest.raises(ValueError, match="has no queue"):
        worker.run()
    worker.on("mail")(print)
    with pytest.raises(Denied):
        worker.run()
