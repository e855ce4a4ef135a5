"""The ways in which an application may write one handler."""

import asyncio
import functools
from collections.abc import Callable
from typing import Any

Handler = Callable[[Any], Any]
Style = Callable[[Handler], Handler]


def plain(body: Handler) -> Handler:
    return body


def coroutine(body: Handler) -> Handler:
    async def handler(argument: Any) -> Any:
        await asyncio.sleep(0)
        return body(argument)

    return handler


def decorated(body: Handler) -> Handler:
    inner = coroutine(body)
    return functools.wraps(inner)(lambda argument: inner(argument))


def callable_object(body: Handler) -> Handler:
    class Callable:
        async def __call__(self, argument: Any) -> Any:
            return await coroutine(body)(argument)

    return Callable()


STYLES: list[Style] = [plain, coroutine, decorated, callable_object]
