"""Measures the Python client against HOROLOG_SERVER, and prints one line of JSON."""

from __future__ import annotations

import asyncio
import json
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone

from horolog import AsyncClient, Client, Job, Submission, Worker

USAGE = "usage: bench.py submit|submit-async CALLERS COUNT | drain SLOTS COUNT | lateness RATE COUNT"
PAYLOAD_BYTES = 200
LATENESS_SLOTS = 100
#: How long a worker may take to run all tasks, in seconds.
WORKER_DEADLINE = 600

Figures = dict[str, float]


def task(queue: str, due_ms: int = 0) -> Submission:
    padding = "x" * (PAYLOAD_BYTES - len(f'{{"due":{due_ms},"padding":""}}'))
    return {"app": "bench", "target": {"queue": queue, "payload": {"due": due_ms, "padding": padding}}}


def percentile(values: list[float], fraction: float) -> float:
    return sorted(values)[int(fraction * (len(values) - 1))]


def measure(count: int, work: Callable[[], object]) -> Figures:
    start, cpu = time.perf_counter(), time.process_time()
    work()
    return {"per_second": count / (time.perf_counter() - start), "cpu_us": (time.process_time() - cpu) / count * 1e6}


def measure_submits(count: int, run: Callable[[int, list[float]], None]) -> Figures:
    """`run` submits a number of tasks, and appends each call's seconds to the list."""
    run(count // 3, [])
    latencies: list[float] = []
    figures = measure(count, lambda: run(count, latencies))
    return {**figures, "p50_us": percentile(latencies, 0.5) * 1e6}


def submit(queue: str, callers: int, count: int) -> Figures:
    client = Client()
    delayed: Submission = {**task(queue), "delay": "1h"}

    def run(count: int, latencies: list[float]) -> None:
        remaining = iter(range(count))

        def call(_caller: int) -> None:
            for _ in remaining:
                start = time.perf_counter()
                client.submit(delayed)
                latencies.append(time.perf_counter() - start)

        with ThreadPoolExecutor(callers) as threads:
            list(threads.map(call, range(callers)))

    return measure_submits(count, run)


def submit_async(queue: str, callers: int, count: int) -> Figures:
    client = AsyncClient()
    delayed: Submission = {**task(queue), "delay": "1h"}

    async def run(count: int, latencies: list[float]) -> None:
        remaining = iter(range(count))

        async def call() -> None:
            for _ in remaining:
                start = time.perf_counter()
                await client.submit(delayed)
                latencies.append(time.perf_counter() - start)

        await asyncio.gather(*(call() for _ in range(callers)))

    return measure_submits(count, lambda count, latencies: asyncio.run(run(count, latencies)))


async def work(queue: str, slots: int, count: int, on_start: Callable[[Job], None]) -> None:
    """Runs a worker until it has handled `count` tasks and reported their results."""
    worker = Worker(Client(), slots=slots)

    @worker.on(queue)
    async def handle(job: Job) -> None:
        nonlocal count
        on_start(job)
        count -= 1
        if count == 0:
            worker.stop()

    await asyncio.wait_for(worker.run_async(signals=False), WORKER_DEADLINE)


def drain(queue: str, slots: int, count: int) -> Figures:
    for result in Client().submit_many(task(queue) for _ in range(count)):
        if result.error:
            raise result.error
    return measure(count, lambda: asyncio.run(work(queue, slots, count, lambda _: None)))


def lateness(queue: str, rate: int, count: int) -> Figures:
    if count <= rate:
        sys.exit("COUNT must exceed RATE, because the first second's tasks are ignored")
    client, start = AsyncClient(), time.time()
    late_ms: list[float] = []

    def due_ms(n: int) -> int:
        return round((start + n / rate + 1) * 1000)

    def record(job: Job) -> None:
        if job.payload["due"] >= due_ms(rate):
            late_ms.append(time.time() * 1000 - job.payload["due"])

    async def produce() -> None:
        submits = []
        for n in range(count):
            await asyncio.sleep(start + n / rate - time.time())
            due_at = datetime.fromtimestamp(due_ms(n) / 1000, timezone.utc)
            submits.append(asyncio.create_task(client.submit({**task(queue, due_ms(n)), "due_at": due_at})))
        # `gather` would hold up the worker for as long as it takes to go through all of them.
        for each in submits:
            await each
            await asyncio.sleep(0)

    async def run() -> None:
        await asyncio.gather(work(queue, LATENESS_SLOTS, count, record), produce())

    asyncio.run(run())
    return {"p50_ms": percentile(late_ms, 0.5), "p99_ms": percentile(late_ms, 0.99)}


MODES = {"submit": submit, "submit-async": submit_async, "drain": drain, "lateness": lateness}


def main() -> None:
    match sys.argv[1:]:
        case [mode, *numbers] if mode in MODES and len(numbers) == 2 and all(n.isdecimal() and int(n) for n in numbers):
            figures = MODES[mode](f"{mode}-{os.getpid()}", int(numbers[0]), int(numbers[1]))
            print(json.dumps({name: round(value, 1) for name, value in figures.items()}))
        case _:
            sys.exit(USAGE)


if __name__ == "__main__":
    main()
