"""One product's turn in a round: a warm-up and the three measured phases, with the accounts of all tasks."""

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

from .driver import Driver
from .servers import Server, TrialError

#: Tasks per second in the lateness phase. A phase ends when it would have finished at this rate.
RATE = 500
#: Longer than any trial, so that the tasks of the submit phase stay pending.
PENDING_DELAY_MS = 24 * 3_600_000
#: How long before its due time a task of the lateness phase is submitted.
LEAD_MS = 1_000
#: How long after the last due time the lateness phase ends at the latest.
GRACE_SECONDS = 5
#: The warm-up alternates between submitting and running this many tasks.
WARM_UP_TASKS = 2_000
#: Clients round due times and read clocks to the millisecond.
CLOCK_RESOLUTION = 0.002
POLL_SECONDS = 0.05


@dataclass(frozen=True)
class Size:
    #: Tasks in the submit phase, and in the drain phase.
    tasks: int
    warm_up_seconds: float
    #: The lateness phase runs for both periods, and measures the second.
    settle_seconds: int
    lateness_seconds: int


@dataclass
class Phase:
    planned: int
    #: Fewer than planned if the product did not keep up.
    completed: int = 0
    figures: dict[str, float] = field(default_factory=dict)


def cpu_seconds(pids: list[int]) -> float:
    """Returns the CPU time of the processes and their children, living or not."""
    ticks = 0
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            fields = stat.read_text().rpartition(")")[2].split()
            if int(stat.parent.name) in pids or int(fields[1]) in pids:
                ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


class Trial:
    def __init__(self, server: Server, driver: Driver, size: Size) -> None:
        self._server = server
        self._driver = driver
        self._size = size
        #: Tasks are numbered from 0, so this is also the next number.
        self._acknowledged = 0
        #: The time before which each task must not run, for those that have not run.
        self._waiting: dict[int, float] = {}

    def run(self) -> dict[str, Phase]:
        self._warm_up()
        # The drain is last, because a product that does not finish it is left with a backlog.
        return {"submit": self._submit_phase(), "lateness": self._lateness_phase(), "drain": self._drain_phase()}

    def _warm_up(self) -> None:
        end = time.time() + self._size.warm_up_seconds
        while time.time() < end:
            self._submit(WARM_UP_TASKS // 2, delay_ms=1)
            self._submit(WARM_UP_TASKS // 2)
            self._server.prepare()
            self._driver.start_worker()
            self._finish_work(len(self._waiting), time.time() + 60)
            self._take_runs()

    def _submit_phase(self) -> Phase:
        with self._measuring(self._size.tasks) as phase:
            start = time.time()
            phase.completed = self._submit(phase.planned, delay_ms=PENDING_DELAY_MS)
            phase.figures["per_second"] = phase.completed / (time.time() - start)
        self._take_runs()
        return phase

    def _lateness_phase(self) -> Phase:
        ignored = self._size.settle_seconds * RATE
        first = self._acknowledged
        with self._measuring(ignored + self._size.lateness_seconds * RATE) as phase:
            self._driver.start_worker()
            submitted = self._submit(phase.planned, interval_ms=1000 // RATE, delay_ms=LEAD_MS)
            due = {number: self._waiting[number] for number in range(first + ignored, first + submitted)}
            time.sleep(LEAD_MS / 1000)
            phase.completed = self._finish_work(submitted, time.time() + GRACE_SECONDS)
        late_ms = sorted(1000 * (at - due[number]) for number, at in self._take_runs() if number in due)
        if phase.completed >= phase.planned:
            phase.figures |= {f"p{rank}_ms": late_ms[len(late_ms) * rank // 100] for rank in (50, 99)}
        return phase

    def _drain_phase(self) -> Phase:
        self._submit(self._size.tasks)
        now = time.time()
        with self._measuring(sum(due <= now for due in self._waiting.values())) as phase:
            start = time.time()
            self._driver.start_worker()
            phase.completed = self._finish_work(phase.planned, start + self._size.tasks / RATE)
        phase.figures["per_second"] = phase.completed / (max(at for _, at in self._take_runs()) - start)
        return phase

    @contextmanager
    def _measuring(self, planned: int) -> Iterator[Phase]:
        self._server.prepare()
        os.sync()
        phase = Phase(planned)
        sides = {"server_cpu_us": self._server.pids, "client_cpu_us": [self._driver.pid]}
        before = {name: cpu_seconds(pids) for name, pids in sides.items()}
        yield phase
        if not phase.completed:
            raise TrialError("a phase completed no task")
        for name, pids in sides.items():
            phase.figures[name] = (cpu_seconds(pids) - before[name]) * 1e6 / phase.completed

    def _submit(self, count: int, interval_ms: int = 0, delay_ms: int = 0) -> int:
        start = round(time.time(), 3)
        until = start + count / RATE + GRACE_SECONDS
        submitted = self._driver.submit(self._acknowledged, count, start, until, interval_ms, delay_ms)
        for index in range(submitted):
            self._waiting[self._acknowledged + index] = start + (index * interval_ms + delay_ms) / 1000
        self._acknowledged += submitted
        return submitted

    def _finish_work(self, count: int, deadline: float) -> int:
        """Stops the worker after `count` runs or at the deadline, and returns the number of runs."""
        while self._driver.count_runs() < count and time.time() < deadline:
            time.sleep(POLL_SECONDS)
        self._driver.stop_worker()
        return self._driver.count_runs()

    def _take_runs(self) -> list[tuple[int, float]]:
        """Returns the new runs, after checking that every acknowledged task either ran once or is still stored."""
        runs = self._driver.take_runs()
        for number, at in runs:
            if number not in self._waiting:
                raise TrialError(f"task {number} ran twice, or was never acknowledged")
            if at < self._waiting.pop(number) - CLOCK_RESOLUTION:
                raise TrialError(f"task {number} ran early")
        deadline = time.time() + GRACE_SECONDS
        while (stored := self._server.unfinished()) != len(self._waiting):
            if time.time() > deadline:
                raise TrialError(f"{len(self._waiting)} tasks have not run, but {stored} are stored as unfinished")
            time.sleep(POLL_SECONDS)
        return runs
