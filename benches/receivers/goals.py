"""Compares the requests that a receiver got with a stream's goal."""

import json
import statistics
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path

from .cases import Case, Goal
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
        case Goal.MOSTLY_ON_TIME:
            return judge_late_share(load, tasks)
        case Goal.ANSWERED:
            return judge_answers(load, tasks)
        case Goal.STARTED:
            return judge_lateness(load, tasks, limit=60)
        case Goal.CAPACITY:
            return judge_throughput(load, tasks)
        case Goal.SERVED:
            successes = sum(request.status == 200 for task in tasks for request in task)
            timeouts = count_timeouts(tasks)
            return Verdict(20 * timeouts <= successes, f"{successes} successes, {timeouts} timeouts")
        case Goal.SPARED:
            return judge_outage(load, tasks)
        case _:
            done = sum(any(request.status == 200 for request in task) for task in tasks)
            return Verdict(done == len(tasks), f"{done} of {len(tasks)} done")


def lateness_of(load: Load, tasks: list[list[Request]]) -> list[float]:
    """A task is late until the request that succeeds, so a wasted attempt counts too."""
    lateness = []
    for number, task in enumerate(tasks):
        arrived = min((request.arrived for request in task if request.status == 200), default=float("inf"))
        lateness.append((arrived - load.due_ms(number)) / 1000)
    return lateness


def count_rejections(tasks: list[list[Request]]) -> int:
    return sum(request.status in (429, 503) for task in tasks for request in task)


def count_timeouts(tasks: list[list[Request]]) -> int:
    return sum(request.status == 0 for task in tasks for request in task)


def judge_answers(load: Load, tasks: list[list[Request]]) -> Verdict:
    """Includes the time that a request spends in the receiver's queue."""
    waits = []
    for number, task in enumerate(tasks):
        ended = min((request.ended for request in task if request.status == 200), default=float("inf"))
        waits.append((ended - load.due_ms(number)) / 1000)

    waits.sort()
    median, ninth_decile = waits[len(waits) // 2], waits[len(waits) * 9 // 10]
    longest_job = max(stream.latency_ms for stream in load.case.streams) / 1000

    figures = f"answered after {median:.1f} s at the median, nine in ten after {ninth_decile:.1f} s"
    return Verdict(ninth_decile <= 2 + longest_job, f"{figures}, {count_timeouts(tasks)} timeouts")


def judge_late_share(load: Load, tasks: list[list[Request]]) -> Verdict:
    lateness = lateness_of(load, tasks)
    late = sum(seconds > 1 for seconds in lateness)

    figures = f"{late} of {len(tasks)} late, {statistics.median(lateness):.2f} s at the median"
    figures += f", {max(lateness):.1f} s at worst, {count_rejections(tasks)} rejections"
    return Verdict(10 * late <= len(tasks), figures)


def judge_lateness(load: Load, tasks: list[list[Request]], limit: int) -> Verdict:
    lateness = lateness_of(load, tasks)
    worst = max(lateness)
    due_second = lateness.index(worst) / load.stream.rate

    # A receiver that responds late is short of CPU, and then also notices requests late.
    durations = [request.ended - request.arrived for task in tasks for request in task if request.status == 200]
    stall = (max(durations, default=load.stream.latency_ms) - load.stream.latency_ms) / 1000
    return Verdict(worst <= limit, f"{worst:.2f} s late in second {due_second:.0f} (the receiver: {stall:.2f} s)")


def capacity_left_for(load: Load) -> float:
    """Returns how many of a stream's requests the receiver can serve a second, beside those of the other streams."""
    behaviour = load.case.behaviour
    others = [stream for stream in load.case.streams if stream is not load.stream]

    if load.stream.limit:
        return load.stream.limit
    if behaviour.rate:
        # Several backlogs should get equal shares.
        steady = [stream for stream in others if stream.goal != Goal.CAPACITY]
        backlogs = len(load.case.streams) - len(steady)
        return (behaviour.rate - sum(stream.rate for stream in steady)) / backlogs

    busy_ms = sum(stream.rate * stream.latency_ms for stream in others)
    return (usable_workers(load.case) * 1000 - busy_ms) / load.stream.latency_ms


def usable_workers(case: Case) -> int:
    if not case.balancer:
        return case.behaviour.workers
    if case.balancer.uses_least_conn:
        return sum(case.balancer.workers)

    # Each backend gets as many requests as the weakest.
    return len(case.balancer.workers) * min(case.balancer.workers)


def judge_throughput(load: Load, tasks: list[list[Request]]) -> Verdict:
    capacity = capacity_left_for(load)
    ends = [request.ended / 1000 - load.start for task in tasks for request in task if request.status == 200]

    def share_from(second: int) -> float:
        return sum(second <= end < load.seconds for end in ends) / (capacity * (load.seconds - second))

    steady = share_from(min(CAPACITY_KNOWN_AFTER, load.seconds // 2))
    figures = f"{steady:.1%} of the capacity ({share_from(load.stream.delay):.1%} with the start)"
    figures += f", {count_rejections(tasks)} rejections, {count_timeouts(tasks)} timeouts"
    return Verdict(steady >= 0.9, figures)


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
