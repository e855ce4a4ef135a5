"""The worker's public interface: registers handlers, and starts and stops runs."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import functools
import logging
import math
import os
import signal
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, TypeVar

from ._async import AsyncClient
from ._client import Client
from ._definition import TaskDefinition
from ._handlers import Handler, Handlers, Layer
from ._ids import uuid
from ._job import Job
from ._reconcile import check_revision
from ._schedules import Schedules
from ._session import Health, Session
from ._signals import stop_on_signals
from ._threads import resolve

DEFAULT_SLOTS = 10
#: In seconds.
DEFAULT_GRACE = 30.0
#: A Ctrl-C counts as a second one only after this many seconds, because a wrapper may forward the first one too.
REPEATED_INTERRUPT_DELAY = 0.5

log = logging.getLogger("horolog")
F = TypeVar("F", bound=Callable[..., Any])
P = TypeVar("P")
R = TypeVar("R")
Middleware = TypeVar("Middleware", bound=Callable[[Job, Callable[[], Awaitable[Any]]], Awaitable[Any]])
SyncMiddleware = TypeVar("SyncMiddleware", bound=Callable[[Job, Callable[[], Any]], Any])


class Worker:
    """Runs tasks from queues, up to `slots` at a time. Functions run in threads, coroutines in the event loop.

    Up to 1 KiB of a handler's return value is stored with the task; an exception fails the attempt. `queues` are polled
    in addition to those passed to `on`, for tasks that invoke a method. After `stop`, running tasks may continue for
    `grace` seconds.

    A worker outlasts outages, and fails only if horolog rejects it. It then logs the error, lets its running tasks end,
    and passes the error to `on_failure`, a function or coroutine function that runs in its event loop."""

    def __init__(
        self,
        client: Client | AsyncClient,
        *,
        slots: int = DEFAULT_SLOTS,
        queues: Iterable[str] = (),
        grace: float = DEFAULT_GRACE,
        on_failure: Callable[[BaseException], object] | None = None,
    ) -> None:
        #: Unique per process and run, so that no other worker inherits its leases.
        self.id = uuid()
        self._process = os.getpid()
        self._client = client._client if isinstance(client, AsyncClient) else client
        self._slots, self._grace = slots, grace
        self.on_failure = on_failure
        self._handlers = Handlers()
        self._handlers.queues.update(queues)
        self._declarations: list[Callable[[], object]] = []
        self._session: Session | None = None
        self._thread: threading.Thread | None = None
        self._thread_error: BaseException | None = None

    def on(self, queue: str) -> Callable[[F], F]:
        """Registers the handler for a queue: `@worker.on("mail")`."""

        def register(handler: F) -> F:
            self._handlers.add(Handler(handler), queue=queue)
            return handler

        return register

    def on_invoke(self, method: str) -> Callable[[F], F]:
        """Registers the handler for tasks that invoke `method`, such as `stock.take`, from any queue. The handler
        receives the job, followed by the task's arguments."""

        def register(handler: F) -> F:
            self._handlers.add(Handler(handler), method=method)
            return handler

        return register

    def handle(self, task: TaskDefinition[P]) -> Callable[[Callable[[Job[P]], R]], Callable[[Job[P]], R]]:
        """Registers the handler for a typed task. Raises if its name, or its queue if it has no name, is taken."""

        def register(handler: Callable[[Job[P]], R]) -> Callable[[Job[P]], R]:
            self._handlers.add(Handler(handler, task._decoder), queue=task.queue, method=task.name)
            return handler

        return register

    def use(self, middleware: Middleware) -> Middleware:
        """Wraps every handler in `async def middleware(job, call_next)`. The first middleware is the outermost. What it
        returns or raises becomes the outcome, so `return await call_next()`."""
        self._handlers.middleware.append(Layer(middleware, blocking=False))
        return middleware

    def use_sync(self, middleware: SyncMiddleware) -> SyncMiddleware:
        """Like `use`, for a plain function whose `call_next` blocks. It shares its thread with a plain handler, unless
        an async middleware lies between them."""
        self._handlers.middleware.append(Layer(middleware, blocking=True))
        return middleware

    def serve(self, schedules: Schedules) -> None:
        """Registers the handlers of these schedules."""
        for queue, method, handler in schedules.functions:
            self._handlers.add(Handler(handler), queue=queue, method=method)

    def declare(self, schedules: Schedules, *, revision: int | None = None) -> None:
        """Like `serve`, and the running worker also applies the schedules as soon as the cluster is reachable."""
        check_revision(revision)
        self.serve(schedules)
        self._declarations.append(functools.partial(schedules.apply, self._client, revision=revision))

    def health(self) -> Health:
        """Reports whether the worker can take tasks. Thread-safe."""
        session = self._session if self._session and self._session.error else self._active_session()
        return session.health() if session else Health(False, "the worker is not running", self._slots, 0)

    def stop(self) -> None:
        """Stops fetching tasks. The run ends once the running tasks have finished or been released. Thread-safe."""
        if session := self._active_session():
            session.stop()

    def run(self, *, signals: bool = True) -> None:
        """Runs until `stop` or, with `signals` in the main thread, SIGTERM or SIGINT. Raises if the server rejects the
        worker, as for an invalid token, or a declared schedule."""
        asyncio.run(self.run_async(signals=signals and threading.current_thread() is threading.main_thread()))

    async def run_async(self, *, signals: bool | None = None) -> None:
        """Like `run`, but in the current event loop. By default, it takes the signals only if the program has no
        SIGTERM handler of its own."""
        interrupted_at = math.inf

        def stop(number: int) -> None:
            nonlocal interrupted_at
            self.stop()
            if number == signal.SIGINT:
                interrupted_at = min(interrupted_at, time.monotonic())
                if time.monotonic() >= interrupted_at + REPEATED_INTERRUPT_DELAY and self._session:
                    self._session.end_grace()

        with stop_on_signals(stop, signals):
            await self._run(self._new_session())

    @contextlib.asynccontextmanager
    async def running(self, _app: object = None, /) -> AsyncIterator[None]:
        """Runs the worker during an `async with` block, or as `FastAPI(lifespan=worker.running)`. Takes no signals. An
        error that stops the worker is logged at once, and raised at the end of the block."""
        session = self._new_session()
        task = asyncio.create_task(self._run(session))
        try:
            yield
        finally:
            session.stop()
            await task

    def start(self) -> None:
        """Runs the worker in a background thread, until `stop` or the interpreter's normal exit. Takes no signals."""
        session = self._new_session()

        def run() -> None:
            try:
                asyncio.run(self._run(session))
            except BaseException as error:
                if self._session is session:
                    self._thread_error = error
                # A `sys.exit` in an asyncio task ends the event loop, and would end this thread without a word.
                if session.error is None:
                    session.fail(error)
                    asyncio.run(self._report_failure(error))
            finally:
                atexit.unregister(stop_at_exit)

        def stop_at_exit() -> None:
            if thread.is_alive():
                session.stop()
                thread.join()

        self._thread_error = None
        self._thread = thread = threading.Thread(target=run, name="horolog-worker", daemon=True)
        atexit.register(stop_at_exit)
        thread.start()

    def join(self) -> None:
        """Waits for the end of the run that `start` began, and raises the error that stopped it, if any."""
        if self._thread:
            self._thread.join()
        if self._thread_error:
            raise self._thread_error

    async def _run(self, session: Session) -> None:
        try:
            await session.run(self._declarations)
        except Exception as error:
            session.fail(error)
            await self._report_failure(error)
            raise

    async def _report_failure(self, error: BaseException) -> None:
        try:
            if self.on_failure:
                await resolve(self.on_failure(error))
        except Exception:
            log.exception("`on_failure` raised an exception")

    def _active_session(self) -> Session | None:
        # A session does not survive a fork.
        return self._session if self._session and not self._session.finished and self._process == os.getpid() else None

    def _new_session(self) -> Session:
        if not self._handlers.queues:
            raise ValueError("the worker has no queue: use `on`, or the argument `queues`")
        if self._active_session():
            raise RuntimeError("the worker is already running")
        if self._session or self._process != os.getpid():
            self.id, self._process = uuid(), os.getpid()
        self._session = Session(self._client, self.id, self._handlers, self._slots, self._grace)
        return self._session
