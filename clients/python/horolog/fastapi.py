"""Webhook adapter for FastAPI and Starlette."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import Response

from ._receive import Call, Fence, Receiver
from ._threads import is_async, resolve


def receiver(
    secrets: str | Sequence[str] | None, *, fence: Fence = None, allow_unsigned: bool = False
) -> Callable[[Callable[[Call], Any]], Callable[[Request], Awaitable[Response]]]:
    """Turns a webhook handler into a route: put `@app.post("/hook")` above `@receiver(secrets)`. With `secrets=None`,
    unsigned webhooks are accepted, with a warning unless `allow_unsigned`."""
    checks = Receiver(secrets, fence, allow_unsigned)

    def route(handler: Callable[[Call], Any]) -> Callable[[Request], Awaitable[Response]]:
        async def hook(request: Request) -> Response:
            try:
                call = await run_in_threadpool(checks.check, request.headers, await request.body())
                result = handler(call) if is_async(handler) else await run_in_threadpool(handler, call)
                reply = checks.on_result(await resolve(result))
            except asyncio.CancelledError:
                raise
            except BaseException as error:
                reply = checks.on_error(error)
            return Response(*reply)

        hook.__name__ = getattr(handler, "__name__", type(handler).__name__)
        return hook

    return route
