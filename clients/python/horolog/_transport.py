"""HTTP transport. Retries with backoff and fails over to other nodes when that is safe and may help."""

from __future__ import annotations

import json
import os
import random
import ssl
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import datetime
from email.message import Message
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from typing import Any
from urllib.parse import urlsplit

from ._errors import HorologError, TooFast, Unavailable, Unknown, Unreachable, error_of, is_retryable
from ._json import to_json

DEFAULT_SERVER = "http://127.0.0.1:7400"
#: Total timeout of a request, including retries, in seconds. Longer than a leader election.
TIMEOUT = 15.0
#: Timeout for one try, so that an unresponsive node leaves time to try the others.
TRY_TIMEOUT = 5.0
BACKOFF_MIN = 0.1
BACKOFF_MAX = 5.0
#: Connections idle for longer are not reused, because the server may be about to close them.
IDLE_MAX = 30.0

#: Set once the coroutine that awaits this thread's call is cancelled.
call_cancelled: ContextVar[threading.Event | None] = ContextVar("horolog_call_cancelled", default=None)


class CallCancelled(Exception):
    """Ends the thread of a cancelled call."""


@dataclass(frozen=True)
class Answer:
    status: int
    headers: Message
    body: Any
    #: The body as it was received.
    raw: bytes = field(default=b"", repr=False, compare=False)


class _Node:
    """A node's address and its pool of idle connections."""

    def __init__(self, url: str, tls: ssl.SSLContext | None) -> None:
        parts = urlsplit(url)
        if parts.scheme not in ("http", "https") or not parts.hostname:
            raise ValueError(f"`servers`: {url!r} is not a URL such as {DEFAULT_SERVER}")
        self.url = url.rstrip("/")
        self._host, self._port, self._prefix = parts.hostname, parts.port, parts.path.rstrip("/")
        self._tls = (tls or ssl.create_default_context()) if parts.scheme == "https" else None
        self._idle: deque[tuple[HTTPConnection, float, int]] = deque()
        #: After a failure, the node is avoided until this time.
        self.until = 0.0

    def _connection(self, timeout: float) -> HTTPConnection:
        try:
            while True:
                connection, since, process = self._idle.pop()
                # After a fork the connection belongs to the parent.
                if time.monotonic() - since < IDLE_MAX and process == os.getpid():
                    return connection
                connection.close()
        except IndexError:
            return self._connect(timeout)

    def _connect(self, timeout: float) -> HTTPConnection:
        connection = (
            HTTPSConnection(self._host, self._port, timeout=timeout, context=self._tls)
            if self._tls
            else HTTPConnection(self._host, self._port, timeout=timeout)
        )
        try:
            connection.connect()
        except ssl.SSLError as error:
            raise Unreachable(f"{self.url}: {error}") from error
        except OSError as error:
            raise Unavailable(f"{self.url}: {error}") from error
        return connection

    def send(
        self, method: str, path: str, headers: Mapping[str, str], body: bytes | None, timeout: float, repeatable: bool
    ) -> tuple[int, Message, bytes]:
        deadline = time.monotonic() + timeout
        connection = self._connection(timeout) if repeatable else self._connect(timeout)
        try:
            connection.sock.settimeout(max(0.001, deadline - time.monotonic()))
            connection.request(method, self._prefix + path, body, dict(headers))
            response = connection.getresponse()
            data = response.read()
        except (OSError, HTTPException) as error:
            connection.close()
            # The other pooled connections are probably closed too.
            self._idle.clear()
            raise Unknown(f"{self.url}: {error or type(error).__name__}") from error
        if response.will_close:
            connection.close()
        else:
            self._idle.append((connection, time.monotonic(), os.getpid()))
        return response.status, response.headers, data


