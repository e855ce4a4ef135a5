"""Connects blocking functions and asyncio."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import os
import queue
import threading
from collections.abc import Callable, Coroutine
from typing import Any, ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")

#: A request thread ends after this many seconds without work.
IDLE_TIME = 1.0

#: The event loop holds only weak references to its tasks.
_tasks: set[asyncio.Task[Any]] = set()


def spawn(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    task = asyncio.create_task(work)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


class _Pool:
    """Daemon threads without a limit: a job never waits for another, and a hung one does not block interpreter exit."""

    def __init__(self) -> None:
        self.process = os.getpid()
        self._jobs: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        #: One entry for each idle thread that no job has claimed. A list needs no lock for `append` and `pop`.
        self._idle: list[None] = []

    def start(self, job: Callable[[], None]) -> None:
        if self._claim():
            self._jobs.put(job)
        else:
            threading.Thread(target=self.run, args=([job],), daemon=True).start()

    def run(self, jobs: list[Callable[[], None]]) -> None:
        """Takes its first job out of a list, so that an idle thread holds no reference to it."""
        while True:
            if jobs:
                jobs.pop()()
                self._idle.append(None)
            try:
                jobs.append(self._jobs.get(timeout=IDLE_TIME))
            except queue.Empty:
                if self._claim():
                    return

    def _claim(self) -> bool:
        try:
            self._idle.pop()
        except IndexError:
            return False
        return True


_pool = _Pool()


def start_pooled(job: Callable[[], None]) -> None:
    """Runs a job in an idle thread if there is one, because starting a thread costs more than sending a request."""
    global _pool
    if _pool.process != os.getpid():
        _pool = _Pool()
    _pool.start(job)


def in_thread(function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> asyncio.Future[T]:
    """Like `asyncio.to_thread`, but with the threads of `_Pool`."""
    return _run_in(start_pooled, lambda: function(*args, **kwargs))


def in_own_thread(function: Callable[[], T]) -> asyncio.Future[T]:
    """For handlers, whose thread-local state must not reach the next task."""
    return _run_in(lambda job: threading.Thread(target=job, daemon=True).start(), function)


def _run_in(start: Callable[[Callable[[], None]], None], function: Callable[[], T]) -> asyncio.Future[T]:
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()
    context = contextvars.copy_context()

    def run() -> None:
        try:
            result = context.run(function)
        except BaseException as raised:
            # A future cannot hold StopIteration, and GeneratorExit would close the coroutines that await it.
            error = RuntimeError(repr(raised)) if isinstance(raised, (StopIteration, GeneratorExit)) else raised
            notify_loop(lambda: future.set_exception(error))
        else:
            notify_loop(lambda: future.set_result(result))

    def notify_loop(settle: Callable[[], None]) -> None:
        try:
            loop.call_soon_threadsafe(lambda: None if future.done() else settle())
        except RuntimeError:
            pass  # The loop is closed, so nothing awaits the result.

    try:
        start(run)
    except RuntimeError as error:
        if "interpreter shutdown" not in str(error):
            raise
        # Python 3.12 can refuse new threads in `atexit`, where a background worker sends its last requests.
        run()
    return future


def is_async(function: Callable[..., Any]) -> bool:
    """Returns whether calling the function only creates a coroutine. Other functions may return awaitables too."""
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(type(function).__call__)


async def resolve(result: Any) -> Any:
    """Awaits a handler's result until it is a plain value."""
    while inspect.isawaitable(result):
        result = await result
    return reject_generator(result)


def reject_generator(result: Any) -> Any:
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("the handler returned a generator, whose body would never run")
    return result
