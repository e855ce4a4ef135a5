import asyncio
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator

import pytest

from horolog import AsyncClient, Client, Denied, Job, Worker

from .conftest import MockRequest, MockResponse, Serve, Server, problem_response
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


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_sigterm_ends_a_process_that_a_handler_has_forked(horolog: Server) -> None:
    worker = Worker(horolog.client)

    @worker.on("forks")
    def fork(_: object) -> int:
        try:
            if not (child := os.fork()):
                signal.raise_signal(signal.SIGTERM)
                os._exit(0)
            return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        finally:
            worker.stop()

    task = horolog.client.submit({"app": "shop", "target": {"queue": "forks"}})
    worker.run()
    assert horolog.client.wait("shop", task.id, timeout=60).result == str(-signal.SIGTERM)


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


def test_failed_background_worker_is_loud(serve: Serve, caplog: pytest.LogCaptureFixture) -> None:
    failures: list[BaseException] = []

    async def on_failure(error: BaseException) -> None:
        failures.append(error)
        raise ValueError("a broken callback must not hide the failure")

    client = Client(serve(lambda _: problem_response(401, "unauthorized")))
    worker = Worker(client, queues=["mail"], on_failure=on_failure)
    worker.start()
    with pytest.raises(Denied) as raised:
        worker.join()
    assert failures == [raised.value]
    assert worker.health().failed and not worker.health().ok
    assert str(worker.health().reason).startswith("the worker has failed: ")
    assert [record.levelname for record in caplog.records if "has failed" in record.message] == ["ERROR"]


def test_exit_in_a_spawned_task_fails_the_background_worker(horolog: Server) -> None:
    failures: list[BaseException] = []
    worker = Worker(horolog.client, on_failure=failures.append)

    async def exit() -> None:
        sys.exit(3)

    @worker.on("spawned-exit")
    async def handle(job: Job) -> None:
        await asyncio.create_task(exit())

    horolog.client.submit({"app": "shop", "target": {"queue": "spawned-exit"}})
    worker.start()
    with pytest.raises(SystemExit):
        worker.join()
    assert worker.health().failed and [type(error) for error in failures] == [SystemExit]


def test_outage_is_no_failure_and_warns_once(serve: Serve, caplog: pytest.LogCaptureFixture) -> None:
    paths: list[str] = []

    def respond(request: MockRequest) -> MockResponse:
        paths.append(request.path)
        return 403, "<html>blocked</html>", "text/html"

    worker = Worker(Client(serve(respond)), queues=["mail"])
    worker.start()
    wait_until(lambda: len(paths) >= 3)
    assert (worker.health().ok, worker.health().failed) == (False, False)
    assert caplog.text.count("the cluster is unavailable") == 1
    worker.stop()
    worker.join()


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
