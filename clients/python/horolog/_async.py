"""The asyncio client."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import Any

from ._client import FINAL_STAGES, Client, Submitted, batches, poll_delays
from ._models import Patch, Submission, Task
from ._threads import in_thread
from ._transport import Answer


class AsyncClient:
    """Asyncio version of `Client`, with the same arguments. Each call runs in its own thread."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        self._client = Client(*args, **kwargs)

    async def submit(self, task: Submission, *, timeout: float | None = None) -> Task:
        return await in_thread(self._client.submit, task, timeout=timeout)

    async def submit_many(
        self, tasks: Iterable[Submission], *, timeout: float | None = None
    ) -> AsyncIterator[Submitted]:
        for batch in batches(tasks):
            for result in await in_thread(self._client.submit_batch, batch, timeout):
                yield result

    async def get(self, app: str, id: str, *, timeout: float | None = None) -> Task:
        return await in_thread(self._client.get, app, id, timeout=timeout)

    async def cancel(self, app: str, id: str, *, timeout: float | None = None) -> Task:
        return await in_thread(self._client.cancel, app, id, timeout=timeout)

    async def change(
        self, app: str, id: str, patch: Patch, *, if_match: str | None = None, timeout: float | None = None
    ) -> Task:
        return await in_thread(self._client.change, app, id, patch, if_match=if_match, timeout=timeout)

    async def done(self, app: str, id: str, **end: Any) -> Task:
        return await in_thread(self._client.done, app, id, **end)

    async def wait(self, app: str, id: str, *, timeout: float | None = None) -> Task:
        for delay in poll_delays(timeout):
            task = await self.get(app, id)
            if task.stage in FINAL_STAGES:
                return task
            await asyncio.sleep(delay)
        raise TimeoutError(f"{app}/{id} has not finished yet")

    async def request(self, method: str, path: str, body: Any = None, **options: Any) -> Answer:
        return await in_thread(self._client.request, method, path, body, **options)
