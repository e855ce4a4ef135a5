"""Webhook adapter and worker middleware for Django."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Sequence
from typing import Any

from asgiref.sync import async_to_sync, sync_to_async
from django.db import connections
from django.http import HttpRequest, HttpResponse
from django.http.response import HttpResponseBase

from ._job import Job
from ._receive import Call, Fence, Receiver, Reply, continuing_trace
from ._threads import is_async, reject_generator, resolve


def receiver(
    secrets: str | Sequence[str] | None, *, fence: Fence = None, allow_unsigned: bool = False
) -> Callable[[Callable[[Call], Any]], Callable[..., Any]]:
    """Turns a webhook handler into a view that needs no CSRF token or login. A coroutine becomes an async view. With
    `secrets=None`, unsigned webhooks are accepted, with a warning unless `allow_unsigned`."""
    checks = Receiver(secrets, fence, allow_unsigned, lambda work: async_to_sync(resolve)(work))

    def view(handler: Callable[[Call], Any]) -> Callable[..., Any]:
        def sync_hook(request: HttpRequest, *_path: Any, **_named: Any) -> HttpResponseBase:
            try:
                with continuing_trace(request.headers):
                    result = reject_generator(handler(checks.check(request.headers, request.body)))
                    if inspect.isawaitable(result):
                        return async_to_sync(finish)(result, on_error=sync_to_async(fail))
                return succeed(result)
            except BaseException as error:
                return _response(fail(error))

        def succeed(result: Any) -> HttpResponseBase:
            return result if isinstance(result, HttpResponseBase) else _response(checks.on_result(result))

        def fail(error: BaseException) -> Reply:
            _roll_back_request()
            return checks.on_error(error)

        async def finish(work: Any, on_error: Callable[[BaseException], Any]) -> HttpResponseBase:
            # Catches inside the event loop, which a `SystemExit` would otherwise end.
            try:
                return succeed(await resolve(work))
            except asyncio.CancelledError:
                raise
            except BaseException as error:
                return _response(await resolve(on_error(error)))

        async def async_hook(request: HttpRequest, *_path: Any, **_named: Any) -> HttpResponseBase:
            async def handle() -> Any:
                return handler(await sync_to_async(checks.check)(request.headers, request.body))

            with continuing_trace(request.headers):
                return await finish(handle(), on_error=checks.on_error)

        hook: Any = async_hook if is_async(handler) else sync_hook
        hook.__name__ = getattr(handler, "__name__", type(handler).__name__)
        # The attributes that Django's decorators set. Before Django 5, `csrf_exempt` would make an async view sync.
        hook.csrf_exempt, hook.login_required = True, False
        return hook  # type: ignore[no-any-return]

    return view


def close_connections(_job: Job, call_next: Callable[[], Any]) -> Any:
    """Middleware for `Worker.use_sync`. Each plain handler has its own thread, and so its own database connections."""
    try:
        return call_next()
    finally:
        connections.close_all()


def _roll_back_request() -> None:
    """`ATOMIC_REQUESTS` would commit the writes of a failed handler, because its exception becomes a response."""
    for connection in connections.all(initialized_only=True):
        if connection.settings_dict["ATOMIC_REQUESTS"] and connection.in_atomic_block:
            connection.set_rollback(True)


def _response(reply: Reply) -> HttpResponse:
    return HttpResponse(reply.body, status=reply.status, headers=reply.headers)
