"""Webhook adapter for Flask."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Sequence
from typing import Any

from flask import Response, request

from ._receive import Call, Fence, Receiver
from ._threads import reject_generator, resolve


def receiver(
    secrets: str | Sequence[str] | None, *, fence: Fence = None, allow_unsigned: bool = False
) -> Callable[[Callable[[Call], Any]], Callable[[], Response]]:
    """Turns a webhook handler into a view: put `@app.post("/hook")` above `@receiver(secrets)`. With `secrets=None`,
    unsigned webhooks are accepted, with a warning unless `allow_unsigned`."""
    checks = Receiver(secrets, fence, allow_unsigned)

    def view(handler: Callable[[Call], Any]) -> Callable[[], Response]:
        def hook() -> Response:
            try:
                result = reject_generator(handler(checks.check(dict(request.headers), request.get_data())))
                reply = checks.on_result(asyncio.run(resolve(result)) if inspect.isawaitable(result) else result)
            except BaseException as error:
                reply = checks.on_error(error)
            return Response(*reply)

        hook.__name__ = getattr(handler, "__name__", type(handler).__name__)
        return hook

    return view
