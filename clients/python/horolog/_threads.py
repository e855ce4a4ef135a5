"""Connects blocking functions and asyncio."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable, Coroutine
from typing import Any, ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")

#: The event loop holds only weak references to its tasks.
_tasks: set[asyncio.Task[Any]] = set()


def spawn(work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
    task = asyncio.create_task(work)
    _tasks.add(task)
    task.add_done_callback(_tasks.discard)
    return task


def in_thread(function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> asyncio.Future[T]:
    """Like `asyncio.to_thread`, but uses a dedicated daemon thread: calls never wait for a pool, and a hung call does
    not block interpreter exit."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()
    context = contextvars.copy_context()

    def run() -> None:
        try:
            result = context.run(function, *args, **kwargs)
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
        threading.Thread(target=run, daemon=True).start()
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
