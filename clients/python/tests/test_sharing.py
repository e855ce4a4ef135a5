"""Concurrent submits. The conformance suite covers their results, errors and trace contexts."""

from __future__ import annotations

import asyncio
import copy
import os
import pickle
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

import pytest

from horolog import AsyncClient, Client, Submission, Task, Unavailable, Unknown, _sharing

from .conftest import MockRequest, MockResponse, Serve, Server, json_response, problem_response
from .test_contract import wait_until

#: Longer than any test.
FOREVER = 600


def task(id: str, payload: Any = None) -> Submission:
    return {"app": "sharing", "id": id, "target": {"queue": "sharing", "payload": payload}}


class BusyNode:
    """A mock node with two submits in flight, so that further ones wait until `release`."""

    def __init__(self, serve: Serve, threads: ThreadPoolExecutor) -> None:
        #: The ids in each request after those two.
        self.requests: list[list[str]] = []
        #: Runs for each shared request, and may return another response for it.
        self.on_shared: Callable[[], MockResponse] = lambda: None
        self._threads, self._held, self._released = threads, list[str](), threading.Event()
        self.async_client = AsyncClient(serve(self._respond), timeout=60)
        self.client = self.async_client._client
        for id in ("held-1", "held-2"):
            self.submit(id)
        wait_until(lambda: len(self._held) == 2)

    def _respond(self, request: MockRequest) -> MockResponse:
        is_shared = request.path == "/v1/tasks/submits"
        ids = [each["task"]["id"] for each in request.body["submits"]] if is_shared else [request.body["id"]]
        if ids[0].startswith("held"):
            self._held += ids
            self._released.wait(60)
        else:
            self.requests.append(ids)
        results = [{"status": 201, "etag": '"1"', "body": {"id": id, "stage": "scheduled"}} for id in ids]
        if is_shared:
            return self.on_shared() or json_response({"results": results})
        return json_response(results[0]["body"], 201)

    def submit(self, id: str, payload: Any = None, timeout: float | None = None) -> Future[Task]:
        return self._threads.submit(self.client.submit, task(id, payload), timeout=timeout)

    def wait_for_waiting(self, count: int) -> None:
        (sharing,) = self.client._sharing.values()
        wait_until(lambda: bool(sharing._open and len(sharing._open.tries) == count))

    def release(self) -> None:
        self._released.set()


@pytest.fixture
def node(serve: Serve, monkeypatch: pytest.MonkeyPatch) -> Iterator[BusyNode]:
    monkeypatch.setattr(_sharing, "WAIT_MAX", FOREVER)
    monkeypatch.setattr("horolog._transport._Call.next_try", lambda call: (call._nodes[0], call._deadline))
    with ThreadPoolExecutor(8) as threads:
        node = BusyNode(serve, threads)
        yield node
        node.release()


def test_full_batch_leaves_and_coroutines_hold_no_threads(node: BusyNode) -> None:
    async def submit() -> None:
        threads = threading.active_count()
        ids = [str(n) for n in range(_sharing.SUBMITS_MAX + 100)]
        calls = [asyncio.create_task(node.async_client.submit(task(id))) for id in ids]
        await asyncio.gather(*calls[: _sharing.SUBMITS_MAX])
        assert threading.active_count() < threads + 10
        assert [each.id for each in await asyncio.gather(*calls)] == ids

    asyncio.run(submit())
    assert len(node.requests[0]) == _sharing.SUBMITS_MAX


