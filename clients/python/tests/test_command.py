from __future__ import annotations

import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from horolog._worker import REPEATED_INTERRUPT_DELAY

from .conftest import Serve, Server, problem_response

COMMAND = [sys.executable, "-m", "horolog", "worker"]
PROGRAM = """
import asyncio
import horolog

def create():
    worker = horolog.Worker(horolog.Client())
    worker.on("command")(lambda job: worker.health().slots)
    return worker

def slow():
    worker = horolog.Worker(horolog.Client())

    @worker.on("slow")
    async def wait(job):
        print("started", flush=True)
        await asyncio.Event().wait()

    return worker

def needs(argument): ...

worker, idle, number = create(), horolog.Worker(horolog.Client()), 7
"""


@pytest.fixture(autouse=True)
def project(tmp_path: Path, horolog: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "jobs.py").write_text(PROGRAM)
    (tmp_path / "broken.py").write_text("import missing_dependency")
    (tmp_path / "started.py").write_text("from jobs import worker\nworker.start()")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOROLOG_SERVER", horolog.url)
    monkeypatch.delenv("DJANGO_SETTINGS_MODULE", raising=False)


def run(*arguments: str) -> tuple[int, str]:
    process = subprocess.run([*COMMAND, *arguments], stderr=subprocess.PIPE, text=True, timeout=60)
    return process.returncode, process.stderr


def test_runs_a_factorys_worker_until_sigterm(horolog: Server) -> None:
    task = horolog.client.submit({"app": "shop", "target": {"queue": "command"}})
    command = [*COMMAND, "jobs:create", "--slots", "3", "--grace", "1.5"]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert horolog.client.wait("shop", task.id, timeout=60).result == "3"
        finally:
            process.terminate()
        assert "polls command with 3 slots and 1.5 s of grace" in process.communicate(timeout=60)[1]
    assert process.returncode == 0


def test_second_interrupt_ends_the_grace_period(horolog: Server) -> None:
    task = horolog.client.submit({"app": "shop", "target": {"queue": "slow"}})
    command = [*COMMAND, "jobs:slow", "--grace", "3600"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout and process.stdout.readline() == "started\n"
            process.send_signal(signal.SIGINT)
            assert process.stderr and any("stopping; waiting" in line for line in process.stderr)

            # A signal that follows sooner counts as the same interrupt.
            time.sleep(REPEATED_INTERRUPT_DELAY)
            process.send_signal(signal.SIGINT)
            assert process.wait(60) == 0
        finally:
            process.kill()
    assert horolog.client.get("shop", task.id).stage != "running"


def test_failed_django_worker_logs_and_exits_with_1(serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("settings.py").write_text('INSTALLED_APPS = ["django.contrib.contenttypes"]\nLOGGING = {"version": 1}')
    Path("site_jobs.py").write_text("import django.contrib.contenttypes.models\nfrom jobs import worker")
    monkeypatch.setenv("DJANGO_SETTINGS_MODULE", "settings")
    monkeypatch.setenv("HOROLOG_SERVER", serve(lambda _: problem_response(401, "unauthorized")))
    status, log = run("site_jobs", "--log-level", "ERROR")
    assert status == 1 and "ERROR horolog: the worker has failed" in log and "INFO" not in log


@pytest.mark.parametrize(
    ("arguments", "status", "message"),
    [
        ("jobs.py", 2, "is not a target such as"),
        ("nowhere.jobs:worker", 2, "no module named nowhere"),
        ("jobs:other", 2, "jobs has no attribute other"),
        ("jobs:number", 2, "must be a Worker"),
        ("jobs:needs", 2, "needs arguments"),
        ("jobs:idle", 2, "has no queue"),
        ("started", 2, "is already running"),
        ("jobs --slots 0", 2, "at least 1"),
        ("jobs --grace nan", 2, "0 or more"),
        ("broken", 1, 'broken.py", line 1'),
    ],
)
def test_wrong_arguments_are_explained(arguments: str, status: int, message: str) -> None:
    actual, log = run(*arguments.split())
    assert actual == status and message in log, log
