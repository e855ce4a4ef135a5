"""Webhook adapter for FastAPI and Starlette."""

import inspect
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import Response

from ._receive import Call, Fence, Receiver


def receiver(
    secrets: str | Sequence[str] | None, *, fence: Fence = None
) -> Callable[[Callable[[Call], Any]], Callable[[Request], Awaitable[Response]]]:
    """Turns a webhook handler into a route: put `@app.post("/hook")` above `@receiver(secrets)`. With `secrets=None`,
    unsigned webhooks are accepted."""
    checks = Receiver(secrets, fence)

    def route(handler: Callable[[Call], Any]) -> Callable[[Request], Awaitable[Response]]:
        async def hook(request: Request) -> Response:
            try:
                call = await run_in_threadpool(checks.check, request.headers, await request.body())
                if inspect.iscoroutinefunction(handler):
                    reply = checks.on_result(await handler(call))
                else:
                    reply = checks.on_result(await run_in_threadpool(handler, call))
            except Exception as error:
                reply = checks.on_error(error)
            return Response(*reply)

        hook.__name__ = handler.__name__
        return hook

    return route
