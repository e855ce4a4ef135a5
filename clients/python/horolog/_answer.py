"""Tells horolog's answers from foreign responses, such as a gateway's error page or a sign-in form."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from email.message import Message
from functools import lru_cache
from typing import Any

from ._errors import HorologError, error_of, foreign_error_of
from ._http import Response
from ._json import from_json

JSON = "application/json"
NDJSON = "application/x-ndjson"
PROBLEM = "application/problem+json"
#: How much of a foreign response an error message quotes.
EXCERPT_BYTES_MAX = 120

#: Given the bodies of a successful response and of its request, returns whether the response is horolog's.
Shape = Callable[[Any, Any], bool]


@dataclass(frozen=True)
class Answer:
    status: int
    headers: Message
    body: Any
    #: The body as it was received.
    raw: bytes = field(default=b"", repr=False, compare=False)


def answer_of(url: str, method: str, path: str, sent: Any, response: Response) -> Answer:
    """Returns horolog's successful answer to a request with the body `sent`, and raises for any other response."""
    route = path.partition("?")[0]
    if 200 <= response.status < 300:
        body = _parse(response)
        if _shape_of(method, route)(body, sent):
            return Answer(response.status, response.headers, body, response.data)
    raise error_in(url + route, response)


def error_in(url: str, response: Response) -> HorologError:
    """Returns the error for a response that is not the expected success."""
    if response.status >= 400 and response.media_type == PROBLEM and _is_problem(problem := _parse(response)):
        return error_of(problem)
    text = response.data[:EXCERPT_BYTES_MAX].decode(errors="replace")
    excerpt = " ".join("".join(each if each.isprintable() else " " for each in text).split())
    message = f"{url} returned {response.status}, and the response is not from horolog"
    after = response.headers.get("retry-after", "")
    retry_after = int(after) if re.fullmatch(r"[0-9]{1,9}", after) else None
    return foreign_error_of(response.status, f"{message}: {excerpt}" if excerpt else message, retry_after)


def _parse(response: Response) -> Any:
    """Returns None for a body that is not JSON."""
    try:
        if response.media_type == NDJSON:
            return [from_json(line) for line in response.data.splitlines() if line]
        return from_json(response.data) if response.media_type in (JSON, PROBLEM) else None
    except (ValueError, RecursionError):
        return None


def _has(value: Any, *names: str) -> bool:
    return isinstance(value, dict) and all(map(value.__contains__, names))


def _lists(value: Any, name: str, *names: str) -> bool:
    return _has(value, name) and isinstance(value[name], list) and all(_has(each, *names) for each in value[name])


def _is_problem(value: Any) -> bool:
    return _has(value, "type", "status") and str(value["type"]).startswith("/problems/")


def _is_task(body: Any, _sent: Any) -> bool:
    return _has(body, "id", "stage")


def _is_schedule(body: Any, _sent: Any) -> bool:
    # A dry run has no `id`.
    return _has(body, "id") or _has(body, "next")


def _is_batch(body: Any, _sent: Any) -> bool:
    return isinstance(body, list) and all(_is_problem(line) or _has(line, "status", "id") for line in body)


def _answers_leases(body: Any, name: str, items: list[Any] | None) -> bool:
    """Items that an otherwise valid answer leaves out are sent again."""
    if not _lists(body, name, "lease"):
        return False
    answered = {str(result["lease"]) for result in body[name]}
    return not items or (bool(answered) and answered <= {item["lease"] for item in items})


def _is_poll(body: Any, sent: Any) -> bool:
    return _lists(body, "tasks", "lease", "until") and _answers_leases(body, "settled", sent.get("settle"))


_SHAPES: list[tuple[str, Shape]] = [
    (r"POST /v1/tasks|(GET|PATCH|DELETE) /v1/tasks/[^/]+/[^/]+|POST /v1/tasks/[^/]+/[^/]+/done", _is_task),
    (r"POST /v1/tasks/batch", _is_batch),
    (r"POST /v1/leases", _is_poll),
    (r"POST /v1/leases/(settle|extend)", lambda body, sent: _answers_leases(body, "leases", sent.get("leases"))),
    (r"GET /v1/schedules", lambda body, _: _lists(body, "schedules", "id")),
    (r"POST /v1/schedules|(GET|PUT|PATCH|DELETE) /v1/schedules/(?!forecast$)[^/]+", _is_schedule),
    (r"GET /v1/apps/[^/]+/endpoints", lambda body, _: _lists(body, "endpoints", "name")),
    (r"GET /v1/notification-rules", lambda body, _: _lists(body, "rules", "name")),
    (r"POST /v1/apps/[^/]+/notification-rules/[^/]+/test", _is_task),
    (r"\w+ /v1/apps/[^/]+/(endpoints|notification-rules)/.+", lambda body, _: _has(body, "name", "settings")),
    (r"(?!HEAD)\w+ /v1/(?!backup$).*", lambda body, _: body is not None),
]
_ROUTES = [(re.compile(pattern), shape) for pattern, shape in _SHAPES]


@lru_cache
def _shape_of(method: str, route: str) -> Shape:
    request = f"{method} {route}"
    for pattern, shape in _ROUTES:
        if pattern.fullmatch(request):
            return shape
    # Probes, metrics and backups are not JSON.
    return lambda _body, _sent: True
