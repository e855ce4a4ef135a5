"""The asyncio client."""

from __future__ import annotations

import asyncio
import functools
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterable, Iterator
from typing import Any, Concatenate, ParamSpec, TypeVar

from ._answer import Answer
from ._client import Client, Submitted, Waiting, batches
from ._duration import warn_about_bare_numbers
from ._management import Rule, RuleSettings
from ._models import Patch, Submission, Task, task_of
from ._threads import in_thread, spawn
from ._transport import call_cancelled

P = ParamSpec("P")
T = TypeVar("T")


async def _call(function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Runs a blocking call in a thread. After a cancellation, it finishes its current try but starts no other."""
    cancelled = threading.Event()

    def run() -> T:
        call_cancelled.set(cancelled)
        return function(*args, **kwargs)

    try:
        return await in_thread(run)
    finally:
        cancelled.set()


def _threaded(
    method: Callable[Concatenate[Client, P], T],
) -> Callable[Concatenate[AsyncClient, P], Coroutine[Any, Any, T]]:
    """Turns a method of `Client` into one of `AsyncClient`."""

    @functools.wraps(method)
    async def call(self: AsyncClient, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await _call(method, self._client, *args, **kwargs)

    return call


class BatchResults(AsyncIterator[Submitted]):
    """The results of `AsyncClient.submit_many`, in input order."""

    def __init__(self, submit: Callable[[], Coroutine[Any, Any, list[Submitted]]]) -> None:
        self._submit = submit
        self._task: asyncio.Task[list[Submitted]] | None = None
        self._remaining: Iterator[Submitted] | None = None
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            return  # Outside an event loop, the first read starts the work.
        self._task = spawn(submit())

    def __await__(self) -> Generator[Any, None, list[Submitted]]:
        self._task = self._task or spawn(self._submit())
        return self._task.__await__()

    async def __anext__(self) -> Submitted:
        if self._remaining is None:
            self._remaining = iter(await self)
        for result in self._remaining:
            return result
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """Waits for the submits, and discards their results."""
        await self
        self._remaining = iter(())


class AsyncClient:
    """Asyncio version of `Client`, with the same arguments. Each request in flight has a thread, and concurrent
    submits share requests."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._client = Client(*args, **kwargs)

    async def submit(self, task: Submission, *, timeout: float | None = None) -> Task:
        return task_of(await self._client._submit_async(*self._client._prepare_submit(task), timeout))

    def submit_many(self, tasks: Iterable[Submission], *, timeout: float | None = None) -> BatchResults:
        """Starts submitting at once. `await` the results as a list, or read them with `async for`."""
        if isinstance(tasks, list):
            # The caller may reuse its list before the submits have run, and is then no longer on the stack.
            tasks = list(tasks)
            for task in tasks:
                if isinstance(task, dict):
                    warn_about_bare_numbers(task)

        async def submit() -> list[Submitted]:
            results = []
            for batch in batches(tasks):
                results += await _call(self._client.submit_batch, batch, timeout)
            return results

        return BatchResults(submit)

    async def get(self, app: str, id: str, *, timeout: float | None = None) -> Task:
        return await _call(self._client.get, app, id, timeout=timeout)

    async def cancel(self, app: str, id: str, *, timeout: float | None = None) -> Task:
        return await _call(self._client.cancel, app, id, timeout=timeout)

    async def change(
        self, app: str, id: str, patch: Patch, *, if_match: str | None = None, timeout: float | None = None
    ) -> Task:
        warn_about_bare_numbers(patch)
        return await _call(self._client.change, app, id, patch, if_match=if_match, timeout=timeout)

    async def done(self, app: str, id: str, **end: Any) -> Task:
        return await _call(self._client.done, app, id, **end)

    async def wait(self, app: str, id: str, *, timeout: float | None = None) -> Task:
        waiting = Waiting(app, id, timeout)
        while not (task := await _call(waiting.poll, self._client)):
            await asyncio.sleep(waiting.next_delay())
        return task

    async def request(self, method: str, path: str, body: Any = None, **options: Any) -> Answer:
        return await _call(self._client.request, method, path, body, **options)

    async def put_rule(
        self, app: str, name: str, settings: RuleSettings, *, if_match: str | None = None, timeout: float | None = None
    ) -> Rule:
        warn_about_bare_numbers(settings)
        return await _call(self._client.put_rule, app, name, settings, if_match=if_match, timeout=timeout)

    get_rule = _threaded(Client.get_rule)
    list_rules = _threaded(Client.list_rules)
    delete_rule = _threaded(Client.delete_rule)
    test_rule = _threaded(Client.test_rule)
    put_endpoint = _threaded(Client.put_endpoint)
    get_endpoint = _threaded(Client.get_endpoint)
    list_endpoints = _threaded(Client.list_endpoints)
    delete_endpoint = _threaded(Client.delete_endpoint)
    pause_endpoint = _threaded(Client.pause_endpoint)
    resume_endpoint = _threaded(Client.resume_endpoint)
