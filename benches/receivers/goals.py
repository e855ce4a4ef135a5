"""Compares the requests that a receiver got with a stream's goal."""

import json
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from .cases import Goal
from .load import Load

#: An outage counts as known after this many seconds.
OUTAGE_KNOWN_AFTER = 30
#: The nodes have found a receiver's capacity, and it has worked off their first burst, after this many seconds.
CAPACITY_KNOWN_AFTER = 60


@dataclass(frozen=True)
class Request:
    #: In milliseconds since the epoch.
    arrived: int
    ended: int
    #: Zero if the node gave up first.
    status: int


@dataclass(frozen=True)
class Verdict:
    is_met: bool
    figures: str


def read_requests(log: Path) -> dict[str, list[Request]]:
    """Returns the requests by task id."""
    requests = defaultdict(list)
    for line in log.read_text().splitlines():
        fields = json.loads(line)
        requests[fields.pop("task")].append(Request(**fields))
    return requests


def judge(load: Load, requests: dict[str, list[Request]]) -> Verdict:
    tasks = [requests.get(load.task_id(number), []) for number in range(load.count_before(load.seconds))]
    match load.stream.goal:
        case Goal.ON_TIME:
            return judge_lateness(load, tasks, limit=1)
        case Goal.STARTED:
            return judge_lateness(load, tasks, limit=60)
        case Goal.CAPACITY:
            return judge_throughput(load, tasks)
        case Goal.SPARED:
            return judge_outage(load, tasks)
        case _:
            done = sum(any(request.status == 200 for request in task) for task in tasks)
            return Verdict(done == len(tasks), f"{done} of {len(tasks)} done")


def judge_lateness(load: Load, tasks: list[list[Request]], limit: int) -> Verdict:
    """A task is late until the request that succeeds, so a wasted attempt counts too."""
    lateness = []
    for number, task in enumerate(tasks):
        arrived = min((request.arrived for request in task if request.status == 200), default=float("inf"))
        lateness.append((arrived - load.due_ms(number)) / 1000)

    worst = max(lateness)
    due_second = lateness.index(worst) / load.stream.rate

    # A receiver that responds late is short of CPU, and then also notices requests late.
    durations = [request.ended - request.arrived for task in tasks for request in task if request.status == 200]
    stall = (max(durations, default=load.stream.latency_ms) - load.stream.latency_ms) / 1000
    return Verdict(worst <= limit, f"{worst:.2f} s late in second {due_second:.0f} (the receiver: {stall:.2f} s)")


def judge_throughput(load: Load, tasks: list[list[Request]]) -> Verdict:
    behaviour = load.case.behaviour
    capacity = behaviour.rate or behaviour.workers * 1000 / load.stream.latency_ms

    ends = [request.ended / 1000 - load.start for task in tasks for request in task if request.status == 200]

    def share_from(second: int) -> float:
        return sum(second <= end < load.seconds for end in ends) / (capacity * (load.seconds - second))

    steady = share_from(min(CAPACITY_KNOWN_AFTER, load.seconds // 2))
    return Verdict(steady >= 0.9, f"{steady:.1%} of the capacity ({share_from(0):.1%} with the start)")


def judge_outage(load: Load, tasks: list[list[Request]]) -> Verdict:
    down_for = load.case.behaviour.down_for
    known = 1000 * (load.start + OUTAGE_KNOWN_AFTER)
    probes = sum(request.status != 200 and request.arrived >= known for task in tasks for request in task)
    rate = probes / (down_for - OUTAGE_KNOWN_AFTER)

    # The tasks that were tried meanwhile wait for their own back-off, so only the others count.
    backlog = tasks[: load.count_before(down_for)]
    last_start = max(min((request.arrived for request in task), default=float("inf")) for task in backlog)
    recovery = last_start / 1000 - load.start - down_for
    return Verdict(rate <= 10 and recovery <= 20, f"{rate:.1f} requests a second, caught up in {recovery:.1f} s")
