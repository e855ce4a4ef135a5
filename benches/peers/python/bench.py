"""Drives horolog's Python client. ../README.md lists the commands."""

import itertools
import json
import platform
import random
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone

from horolog import Client, Job, Submission, Worker

CALLERS = 64
SLOTS = 1000
NOTE = "order.payment_timeout: remind the customer, then release all reserved items into the stock"

client = Client()
threads = ThreadPoolExecutor(CALLERS)
runs: list[tuple[int, int]] = []


def submit(first: int, count: int, start_ms: int, until_ms: int, interval_ms: int, delay_ms: int) -> int:
    taken = itertools.count()

    def call(_caller: int) -> None:
        while (now_ms := time.time_ns() // 10**6) < until_ms and (index := next(taken)) < count:
            send_ms = start_ms + index * interval_ms if interval_ms else now_ms
            if send_ms > now_ms:
                time.sleep((send_ms - now_ms) / 1000)
            ids = {name: random.randbytes(16).hex() for name in ("order", "customer")}
            payload = {"n": first + index, **ids, "note": NOTE}
            task: Submission = {"app": "bench", "target": {"queue": "bench", "payload": payload}}
            if delay_ms:
                task["due_at"] = datetime.fromtimestamp((send_ms + delay_ms) / 1000, timezone.utc)
            client.submit(task)

    list(threads.map(call, range(CALLERS)))
    return min(next(taken), count)


def start_worker() -> Worker:
    worker = Worker(client, slots=SLOTS)

    @worker.on("bench")
    async def handle(job: Job) -> None:
        runs.append((job.payload["n"], time.time_ns() // 1000))

    worker.start()
    return worker


def main() -> None:
    settings = f"callers are threads, {SLOTS} slots, an async handler"
    print(f"horolog's Python client: {settings}; Python {platform.python_version()}", flush=True)
    for line in sys.stdin:
        reply: object = None
        match line.split():
            case ["submit", *numbers]:
                reply = submit(*map(int, numbers))
            case ["start"]:
                worker = start_worker()
            case ["stop"]:
                worker.stop()
                worker.join()
            case ["count"]:
                reply = len(runs)
            case ["runs"]:
                reply = runs.copy()
                runs.clear()
        print(json.dumps(reply), flush=True)


if __name__ == "__main__":
    main()