def test_size_limits(node: BusyNode) -> None:
    node.submit("alone", "x" * _sharing.TASK_BYTES_MAX).result()
    calls = [node.submit(id, "李" * (_sharing.BATCH_BYTES_MAX // 8)) for id in "abc"]
    wait_until(lambda: len(node.requests) > 1)
    node.release()
    assert [call.result().id for call in calls] == list("abc")
    assert sorted(map(len, node.requests)) == [1, 1, 2]


def test_hung_requests_do_not_hold_up_a_submit(node: BusyNode, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.undo()
    assert node.submit("a").result(30).id == "a"


def test_waiting_submit_that_is_given_up_is_never_sent(node: BusyNode) -> None:
    async def submit() -> None:
        cancelled = asyncio.create_task(node.async_client.submit(task("cancelled")))
        with pytest.raises(Unavailable):
            await node.async_client.submit(task("late-coroutine"), timeout=0.05)
        cancelled.cancel()
        # The batch leaves before the event loop has run the cancelled coroutine again.
        node.release()
        assert [call.result().id for call in others] == ["a", "b"]

    others = [node.submit(id) for id in "ab"]
    node.wait_for_waiting(2)
    assert isinstance(node.submit("late-thread", timeout=0.05).exception(), Unavailable)
    asyncio.run(submit())
    assert [sorted(ids) for ids in node.requests] == [["a", "b"]]


@pytest.mark.parametrize("moment", ["waiting", "sent"])
def test_interrupt_of_the_first_caller_fails_no_other(node: BusyNode, moment: str) -> None:
    interrupted = threading.Event()
    others: list[Future[Task]] = []

    def interrupt() -> None:
        signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
        interrupted.wait(60)

    def direct() -> None:
        node.wait_for_waiting(1)
        others.extend(node.submit(id) for id in "ab")
        node.wait_for_waiting(3)
        if moment == "waiting":
            interrupt()
        else:
            node.on_shared = interrupt
        node.release()

    threading.Thread(target=direct).start()
    # A shell starts a background job with SIGINT ignored.
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    with pytest.raises(KeyboardInterrupt):
        node.client.submit(task("first"))
    signal.signal(signal.SIGINT, previous)
    interrupted.set()
    assert [call.result().id for call in others] == ["a", "b"]
    assert ("first" in node.requests[0]) == (moment == "sent")


def test_deadline_holds_during_a_shared_request(node: BusyNode) -> None:
    def respond_late() -> None:
        hasty.exception(60)

    node.on_shared = respond_late
    patient, hasty = node.submit("patient"), node.submit("hasty", timeout=2)
    node.wait_for_waiting(2)
    node.release()
    assert isinstance(hasty.exception(), Unknown) and patient.result().id == "patient"


def test_failed_request_gives_each_caller_its_own_error(node: BusyNode) -> None:
    node.on_shared = lambda: problem_response(503, "no-leader", retry_after=FOREVER)
    calls = [node.submit(id) for id in "ab"]
    node.wait_for_waiting(2)
    node.release()
    first, second = (call.exception() for call in calls)
    assert isinstance(first, Unavailable) and isinstance(second, Unavailable)
    assert first is not second and first.type == second.type == "no-leader"


def test_too_few_results_store_nothing(node: BusyNode) -> None:
    responses = [json_response({"results": [{"status": 201, "body": {"id": "a", "stage": "scheduled"}}]})]
    node.on_shared = lambda: responses.pop() if responses else None
    calls = [node.submit(id) for id in "ab"]
    node.wait_for_waiting(2)
    node.release()
    assert [call.result().id for call in calls] == ["a", "b"]
    assert sorted(id for ids in node.requests for id in ids) == list("aabb")


def test_refusal_is_remembered_for_a_while(node: BusyNode, monkeypatch: pytest.MonkeyPatch) -> None:
    node.on_shared = lambda: problem_response(404, "no-such-path")
    calls = [node.submit(id) for id in "ab"]
    node.wait_for_waiting(2)
    (sharing,) = node.client._sharing.values()
    with sharing._lock:
        sharing._release()
    assert [call.result().id for call in (*calls, node.submit("at-once"))] == ["a", "b", "at-once"]
    sharing._refused_until -= _sharing.REFUSAL_TIME
    node.submit("waits")
    node.wait_for_waiting(1)


@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_forked_child_sends_only_its_own_submits(node: BusyNode) -> None:
    waiting = node.submit("parent")
    node.wait_for_waiting(1)
    if not (child := os.fork()):
        try:
            os._exit(node.client.submit(task("child"), timeout=30).id != "child")
        finally:
            os._exit(1)
    assert os.waitpid(child, 0)[1] == 0
    node.release()
    waiting.result()
    assert node.requests == [["child"], ["parent"]]


def test_threads_and_event_loops_use_one_client(horolog: Server) -> None:
    client = AsyncClient(horolog.url)

    async def gather(ids: list[str]) -> list[Task]:
        return await asyncio.gather(*(client.submit(task(id, id)) for id in ids))

    def submit(caller: int) -> None:
        ids = [f"{caller}-{n}" for n in range(20)]
        tasks = asyncio.run(gather(ids)) if caller % 2 else [client._client.submit(task(id, id)) for id in ids]
        assert [(each.id, each.target["payload"]) for each in tasks] == [(id, id) for id in ids]

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(submit, range(8)))


def test_idle_client_leaves_no_thread(horolog: Server) -> None:
    program = f"""
import asyncio, threading, time, horolog

async def submit(client):
    await asyncio.gather(*(client.submit({task("idle")}) for _ in range(10)))

asyncio.run(submit(horolog.AsyncClient({horolog.url!r})))
while threading.active_count() > 1:
    time.sleep(0.01)
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)


def test_used_client_can_be_copied(horolog: Server) -> None:
    client = Client(horolog.url)
    client.submit(task("copied"))
    for other in (copy.deepcopy(client), pickle.loads(pickle.dumps(client))):
        assert other.submit(task("copied")).id == "copied"
