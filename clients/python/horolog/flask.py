"""Webhook adapter for Flask."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Sequence
from typing import Any

from flask import Response, request
from werkzeug.wrappers import Response as BaseResponse

from ._receive import Call, Fence, Receiver, continuing_trace
from ._threads import reject_generator, resolve


def receiver(
    secrets: str | Sequence[str] | None, *, fence: Fence = None, allow_unsigned: bool = False
) -> Callable[[Callable[[Call], Any]], Callable[..., Any]]:
    """Turns a webhook handler into a view: put `@app.post("/hook")` above `@receiver(secrets)`. With `secrets=None`,
    unsigned webhooks are accepted, with a warning unless `allow_unsigned`."""
    checks = Receiver(secrets, fence, allow_unsigned, _block_on)

    def view(handler: Callable[[Call], Any]) -> Callable[..., Any]:
        def hook(**_path_parameters: Any) -> Any:
            try:
                call = checks.check(dict(request.headers), request.get_data())
                with continuing_trace(call.headers):
                    result = reject_generator(handler(call))
                    result = _block_on(result) if inspect.isawaitable(result) else result
                return result if _is_response(result) else Response(*checks.on_result(result))
            except BaseException as error:
                return Response(*checks.on_error(error))

        hook.__name__ = getattr(handler, "__name__", type(handler).__name__)
        return hook

    return view


def _block_on(work: Any) -> Any:
    return asyncio.run(resolve(work))


def _is_response(result: Any) -> bool:
    """Recognizes a response, and Flask's `(body, status)` form of an error response."""
    match result:
        case BaseResponse() | tuple([BaseResponse(), *_]):
            return True
        case tuple([str() | bytes() | dict(), int(status), *headers]):
            return 400 <= status < 600 and len(headers) <= 1
    return False
