from __future__ import annotations

import copy
import multiprocessing
import pickle
import socket
import threading
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import suppress
from datetime import timedelta

import pytest

import horolog
from horolog import Client, Denied, Final, HorologError, Invalid, Retry, Snooze, TooFast, Unavailable, Unknown
from horolog._answer import EXCERPT_BYTES_MAX

from .conftest import MockRequest, MockResponse, Serve, Server, json_response, problem_response
from .test_client import TASK, TASK_RESPONSE

MINUTE = timedelta(minutes=1)


class Busy(Retry):
    def __init__(self) -> None:
        super().__init__("busy", after=MINUTE)


def throw(error: Exception) -> None:
    raise error


def test_exceptions_survive_copying_and_a_process_pool() -> None:
    kinds = [kind for kind in vars(horolog).values() if isinstance(kind, type) and issubclass(kind, HorologError)]
    problem = {"type": "/problems/too-fast", "retry_after": 3}
    errors = [Final("never"), Retry("busy", MINUTE), Snooze(after=MINUTE), Busy(), *(k("no", problem) for k in kinds)]
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        for error in errors:
            raised = pool.submit(throw, error).exception(60)
            for other in (raised, copy.copy(error), copy.deepcopy(error), pickle.loads(pickle.dumps(error, 0))):
                assert (type(other), str(other), vars(other)) == (type(error), str(error), vars(error))


@pytest.mark.parametrize(
    ("statuses", "kind"),
    [
        ((302, 404, 405, 421), Unavailable),
        ((200, 408, 409, 410, 412, 422, 500, 503, 522), Unknown),
        ((429,), TooFast),
        ((401, 403), Denied),
        ((400, 413), Invalid),
    ],
)
def test_foreign_response_is_classified(serve: Serve, statuses: tuple[int], kind: type[HorologError]) -> None:
    for status in statuses:
        url = serve(lambda _, status=status: (status, "<html>\n\x1bSign in" + "." * 5000, "text/html"))  # type: ignore[misc]
        with pytest.raises(kind) as raised:
            Client(url).request("POST", "/v1/tasks", TASK, single_round=True)
        start = f"{url}/v1/tasks returned {status}, and the response is not from horolog: "
        assert str(raised.value).startswith(f"{start}<html> Sign in...") and raised.value.foreign
        assert len(str(raised.value)) <= len(start) + EXCERPT_BYTES_MAX


def test_transient_responses_are_retried(serve: Serve) -> None:
    responses = [
        json_response(TASK_RESPONSE),
        problem_response(408, "request-timeout"),
        (404, "{", "application/problem+json"),
        (200, '{"id":', "application/json"),
        json_response(["id", "stage"]),
    ]
    assert Client([serve(lambda _: responses.pop())] * 5).submit(TASK).id == "a"
    assert not responses


def test_foreign_success_stores_no_batch(serve: Serve) -> None:
    responses = [(200, '{"status":201,"id":"a"}', "application/x-ndjson"), json_response({"status": "ok"})]
    responses.append((200, '{"status":"ok"}', "application/x-ndjson"))
    assert [result.error for result in Client(serve(lambda _: responses.pop())).submit_many([TASK])] == [None]
    assert not responses


def test_request_reaches_the_other_routes(horolog: Server) -> None:
    for path in ("/livez", "/metrics", "/v1/schedules/forecast", "/v1/queues"):
        assert horolog.client.request("GET", path, single_round=True).status == 200


def test_wait_outlasts_a_gateway_that_denies_it(serve: Serve) -> None:
    responses = [json_response(TASK_RESPONSE), (401, "", "text/html"), (400, "", "text/html")]
    assert Client(serve(lambda _: responses.pop())).wait("shop", "a").stage == "done"


def test_closed_idle_connection_is_not_a_failed_try(serve: Serve) -> None:
    connections = []

    def respond(request: MockRequest) -> MockResponse:
        connections.append(request.connection)
        return json_response(TASK_RESPONSE)

    client = Client(serve(respond))
    client.get("shop", "a")
    connections[0].shutdown(socket.SHUT_RDWR)
    assert client.request("GET", "/v1/tasks/shop/a", single_round=True).status == 200


def test_endless_response_ends_at_the_deadline(serve: Serve) -> None:
    finished = threading.Event()

    def trickle(request: MockRequest) -> None:
        request.connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
        with suppress(OSError):
            for _ in range(6000):
                request.connection.sendall(b".")
                time.sleep(0.01)
            finished.set()

    with pytest.raises(Unknown, match="timed out"):
        Client(serve(trickle)).get("shop", "a", timeout=0.3)
    assert not finished.is_set()
