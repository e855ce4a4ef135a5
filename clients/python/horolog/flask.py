"""Webhook adapter for Flask."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from flask import Response, request

from ._receive import Call, Fence, Receiver


def receiver(
    secrets: str | Sequence[str] | None, *, fence: Fence = None
) -> Callable[[Callable[[Call], Any]], Callable[[], Response]]:
    """Turns a webhook handler into a view: put `@app.post("/hook")` above `@receiver(secrets)`. With `secrets=None`,
    unsigned webhooks are accepted."""
    checks = Receiver(secrets, fence)

    def view(handler: Callable[[Call], Any]) -> Callable[[], Response]:
        def hook() -> Response:
            try:
                reply = checks.on_result(handler(checks.check(dict(request.headers), request.get_data())))
            except Exception as error:
                reply = checks.on_error(error)
            return Response(*reply)

        hook.__name__ = handler.__name__
        return hook

    return view
