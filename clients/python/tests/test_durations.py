from __future__ import annotations

import asyncio
import warnings
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest

from horolog import AsyncClient, DurationWarning, Outbox, Retry, Schedules, TaskDefinition, _duration
from horolog.testing import FakeClient

from .conftest import Server

TASK: Any = {"app": "shop", "target": {"queue": "durations"}}
DEFINITION = TaskDefinition(int, app="shop", queue="durations")
USES: list[tuple[str, Callable[[], object]]] = [
    ("timeout", lambda: TaskDefinition(int, app="a", queue="q", timeout=300).enqueue(FakeClient(), 1)),
    ("delay", lambda: DEFINITION.enqueue(FakeClient(), 1, delay=300)),
    ("delay", lambda: DEFINITION.debounce(FakeClient(), 1, id="a", delay="300")),
    ("delay", lambda: FakeClient().submit_many([TASK | {"on_failure": TASK | {"delay": 300}}])),
    ("delay", lambda: Outbox("sqlite").insert(TASK | {"delay": 300})),
    ("list", lambda: FakeClient().submit(TASK | {"retry": {"backoff": {"list": ["1s", 300]}}})),
    ("jitter", lambda: Schedules("a").every("@daily", id="a.b", jitter=300)),
    ("after", lambda: Retry("busy", 300)),  # type: ignore[arg-type]
]


@pytest.fixture(autouse=True)
def forget_warnings() -> None:
    _duration._warned.clear()


@pytest.mark.parametrize(("field", "use"), USES)
def test_bare_number_warns_once_at_the_callers_line(field: str, use: Callable[[], object]) -> None:
    with pytest.warns(DurationWarning, match=f'`{field}` .* read as milliseconds; write "300ms", "300s"') as caught:
        use()
        use()
    assert [(each.filename, each.lineno) for each in caught] == [(__file__, use.__code__.co_firstlineno)]


def test_async_calls_warn_in_the_caller_and_keep_the_meaning(horolog: Server) -> None:
    async def use(client: AsyncClient) -> None:
        task = await client.submit(TASK | {"delay": 3_600_000})
        assert (await client.change("shop", task.id, {"accept_timeout": 2000})).accept_timeout == "2s"
        await client.submit_many([TASK | {"retry": {"max_age": 60_000}}])
        await client.put_rule("durations", "slow", {"url": horolog.receiver, "backlog_age": 3_600_000})

    with pytest.warns(DurationWarning) as caught:
        asyncio.run(use(AsyncClient(horolog.url)))
    assert [each.filename for each in caught if each.category is DurationWarning] == [__file__] * 4


def test_other_numbers_do_not_warn() -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("error", DurationWarning)
        target: Any = {"queue": "q", "payload": {"delay": 5}}
        FakeClient().submit(TASK | {"delay": 0, "due_at": 5, "retry": {"jitter": 0.5}, "target": target})
        catch_up = {"all": {"window": timedelta(hours=1), "max": 5}}
        Schedules("a").every("@daily", id="a.b", catch_up=catch_up, params={"timeout": 5})
    assert not _duration._warned
