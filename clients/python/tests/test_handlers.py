import asyncio
import builtins
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextvars import ContextVar
from datetime import timedelta
from typing import Any

import pytest

from horolog import Final, Job, Retry, Snooze, Submission, Worker
from horolog.testing import FakeClient, Outcome, run_handler

from .styles import STYLES, Style

TASK: Submission = {"app": "shop", "target": {"queue": "mail"}}
MINUTE = timedelta(minutes=1)


class Unprintable(Exception):
    def __str__(self) -> str:
        raise ValueError


@pytest.mark.parametrize("blocking_middleware", [False, True])
@pytest.mark.parametrize("style", STYLES)
def test_every_style_of_handler_has_the_same_outcomes(style: Style, blocking_middleware: bool) -> None:
    def outcome(end: object) -> Outcome:
        def body(job: Job) -> object:
            job.report(7)
            if isinstance(end, BaseException):
                raise end
            return end

        worker = Worker(FakeClient())
        if blocking_middleware:
            worker.use_sync(lambda _, call_next: call_next())
        worker.on("mail")(style(body))
        return run_handler(worker, TASK)

    assert outcome({"n": 1}) == Outcome("done", '{"n":1}', progress=7)
    assert outcome("€" * 1000).result == "€" * 341
    assert outcome(Final("never")) == Outcome("final", error="never", progress=7)
    assert outcome(Retry("busy", -MINUTE)) == Outcome("retry", error="busy", after=timedelta(), progress=7)
    assert outcome(Snooze(MINUTE)) == Outcome("snoozed", after=MINUTE, progress=7)
    assert outcome(KeyError("to")) == Outcome("failed", error="KeyError: 'to'", progress=7)
    if sys.version_info >= (3, 11):
        assert outcome(builtins.ExceptionGroup("task group", [Final("never")])).status == "final"
    assert outcome(SystemExit(2)).error == "SystemExit: 2"
    for error in (KeyboardInterrupt(), GeneratorExit(), StopIteration(), asyncio.CancelledError(), Unprintable()):
        assert type(error).__name__ in (outcome(error).error or "")


def test_only_failures_are_logged_and_with_their_cause(caplog: pytest.LogCaptureFixture) -> None:
    worker = Worker(FakeClient())
    errors = [Retry("busy", MINUTE), Snooze(MINUTE), ValueError("outer")]

    @worker.on("mail")
    def mail(job: Job) -> None:
        raise errors[job.attempt - 1] from KeyError("inner")

    for attempt in (1, 2, 3):
        run_handler(worker, {**TASK, "id": "a"}, attempt=attempt)
    assert caplog.messages == ["shop/a failed in attempt 3"]
    assert "KeyError: 'inner'" in caplog.text and "in mail" in caplog.text


def test_generator_handler_fails() -> None:
    worker = Worker(FakeClient())

    @worker.on("mail")
    def mail(job: Job) -> Iterator[None]:
        yield

    assert "would never run" in (run_handler(worker, TASK).error or "")


def test_handler_sees_context_and_thread_of_middleware() -> None:
    tenant: ContextVar[str] = ContextVar("tenant")
    local = threading.local()
    worker = Worker(FakeClient())

    @worker.use
    async def outer(job: Job, call_next: Callable[[], Awaitable[Any]]) -> Any:
        tenant.set("acme")
        return f"outer({await call_next()})"

    @worker.use_sync
    def inner(job: Job, call_next: Callable[[], Any]) -> Any:
        local.connection = "open"
        return f"inner({call_next()})"

    worker.on("mail")(lambda _: f"{tenant.get()} {local.connection}")
    assert run_handler(worker, TASK).result == "outer(inner(acme open))"


@pytest.mark.parametrize("delay", [30, "soon", None])
def test_snooze_rejects_anything_but_a_timedelta(delay: Any) -> None:
    with pytest.raises(TypeError):
        Snooze(delay)
