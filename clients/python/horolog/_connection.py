"""A worker's requests to the cluster, and whether the latest one succeeded."""

from __future__ import annotations

import logging
import time
from email.utils import parsedate_to_datetime
from typing import Any

from ._answer import Answer
from ._client import Client
from ._errors import HorologError, Invalid
from ._threads import in_thread
from ._transport import BACKOFF_MAX, backoff

#: Items per request. With 4 KiB of progress and 1 KiB of text escaped sixfold, they stay below the 1 MiB limit.
ITEMS_MAX = 90
#: The backoff stops doubling after this many failures, so that a worker notices a recovery within two seconds.
DOUBLINGS_MAX = 4
#: Limits one try to report outcomes or to deregister, so that unresponsive nodes do not let the leases expire.
REPORT_TRY_TIMEOUT = 3.0

log = logging.getLogger("horolog")


class Connection:
    def __init__(self, client: Client) -> None:
        self.client = client
        #: Why the cluster counts as unreachable, if it does.
        self.problem: str | None = "no response from the cluster yet"
        self._failures = 0

    async def post(self, path: str, body: Any, **limits: Any) -> Answer:
        """Sends a POST. It fails over, but leaves further retries to the caller, so that an outage shows at once."""
        try:
            response = await in_thread(self.client.request, "POST", path, body, single_round=True, **limits)
        except HorologError as error:
            if self.is_transient(error) and not self._failures:
                log.warning("the cluster is unavailable: %s", error)
            if error.foreign or not isinstance(error, Invalid):
                self.problem = str(error)
                self._failures += 1
            raise
        if self._failures:
            log.info("the cluster is available again")
        self.problem, self._failures = None, 0
        return response

    def is_transient(self, error: HorologError) -> bool:
        return self.client._is_transient(error)

    def retry_delay(self, error: HorologError) -> float:
        # A maintenance page may ask for hours.
        requested = min(error.retry_after, BACKOFF_MAX) if error.foreign else error.retry_after
        return max(requested, backoff(min(self._failures, DOUBLINGS_MAX)))


def is_too_large(error: HorologError) -> bool:
    return error.problem.get("status") == 413


def server_time(response: Answer) -> float:
    """Returns the server's Unix time, truncated to whole seconds."""
    try:
        return parsedate_to_datetime(response.headers.get("date", "")).timestamp()
    except ValueError:
        return time.time()
