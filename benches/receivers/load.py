"""Submits the streams of the cases to a cluster, shortly before their tasks are due."""

import json
import math
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass

from runner.servers import DEADLINE, TrialError

from .cases import Case, Stream

#: Tasks are submitted this many seconds ahead, so that a slow submit does not count as lateness.
LEAD = 3


@dataclass(frozen=True)
class Load:
    """One stream of one case."""

    case: Case
    index: int
    origin: str
    #: When the first task is due, in seconds since the epoch.
    start: float
    seconds: int

    @property
    def stream(self) -> Stream:
        return self.case.streams[self.index]

    @property
    def app(self) -> str:
        return f"{self.case.name}.{self.stream.app}"

    def count_before(self, second: float) -> int:
        batch = self.stream.batch
        elapsed = max(0, min(second, self.seconds) - self.stream.delay)
        count = batch * math.ceil(elapsed * self.stream.rate / batch)
        return min(count, self.stream.count or count)

    def task_id(self, number: int) -> str:
        return f"{self.case.name}:{self.index}:{number}"

    def due_ms(self, number: int) -> int:
        first_of_batch = number - number % self.stream.batch
        return round(1000 * (self.start + self.stream.delay + first_of_batch / self.stream.rate))

    def tasks_in(self, second: int) -> Iterator[dict[str, object]]:
        stream = self.stream
        query = {
            "stream": self.index,
            "status": stream.status,
            "ms": stream.latency_ms,
            "spread": stream.spread,
            "exponential": int(stream.is_exponential),
            "limit": stream.limit,
        }
        url = f"{self.origin}{stream.path}?{urllib.parse.urlencode(query)}"
        common: dict[str, object] = {
            "app": self.app,
            "target": {"http": {"url": url, "body": {"note": "x" * 200}}},
        }
        if stream.attempts:
            common["retry"] = {"attempts": stream.attempts}

        for number in range(self.count_before(second), self.count_before(second + 1)):
            labels = {"stream": str(self.index), "tenant": stream.tenants[number % len(stream.tenants)]}
            yield common | {"id": self.task_id(number), "due_at": self.due_ms(number), "labels": labels}


class Api:
    def __init__(self, url: str) -> None:
        self.url = url
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def call(self, method: str, path: str, body: str | None = None, media_type: str = "application/json") -> str:
        data = body.encode() if body else None
        request = urllib.request.Request(self.url + path, data, {"content-type": media_type}, method=method)
        with self.opener.open(request, timeout=DEADLINE) as response:
            return str(response.read().decode())

    def create_endpoint(self, load: Load) -> None:
        if load.case.endpoint and load.index == 0:
            self.call(
                "PUT", f"/v1/apps/{load.app}/endpoints/api", json.dumps(load.case.endpoint | {"url": load.origin})
            )

    def submit_all(self, loads: list[Load], start: float) -> None:
        """Returns when the last task is due."""
        seconds = max(load.seconds for load in loads)
        for second in range(seconds):
            time.sleep(max(0, start + second - LEAD - time.time()))
            lines = [json.dumps(task) for load in loads for task in load.tasks_in(second)]
            if not lines:
                continue

            results = self.call("POST", "/v1/tasks/batch", "\n".join(lines), "application/x-ndjson")
            for result in results.splitlines():
                if json.loads(result)["status"] != 201:
                    raise TrialError(f"a task was not created: {result}")

        time.sleep(max(0, start + seconds - time.time()))

    def count_dead(self, load: Load) -> int:
        query = f"/v1/tasks?app={load.app}&label.stream={load.index}&stage=dead&limit=1000"
        count = 0
        cursor = ""
        while True:
            page = json.loads(self.call("GET", query + cursor))
            count += len(page["tasks"])
            if page["next"] is None:
                return count
            cursor = f"&cursor={page['next']}"
