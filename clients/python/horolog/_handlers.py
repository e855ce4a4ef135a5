"""A worker's handlers and middleware, and the execution of a task by them."""

from __future__ import annotations

import asyncio
import dataclasses
import inspect
import logging
from collections.abc import Awaitable, Callable
from typing import Any, NamedTuple

from ._errors import Retry, Snooze
from ._job import Job, inherited_traceparent, job_of
from ._json import PayloadDecoder
from ._outcome import Settlement, WorkerError, failure, success, unwrap
from ._threads import in_own_thread, is_async, reject_generator, resolve

log = logging.getLogger("horolog")


class Handler(NamedTuple):
    function: Callable[..., Any]
    #: Set for typed tasks.
    decoder: PayloadDecoder[Any] | None = None


class Layer(NamedTuple):
    """One middleware. A blocking one runs in a thread, and gets a `call_next` that blocks too."""

    function: Callable[[Job, Any], Any]
    blocking: bool


class Handlers:
    def __init__(self) -> None:
        self.queues: set[str] = set()
        self.middleware: list[Layer] = []
        self._by_queue: dict[str, Handler] = {}
        self._by_method: dict[str, Handler] = {}

    def add(self, handler: Handler, *, queue: str | None = None, method: str | None = None) -> None:
        """Registers the handler for the method or, without one, for the queue. Typed handlers cannot be replaced."""
        handlers, key = (self._by_queue, queue or "") if method is None else (self._by_method, method)
        if key in handlers and (handler.decoder or handlers[key].decoder):
            raise ValueError(f"{key} already has a handler")
        handlers[key] = handler
        if queue is not None:
            self.queues.add(queue)

    def find(self, task: dict[str, Any]) -> Handler | None:
        invoke = task.get("invoke")
        return self._by_method.get(invoke["name"]) if invoke else self._by_queue.get(task["queue"])


class Execution:
    """One run of a task's handler inside the middleware."""

    def __init__(self, handlers: Handlers, task: dict[str, Any]) -> None:
        self.job = job_of(task)
        self._task = task
        self._handler = handlers.find(task)
        self._layers = list(handlers.middleware)
        self._loop = asyncio.get_running_loop()
        self._coroutines: set[asyncio.Task[Any]] = set()
        self._abandoned = False

    def stop(self) -> None:
        """Sends the stop signal, once, so that a second cause does not interrupt the clean-up."""
        if not self.job.stopped.is_set():
            self.job.stopped.set()
            for task in self._coroutines:
                task.cancel()

    def abandon(self) -> None:
        """Stops the handler and no longer waits for its thread, so that the event loop can close."""
        self._abandoned = True
        self.job.stopped.set()
        for task in self._coroutines:
            task.cancel()

    async def run(self) -> Settlement:
        """Returns the outcome once the handler has ended. Needs an asyncio task of its own, which `stop` cancels."""
        job, lease = self.job, self._task["lease"]
        inherited_traceparent.set(job.traceparent)
        result, error = await self._capture(lambda: self._enter(0))
        if error is None:
            return success(lease, result)
        if not job.stopped.is_set() and not isinstance(unwrap(error), (Retry, Snooze)):
            log.warning("%s/%s failed in attempt %d", job.app, job.id, job.attempt, exc_info=error)
        return {**failure(lease, error), **job._reported.latest}

    async def _capture(self, start: Callable[[], Any]) -> tuple[Any, BaseException | None]:
        """Returns the result or the exception. A `SystemExit` that left an asyncio task would end the event loop."""
        task = asyncio.current_task()
        assert task
        self._coroutines.add(task)
        try:
            work = start()
            if self.job.stopped.is_set() and inspect.iscoroutine(work):
                work.close()
                raise asyncio.CancelledError
            return await resolve(work), None
        except BaseException as error:
            return None, error
        finally:
            self._coroutines.discard(task)

    def _bind(self, index: int) -> tuple[Callable[[], Any], bool]:
        """Returns the call of a middleware, or of the handler after the last one, and whether it may block."""
        if index < len(self._layers):
            function, blocking = self._layers[index]
            enter = self._enter_from_thread if blocking else self._enter
            return lambda: function(self.job, lambda: enter(index + 1)), blocking
        invoke = self._task.get("invoke")
        if not self._handler:
            raise WorkerError(
                f"this worker has no method {invoke['name']}"
                if invoke
                else f"this worker runs tasks of the queue {self.job.queue} only if they name a method"
            )
        handler, decoder = self._handler
        if decoder:
            typed = dataclasses.replace(self.job, payload=decoder.decode(self.job.payload))
            return lambda: handler(typed), not is_async(handler)
        # A long is encoded as a string.
        arguments = [
            int(argument["value"]) if argument["type"] == "long" else argument["value"]
            for argument in (invoke["arguments"] if invoke else ())
        ]
        return lambda: handler(self.job, *arguments), not is_async(handler)

    async def _enter(self, index: int) -> Any:
        call, blocking = self._bind(index)
        return await resolve(await self._join(in_own_thread(call)) if blocking else call())

    def _enter_from_thread(self, index: int) -> Any:
        """Blocking layers share a thread, so that middleware can manage thread-local state such as connections."""
        call, blocking = self._bind(index)
        if not blocking:
            return self._await_from_thread(call)
        result = call()
        return self._await_from_thread(lambda: result) if inspect.isawaitable(result) else reject_generator(result)

    def _await_from_thread(self, start: Callable[[], Awaitable[Any]]) -> Any:
        result, error = asyncio.run_coroutine_threadsafe(self._capture(start), self._loop).result()
        if error is not None:
            raise error
        return result

    async def _join(self, thread: asyncio.Future[Any]) -> Any:
        """Waits for a thread. It cannot be cancelled and keeps its slot, so a cancellation takes effect at its end."""
        cancelled = None
        while not thread.done():
            try:
                await asyncio.wait([thread])
            except asyncio.CancelledError as error:
                if self._abandoned:
                    thread.cancel()
                    raise
                cancelled = error
        if cancelled is None:
            return thread.result()
        if thread.exception() is None and inspect.iscoroutine(thread.result()):
            thread.result().close()
        raise cancelled
