"""Reports outcomes in batches, so that one that the server rejects does not affect the others."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import Any

from ._connection import ITEMS_MAX, REPORT_TRY_TIMEOUT, Connection, is_too_large
from ._errors import HorologError, Invalid
from ._outcome import Settlement, WorkerError, failure

#: How long outcomes wait for others, or for a poll to carry them, in seconds.
FLUSH_DELAY = 0.005

log = logging.getLogger("horolog")


class _Substitute(dict[str, Any]):
    """A plain failure that replaces a rejected outcome. Nothing simpler is left to try after it."""


class Settlements:
    def __init__(self, connection: Connection, spawn: Callable[[Coroutine[Any, Any, None]], object]) -> None:
        #: True until everything that was added has been sent or taken.
        self.flushing = False
        self._connection, self._spawn = connection, spawn
        self._pending: list[Settlement] = []

    def add(self, *settlements: Settlement) -> None:
        self._pending += settlements
        if settlements and not self.flushing:
            self.flushing = True
            self._spawn(self._flush())

    def take(self) -> list[Settlement]:
        """Removes a batch. The caller must `confirm` it or `add` it again."""
        taken, self._pending = self._pending[:ITEMS_MAX], self._pending[ITEMS_MAX:]
        return taken

    def confirm(self, sent: list[Settlement], replies: list[dict[str, Any]]) -> None:
        """Handles the server's reply for each settlement."""
        by_lease = {reply["lease"]: reply for reply in replies}
        for settlement in sent:
            reply = by_lease.get(settlement["lease"])
            if reply is None:
                self.add(settlement)
            elif reply.get("error"):
                self._substitute(settlement, reply["error"])
            elif reply.get("lost") and not settlement.get("release"):
                log.warning("the result of lease %s arrived too late: %s", reply["lease"], reply["lost"])

    async def _flush(self) -> None:
        await asyncio.sleep(FLUSH_DELAY)
        while batch := self.take():
            if delay := await self._send(batch):
                await asyncio.sleep(delay)
        self.flushing = False

    async def _send(self, batch: list[Settlement]) -> float:
        """Keeps what could not be reported, and then returns the seconds until the next try."""
        try:
            response = await self._connection.post(
                "/v1/leases/settle", {"leases": batch}, try_timeout=REPORT_TRY_TIMEOUT
            )
        except HorologError as error:
            is_rejected = isinstance(error, Invalid) and not error.foreign
            if len(batch) > 1 and (is_rejected or is_too_large(error)):
                half = len(batch) // 2
                return max(await self._send(batch[:half]), await self._send(batch[half:]))
            if self._connection.is_transient(error):
                self._pending += batch
                return self._connection.retry_delay(error)
            if is_rejected:
                self._substitute(batch[0], str(error))
            else:
                log.warning("%d results could not be reported: %s", len(batch), error)
        else:
            self.confirm(batch, response.body["leases"])
        return 0

    def _substitute(self, rejected: Settlement, reason: str) -> None:
        if "snooze" in rejected:
            # Clusters without snoozing get a retry after the same delay.
            retry = {**rejected, "ok": False, "error": "snoozed"}
            retry["retry_after"] = retry.pop("snooze")
            self.add(retry)
            return
        log.warning("the server rejected the outcome of lease %s: %s", rejected["lease"], reason)
        if not isinstance(rejected, _Substitute):
            self.add(_Substitute(failure(rejected["lease"], WorkerError(f"the server rejected the outcome: {reason}"))))
