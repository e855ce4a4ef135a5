from __future__ import annotations

import asyncio
import json
import re
import threading
import time
from datetime import datetime, timedelta, timezone

import pytest

from horolog import (
    AsyncClient,
    Client,
    Conflict,
    Invalid,
    NotFound,
    Schedules,
    Submission,
    TooFast,
    Unavailable,
    Unknown,
)

from .conftest import MockRequest, MockResponse, Serve, json_response, problem_response

TASK: Submission = {"app": "shop", "target": {"http": {"url": "http://127.0.0.1:1/"}}}
TASK_RESPONSE = {"app": "shop", "id": "a", "stage": "done", "due_at": "2030-01-01T00:00:00.000Z", "index": 2**60}


def test_retries_submit_with_same_id(serve: Serve) -> None:
    ids: list[str] = []
    responses = [
        None,
        problem_response(504, "outcome-unknown"),
        problem_response(503, "no-leader"),
        json_response(TASK_RESPONSE, 201),
    ]

    def respond(request: MockRequest) -> MockResponse:
        ids.append(request.body["id"])
        return responses[len(ids) - 1]

    task = Client(serve(respond)).submit(TASK)
    assert (task.due_at, task.index) == (datetime(2030, 1, 1, tzinfo=timezone.utc), 2**60)
    assert len(ids) == 4 and len(set(ids)) == 1
    assert re.fullmatch(r"[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}", ids[0])


def test_retries_upsert_with_same_idempotency_key(serve: Serve) -> None:
    keys: list[str | None] = []

    def respond(request: MockRequest) -> MockResponse:
        keys.append(request.idempotency_key)
        return None if len(keys) == 1 else json_response(TASK_RESPONSE)

    client = Client(serve(respond))
    for _ in range(2):
        client.submit({**TASK, "id": "a", "replace": "always", "max_delay": "1m"})
    assert keys[0] and keys[0] == keys[1] != keys[2]


def test_fails_over_immediately_and_avoids_failed_node(serve: Serve) -> None:
    requests = []

    def starting(request: MockRequest) -> MockResponse:
        requests.append(request)
        return problem_response(503, "starting", retry_after=60)

    client = Client([serve(starting), serve(lambda _: json_response(TASK_RESPONSE))], timeout=30)
    for _ in range(3):
        client.get("shop", "a")
    assert len(requests) == 1


def test_honours_retry_after(serve: Serve) -> None:
    times: list[float] = []

    def respond(_: MockRequest) -> MockResponse:
        times.append(time.monotonic())
        return problem_response(429, "too-fast", retry_after=1) if len(times) == 1 else json_response(TASK_RESPONSE)

    url = serve(respond)
    Client([url, url]).submit(TASK)
    assert times[1] - times[0] >= 1


def test_timeout_stops_retries_and_error_reflects_outcome(serve: Serve) -> None:
    def error_of(url: str, timeout: float = 1) -> Exception:
        start = time.monotonic()
        with pytest.raises(Exception) as raised:
            Client(url, timeout=timeout).submit(TASK)
        assert time.monotonic() - start < 5
        return raised.value

    assert isinstance(error_of("http://127.0.0.1:1"), Unavailable)
    assert isinstance(error_of(serve(lambda _: time.sleep(60))), Unknown)
    busy = error_of(serve(lambda _: problem_response(429, "too-fast", retry_after=30)), timeout=20)
    assert isinstance(busy, TooFast) and (busy.type, busy.retry_after) == ("too-fast", 30)
    # The last try was rejected, but the first one may have arrived.
    responses = [None, problem_response(503, "no-leader", retry_after=30)]
    assert isinstance(error_of(serve(lambda _: responses.pop(0)), timeout=20), Unknown)


def test_does_not_retry_permanent_errors(serve: Serve) -> None:
    responses = [
        (409, "content-differs", Conflict),
        (422, "invalid", Invalid),
        (404, "unknown-task", NotFound),
        (503, "feature-level", Unavailable),
    ]
    requests: list[MockRequest] = []

    def respond(request: MockRequest) -> MockResponse:
        requests.append(request)
        status, kind, _ = responses[len(requests) - 1]
        return problem_response(status, kind)

    client = Client(serve(respond))
    for _, _, kind in responses:
        with pytest.raises(kind):
            client.submit(TASK)
    # A conditional update with an unknown outcome must not be retried.
    responses.append((504, "outcome-unknown", Unknown))
    with pytest.raises(Unknown):
        client.change("shop", "a", {"delay": "1s"}, if_match='"1-1"')
    assert len(requests) == 5
    with pytest.raises(ValueError, match="is not a URL"):
        Client("127.0.0.1:7400")


