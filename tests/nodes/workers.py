"""A queue worker that uses the HTTP API from outside Rust.

Prints one JSON line per leased task: [id, key, fencing token, start, end, done]. Times are Unix microseconds.
"""

import http.client
import json
import random
import sys
import time
from typing import Any


def post(nodes: list[str], path: str, body: object) -> Any:
    """Posts to random nodes until one responds with 200, and returns the decoded body."""
    while True:
        connection = http.client.HTTPConnection(random.choice(nodes), timeout=30)
        try:
            connection.request("POST", path, json.dumps(body), {"content-type": "application/json"})
            response = connection.getresponse()
            text = response.read()
            if response.status == 200:
                return json.loads(text)
        except (OSError, http.client.HTTPException):
            pass
        finally:
            connection.close()
        time.sleep(0.02)


def main(name: str, queue: str, nodes: list[str]) -> None:
    while True:
        request = {"worker": name, "queues": [queue], "max": 5, "wait": "2s"}
        tasks = post(nodes, "/v1/leases", request)["tasks"]
        started = time.time_ns() // 1_000
        if not tasks:
            continue
        time.sleep(random.uniform(0.001, 0.009))
        ended = time.time_ns() // 1_000
        leases = [{"lease": task["lease"]} for task in tasks]
        settled = post(nodes, "/v1/leases/settle", {"leases": leases})["leases"]
        for task, result in zip(tasks, settled, strict=True):
            done = result.get("stage") == "done"
            print(json.dumps([task["id"], task["key"], task["fence"], started, ended, done]))
        sys.stdout.flush()


main(sys.argv[1], sys.argv[2], sys.argv[3:])
