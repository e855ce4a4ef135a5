import asyncio
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator

import pytest

from horolog import AsyncClient, Client, Denied, Job, Worker

from .conftest import Serve, Server, problem_response
from .test_contract import wait_until


def host_handler(*_: object) -> None:
    pass


@pytest.fixture
def restore_sigterm() -> Iterator[None]:
    previous = signal.getsignal(signal.SIGTERM)
    yield
    signal.signal(signal.SIGTERM, previous)


@pytest.mark.usefixtures("restore_sigterm")
@pytest.mark.parametrize(
    ("has_handler", "signals", "taken"),
    [(False, None, True), (True, None, False), (True, True, True), (False, False, False)],
)
def test_run_async_respects_host_signals(horolog: Server, has_handler: bool, signals: bool | None, taken: bool) -> None:
    original = host_handler if has_handler else signal.SIG_DFL
    signal.signal(signal.SIGTERM, original)
    workers = [Worker(horolog.client, queues=["signals"]) for _ in range(2)]

    async def run() -> None:
        running = asyncio.gather(*(worker.run_async(signals=signals) for worker in workers))
        await asyncio.to_thread(wait_until, lambda: all(worker.health().ok for worker in workers))
        assert (signal.getsignal(signal.SIGTERM) is not original) == taken
        if taken:
            signal.raise_signal(signal.SIGTERM)
        else:
            for worker in workers:
                worker.stop()
        await asyncio.wait_for(running, 60)

    asyncio.run(run())
    assert signal.getsignal(signal.SIGTERM) is original


def test_worker_can_run_in_successive_lifespans(horolog: Server) -> None:
    client = AsyncClient(horolog.url)
    worker = Worker(client)
    worker.on("lifespan")(lambda _: "ran")

    async def run() -> None:
        async with worker.running():
            task = await client.submit({"app": "shop", "target": {"queue": "lifespan"}})
            assert (await client.wait("shop", task.id, timeout=60)).result == "ran"
        assert worker.health().reason == "the worker is not running"

    for _ in range(2):
        asyncio.run(run())


def test_event_loop_closes_although_handler_thread_hangs(horolog: Server) -> None:
    worker, started, release = Worker(horolog.client), threading.Event(), threading.Event()
    jobs = []

    @worker.on("hang")
    def hang(job: Job) -> None:
        jobs.append(job)
        started.set()
        release.wait()

    async def run() -> None:
        running = asyncio.create_task(worker.run_async())
        assert await asyncio.to_thread(started.wait, 60)
        assert not running.done()

    horolog.client.submit({"app": "shop", "target": {"queue": "hang"}})
    asyncio.run(run())
    assert jobs[0].stopped.is_set()
    release.set()


def test_join_raises_error_of_background_worker(serve: Serve) -> None:
    worker = Worker(Client(serve(lambda _: problem_response(401, "unauthorized"))), queues=["mail"])
    worker.start()
    with pytest.raises(Denied):
        worker.join()
    assert not worker.health().ok
    assert str(worker.health().reason).startswith("the worker has failed: ")


def test_background_worker_finishes_its_task_at_exit(horolog: Server) -> None:
    task = horolog.client.submit({"app": "shop", "target": {"queue": "exit"}})
    program = f"""
import threading, time, horolog
worker, started = horolog.Worker(horolog.Client({horolog.url!r})), threading.Event()

@worker.on("exit")
def finish(job):
    started.set()
    while worker.health().reason != "the worker is stopping":
        time.sleep(0.01)

worker.start()
started.wait()
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)
    assert horolog.client.get("shop", task.id).stage == "done"