def test_recovers_from_closed_idle_connection(serve: Serve) -> None:
    connections = set()

    def respond(request: MockRequest) -> MockResponse:
        connections.add(request.connection)
        return json_response(TASK_RESPONSE)

    client = Client(serve(respond))
    for _ in range(3):
        client.get("shop", "a")
    assert len(connections) == 1
    connections.pop().shutdown(2)
    assert client.get("shop", "a").stage == "done"


def test_resends_only_retryable_tasks_of_batch(serve: Serve) -> None:
    batches: list[list[str]] = []

    def respond(request: MockRequest) -> MockResponse:
        ids = [json.loads(line)["id"] for line in request.text.split("\n")]
        batches.append(ids)
        statuses = {"b": 422, "c": 429 if len(batches) == 1 else 201}
        lines = [
            {"status": 201, "id": id, "index": 1}
            if (status := statuses.get(id, 201)) == 201
            else {"type": "/problems/x", "title": "x", "status": status, "detail": "x"}
            for id in ids
        ]
        if len(batches) == 1:
            # The connection closes before the last result.
            lines.pop()
        return 200, "".join(json.dumps(line) + "\n" for line in lines), "application/x-ndjson"

    tasks: list[Submission] = [{**TASK, "id": id} for id in "abcd"]
    results = {result.id: type(result.error) for result in Client(serve(respond)).submit_many(tasks)}
    assert results == {"a": type(None), "b": Invalid, "c": type(None), "d": type(None)}
    assert batches == [["a", "b", "c", "d"], ["c", "d"]]


def test_serializes_timestamps_and_durations(serve: Serve) -> None:
    texts = []

    def respond(request: MockRequest) -> MockResponse:
        texts.append(request.text)
        return json_response(TASK_RESPONSE)

    client = Client(serve(respond))
    due = datetime(2030, 1, 1, tzinfo=timezone(timedelta(hours=1)))
    client.submit({**TASK, "id": "a", "due_at": due, "accept_timeout": timedelta(seconds=1.5)})
    assert '"due_at":"2030-01-01T00:00:00+01:00","accept_timeout":1500' in texts[0]
    with pytest.raises(TypeError, match=r"^\w+ cannot be written as JSON$"):
        client.submit({**TASK, "labels": {"a": object()}})  # type: ignore[dict-item]


@pytest.mark.parametrize("method", ["submit", "cancel"])
def test_cancelled_call_is_not_retried(serve: Serve, method: str) -> None:
    requests, cancelled = [], threading.Event()

    def respond(request: MockRequest) -> MockResponse:
        requests.append(request.path)
        cancelled.wait()
        return problem_response(503, "no-leader")

    async def cancel(client: AsyncClient) -> None:
        call = asyncio.create_task(client.submit(TASK) if method == "submit" else client.cancel("shop", "a"))
        while not requests:
            await asyncio.sleep(0.005)
        call.cancel()
        await asyncio.wait([call])
        cancelled.set()
        # This call is retried for longer than the first backoff of the cancelled one.
        with pytest.raises((Unavailable, Unknown)):
            await client.get("shop", "other", timeout=1)

    asyncio.run(cancel(AsyncClient(serve(respond))))
    assert requests.count(requests[0]) == 1


def test_wait_with_a_timeout_outlasts_an_outage(serve: Serve) -> None:
    responses = [json_response(TASK_RESPONSE), *[problem_response(503, "no-leader", retry_after=60)] * 4]
    client = Client(serve(lambda _: responses.pop() if len(responses) > 1 else responses[0]))
    with pytest.raises(Unavailable):
        client.wait("shop", "a")
    with pytest.raises(TimeoutError, match="cannot be read"):
        client.wait("shop", "a", timeout=0)
    assert client.wait("shop", "a", timeout=600).stage == "done"
    assert client.wait("shop", "a", timeout=0).stage == "done"


def test_done_with_an_error_is_a_failure(serve: Serve) -> None:
    bodies = []

    def respond(request: MockRequest) -> MockResponse:
        bodies.append(request.body)
        return json_response(TASK_RESPONSE)

    client = Client(serve(respond))
    client.done("shop", "a", error="export failed")
    client.done("shop", "a")
    assert [body["ok"] for body in bodies] == [False, True]


def test_apply_rejects_an_async_client() -> None:
    with pytest.raises(TypeError, match="needs a `Client`"):
        Schedules("shop").apply(AsyncClient("http://127.0.0.1:1"))  # type: ignore[arg-type]