class Transport:
    def __init__(
        self,
        servers: str | Sequence[str] | None = None,
        token: str | None = None,
        *,
        timeout: float = TIMEOUT,
        tls: ssl.SSLContext | None = None,
        traceparent: Callable[[], str | None] | None = None,
    ) -> None:
        """Defaults to HOROLOG_SERVER and HOROLOG_TOKEN, or else a node on localhost. A string may hold several URLs,
        separated by commas. `traceparent` returns the current W3C trace context for a submit."""
        servers = servers or os.environ.get("HOROLOG_SERVER", "")
        if isinstance(servers, str):
            servers = [url.strip() for url in servers.split(",") if url.strip()] or [DEFAULT_SERVER]
        self._nodes = [_Node(url, tls) for url in servers]
        self._traceparent = traceparent
        # A token from a file often ends with a line break.
        token = (token or os.environ.get("HOROLOG_TOKEN", "")).strip()
        if not token.isprintable():
            raise ValueError("the token contains a control character")
        self._headers = {"authorization": f"Bearer {token}"} if token else {}
        self.timeout = timeout

    def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        lines: str | None = None,
        headers: Mapping[str, str] | None = None,
        repeatable: bool = True,
        timeout: float | None = None,
        try_timeout: float = TRY_TIMEOUT,
        single_round: bool = False,
    ) -> Answer:
        """Sends an arbitrary API request. `lines` is an NDJSON body to send instead of `body`. Unless `repeatable`, a
        request that may have reached the server is not retried. `try_timeout` limits each try. With
        `single_round`, the request fails after as many tries as there are nodes."""
        kind, text = ("application/json", None if body is None else to_json(body))
        if lines is not None:
            kind, text = "application/x-ndjson", lines
        headers = {**self._headers, **(headers or {}), **({"content-type": kind} if text is not None else {})}
        data = None if text is None else text.encode()
        deadline = time.monotonic() + (self.timeout if timeout is None else timeout)
        unknown = False
        tries = 0
        while True:
            node = min(self._nodes, key=lambda node: node.until)
            try:
                try_limit = min(max(0.001, deadline - time.monotonic()), try_timeout)
                response = _parse_response(node.url, *node.send(method, path, headers, data, try_limit, repeatable))
                node.until = 0.0
                return response
            except HorologError as error:
                unknown = unknown or isinstance(error, Unknown)
                if not is_retryable(error) or (isinstance(error, Unknown) and not repeatable):
                    raise
                now = time.monotonic()
                delay = max(error.retry_after, backoff(tries // len(self._nodes)))
                node.until = now + delay
                # Fail over immediately, unless the cluster is overloaded.
                next_available = max(0.0, min(node.until for node in self._nodes) - now)
                wait = delay if isinstance(error, TooFast) else next_available
                if now + wait >= deadline or (single_round and tries + 1 >= len(self._nodes)):
                    if unknown and not isinstance(error, Unknown):
                        # The last try had no effect, but an earlier one may have.
                        raise Unknown(str(error), error.problem) from error
                    raise
            sleep_before_retry(wait)
            tries += 1


def sleep_before_retry(seconds: float) -> None:
    """A cancelled call must not be retried: it could overwrite what its caller has written since."""
    if (call_cancelled.get() or threading.Event()).wait(seconds):
        raise CallCancelled


def backoff(tries: int) -> float:
    """Returns an exponential backoff delay with jitter, in seconds."""
    return min(BACKOFF_MAX, BACKOFF_MIN * 2.0 ** min(tries, 32)) * random.uniform(0.5, 1)


def to_datetime(text: str) -> datetime:
    # Python 3.10 cannot parse the `Z` suffix.
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


def _parse_response(url: str, status: int, headers: Message, data: bytes) -> Answer:
    kind = headers.get_content_type()
    if status >= 300:
        if kind == "application/problem+json":
            raise error_of(json.loads(data))
        # Not a problem document, so the response came from a proxy.
        title = f"{url} returned {status}"
        after = headers.get("retry-after", "")
        detail = data[:200].decode(errors="replace")
        retry_after = int(after) if after.isdecimal() else None
        raise error_of({"title": title, "status": status, "detail": detail, "retry_after": retry_after})
    if kind == "application/x-ndjson":
        return Answer(status, headers, [json.loads(line) for line in data.splitlines() if line])
    return Answer(status, headers, json.loads(data) if data else None, data)
