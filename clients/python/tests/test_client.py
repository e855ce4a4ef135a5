from __future__ import annotations

import json
import re
import time
from datetime import datetime, timedelta, timezone

import pytest

from horolog import Client, Conflict, Invalid, NotFound, Submission, TooFast, Unavailable, Unknown

from .conftest import Asked, Serve, Told, refused, well

TASK: Submission = {"app": "shop", "target": {"http": {"url": "http://127.0.0.1:1/"}}}
SHOWN = {"app": "shop", "id": "a", "stage": "done", "due_at": "2030-01-01T00:00:00.000Z", "index": 2**60}


def test_a_submit_is_repeated_with_the_same_id_until_it_is_answered(serve: Serve) -> None:
    ids: list[str] = []
    answers = [None, refused(504, "outcome-unknown"), refused(503, "no-leader"), well(SHOWN, 201)]

    def answer(asked: Asked) -> Told:
        ids.append(asked.body["id"])
        return answers[len(ids) - 1]

    task = Client(serve(answer)).submit(TASK)
    assert (task.due_at, task.index) == (datetime(2030, 1, 1, tzinfo=timezone.utc), 2**60)
    assert len(ids) == 4 and len(set(ids)) == 1
    assert re.fullmatch(r"[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}", ids[0])


def test_the_next_node_is_asked_at_once_and_the_one_that_failed_is_left_alone(serve: Serve) -> None:
    asked = []

    def starting(request: Asked) -> Told:
        asked.append(request)
        return refused(503, "starting", retry_after=60)

    client = Client([serve(starting), serve(lambda _: well(SHOWN))], timeout=30)
    for _ in range(3):
        client.get("shop", "a")
    assert len(asked) == 1


def test_a_node_asks_for_a_pause_and_gets_it(serve: Serve) -> None:
    times: list[float] = []

    def answer(_: Asked) -> Told:
        times.append(time.monotonic())
        return refused(429, "too-fast", retry_after=1) if len(times) == 1 else well(SHOWN)

    url = serve(answer)
    Client([url, url]).submit(TASK)
    assert times[1] - times[0] >= 1


def test_a_deadline_ends_all_tries_and_the_error_says_what_is_known(serve: Serve) -> None:
    def error_of(url: str, timeout: float = 1) -> Exception:
        began = time.monotonic()
        with pytest.raises(Exception) as raised:
            Client(url, timeout=timeout).submit(TASK)
        assert time.monotonic() - began < 5
        return raised.value

    assert isinstance(error_of("http://127.0.0.1:1"), Unavailable)
    assert isinstance(error_of(serve(lambda _: time.sleep(60))), Unknown)
    busy = error_of(serve(lambda _: refused(429, "too-fast", retry_after=30)), timeout=20)
    assert isinstance(busy, TooFast) and (busy.type, busy.retry_after) == ("too-fast", 30)
    # The last try was refused, but the first one may have arrived.
    answers = [None, refused(503, "no-leader", retry_after=30)]
    assert isinstance(error_of(serve(lambda _: answers.pop(0)), timeout=20), Unknown)


def test_what_no_retry_mends_is_told_at_once(serve: Serve) -> None:
    answers = [
        (409, "content-differs", Conflict),
        (422, "invalid", Invalid),
        (404, "unknown-task", NotFound),
        (503, "feature-level", Unavailable),
    ]
    asked: list[Asked] = []

    def answer(request: Asked) -> Told:
        asked.append(request)
        status, kind, _ = answers[len(asked) - 1]
        return refused(status, kind)

    client = Client(serve(answer))
    for _, _, kind in answers:
        with pytest.raises(kind):
            client.submit(TASK)
    # With a condition, a change that may have happened cannot be sent again.
    answers.append((504, "outcome-unknown", Unknown))
    with pytest.raises(Unknown):
        client.change("shop", "a", {"delay": "1s"}, if_match='"1-1"')
    assert len(asked) == 5
    with pytest.raises(ValueError, match="is not a URL"):
        Client("127.0.0.1:7400")


def test_a_connection_that_was_closed_meanwhile_costs_no_call(serve: Serve) -> None:
    connections = set()

    def answer(asked: Asked) -> Told:
        connections.add(asked.connection)
        return well(SHOWN)

    client = Client(serve(answer))
    for _ in range(3):
        client.get("shop", "a")
    assert len(connections) == 1
    connections.pop().shutdown(2)
    assert client.get("shop", "a").stage == "done"


def test_of_a_batch_only_the_refused_tasks_are_sent_again(serve: Serve) -> None:
    batches: list[list[str]] = []

    def answer(asked: Asked) -> Told:
        ids = [json.loads(line)["id"] for line in asked.text.split("\n")]
        batches.append(ids)
        statuses = {"b": 422, "c": 429 if len(batches) == 1 else 201}
        lines = [
            {"status": 201, "id": id, "index": 1}
            if (status := statuses.get(id, 201)) == 201
            else {"type": "/problems/x", "title": "x", "status": status, "detail": "x"}
            for id in ids
        ]
        if len(batches) == 1:
            # The connection ends before the last answer.
            lines.pop()
        return 200, "".join(json.dumps(line) + "\n" for line in lines), "application/x-ndjson"

    tasks: list[Submission] = [{**TASK, "id": id} for id in "abcd"]
    results = {result.id: type(result.error) for result in Client(serve(answer)).submit_many(tasks)}
    assert results == {"a": type(None), "b": Invalid, "c": type(None), "d": type(None)}
    assert batches == [["a", "b", "c", "d"], ["c", "d"]]


def test_instants_and_durations_are_written_as_the_api_reads_them(serve: Serve) -> None:
    texts = []

    def answer(asked: Asked) -> Told:
        texts.append(asked.text)
        return well(SHOWN)

    client = Client(serve(answer))
    due = datetime(2030, 1, 1, tzinfo=timezone(timedelta(hours=1)))
    client.submit({**TASK, "id": "a", "due_at": due, "accept_timeout": timedelta(seconds=1.5)})
    assert '"due_at":"2030-01-01T00:00:00+01:00","accept_timeout":1500' in texts[0]
    with pytest.raises(TypeError, match="cannot be written as JSON"):
        client.submit({**TASK, "labels": {"a": object()}})  # type: ignore[dict-item]
