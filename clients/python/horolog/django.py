"""Webhook adapter and worker middleware for Django."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Sequence
from typing import Any

from asgiref.sync import async_to_sync, sync_to_async
from django.db import connections
from django.http import HttpRequest, HttpResponse

from ._job import Job
from ._receive import Call, Fence, Receiver, Reply
from ._threads import is_async, reject_generator, resolve


def receiver(
    secrets: str | Sequence[str] | None, *, fence: Fence = None, allow_unsigned: bool = False
) -> Callable[[Callable[[Call], Any]], Callable[[HttpRequest], Any]]:
    """Turns a webhook handler into a view that needs no CSRF token or login. A coroutine becomes an async view. With
    `secrets=None`, unsigned webhooks are accepted, with a warning unless `allow_unsigned`."""
    checks = Receiver(secrets, fence, allow_unsigned)

    def view(handler: Callable[[Call], Any]) -> Callable[[HttpRequest], Any]:
        def sync_hook(request: HttpRequest) -> HttpResponse:
            try:
                result = reject_generator(handler(checks.check(request.headers, request.body)))
                if inspect.isawaitable(result):
                    return _response(async_to_sync(finish)(result, on_error=sync_to_async(fail)))
                return _response(checks.on_result(result))
            except BaseException as error:
                return _response(fail(error))

        def fail(error: BaseException) -> Reply:
            _roll_back_request()
            return checks.on_error(error)

        async def finish(work: Any, on_error: Callable[[BaseException], Any]) -> Reply:
            # Catches inside the event loop, which a `SystemExit` would otherwise end.
            try:
                return checks.on_result(await resolve(work))
            except asyncio.CancelledError:
                raise
            except BaseException as error:
                reply: Reply = await resolve(on_error(error))
                return reply

        async def async_hook(request: HttpRequest) -> HttpResponse:
            async def handle() -> Any:
                return handler(await sync_to_async(checks.check)(request.headers, request.body))

            return _response(await finish(handle(), on_error=checks.on_error))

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
