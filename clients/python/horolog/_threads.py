"""Runs blocking functions from asyncio."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
T = TypeVar("T")


async def in_thread(function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Like `asyncio.to_thread`, but uses a dedicated daemon thread: calls never wait for a pool, and a hung call does
    not block interpreter exit."""
    loop = asyncio.get_running_loop()
    future: asyncio.Future[T] = loop.create_future()

    def run() -> None:
        try:
            result = function(*args, **kwargs)
        except BaseException as raised:
            # A future cannot hold StopIteration.
            error = RuntimeError("StopIteration") if isinstance(raised, StopIteration) else raised
            notify_loop(lambda: future.set_exception(error))
        else:
            notify_loop(lambda: future.set_result(result))

    def notify_loop(settle: Callable[[], None]) -> None:
        try:
            loop.call_soon_threadsafe(lambda: None if future.done() else settle())
        except RuntimeError:
            pass  # The loop is closed, so nothing awaits the result.

    threading.Thread(target=run, daemon=True).start()
    return await future
