"""Webhook adapter for FastAPI and Starlette."""

import asyncio
import inspect
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import anyio.from_thread
from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import Response

from ._receive import Call, Fence, Receiver, continuing_trace
from ._threads import is_async, resolve


def receiver(
    secrets: str | Sequence[str] | None, *, fence: Fence = None, allow_unsigned: bool = False
) -> Callable[[Callable[[Call], Any]], Callable[[Request], Awaitable[Response]]]:
    """Turns a webhook handler into a route: put `@app.post("/hook")` above `@receiver(secrets)`. With `secrets=None`,
    unsigned webhooks are accepted, with a warning unless `allow_unsigned`."""
    checks = Receiver(secrets, fence, allow_unsigned, lambda work: anyio.from_thread.run(resolve, work))

    def route(handler: Callable[[Call], Any]) -> Callable[[Request], Awaitable[Response]]:
        _reject_dependencies(handler)

        async def hook(request: Request) -> Response:
            try:
                call = await run_in_threadpool(checks.check, request.headers, await request.body())
                with continuing_trace(request.headers):
                    result = await resolve(handler(call) if is_async(handler) else run_in_threadpool(handler, call))
                return result if isinstance(result, Response) else Response(*checks.on_result(result))
            except asyncio.CancelledError:
                raise
            except BaseException as error:
                return _fail(request, Response(*checks.on_error(error)))

        hook.__name__ = getattr(handler, "__name__", type(handler).__name__)
        return hook

    return route


class _HandlerFailed(Exception):
    def __init__(self, response: Response) -> None:
        self.response = response


def _fail(request: Request, response: Response) -> Response:
    """Sends the response by way of an exception. Otherwise a dependency that yields a transaction would commit it."""
    if "starlette.exception_handlers" not in request.scope:
        return response
    by_class, _by_status = request.scope["starlette.exception_handlers"]
    by_class.setdefault(_HandlerFailed, _respond)
    raise _HandlerFailed(response)


async def _respond(_request: Request, failed: _HandlerFailed) -> Response:
    return failed.response


def _reject_dependencies(handler: Callable[[Call], Any]) -> None:
    for name, parameter in inspect.signature(handler).parameters.items():
        if type(parameter.default).__module__ == "fastapi.params":
            raise TypeError(f"a webhook handler gets only the call, not `{name}`; use the route's `dependencies`")
