"""Enqueues tasks in the application's own transaction, through the table of a SQL outbox bridge."""

from __future__ import annotations

import inspect
import re
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, Literal

from ._duration import to_milliseconds, warn_about_bare_numbers
from ._ids import uuid
from ._json import to_json
from ._models import Submission

ParamStyle = Literal["qmark", "format", "named", "dollar"]

#: The bridge would store any other id in an escaped form.
_ID = re.compile(r"[A-Za-z0-9._~:-]{1,128}")
_PLACEHOLDERS = {"qmark": "?", "format": "%s", "named": ":payload", "dollar": "$1"}


@dataclass(frozen=True)
class OutboxInsert:
    #: The id of the task.
    id: str
    statement: str
    #: A dictionary for the `named` style, otherwise a tuple.
    parameters: Any


class Outbox:
    """`table` may include a schema, as in `shop.outbox`. `column` is the payload column."""

    def __init__(
        self, dialect: Literal["postgres", "mysql", "sqlite"], *, table: str = "outbox", column: str = "payload"
    ) -> None:
        if dialect not in ("postgres", "mysql", "sqlite"):
            raise ValueError("`dialect` must be postgres, mysql or sqlite")
        self._dialect = dialect
        self._into = f"{'.'.join(map(self._quote, table.split('.')))} ({self._quote(column)})"

    def enqueue(self, connection: Any, task: Submission) -> str:
        """Inserts the task with a DB-API or Django connection or cursor, and returns its id. Does not commit."""
        if inspect.iscoroutinefunction(getattr(connection, "execute", None)):
            raise TypeError(_ASYNC_MESSAGE)
        # Django's wrappers use `%s` for every database.
        is_django = hasattr(getattr(connection, "db", connection), "vendor")
        insert = self.insert(task, paramstyle="format" if is_django else None)
        if hasattr(connection, "execute") and not callable(getattr(connection, "cursor", None)):
            _execute(connection, insert)
        else:
            with closing(_require_blocking(connection.cursor())) as cursor:
                _execute(cursor, insert)
        return insert.id

    def insert(self, task: Submission, *, paramstyle: ParamStyle | None = None) -> OutboxInsert:
        """Returns the statement without executing it. Use `named` for SQLAlchemy's `text`, and `dollar` for asyncpg.
        The default is `qmark` for SQLite, and otherwise `format`."""
        row: Submission = {"id": uuid(), **task}
        warn_about_bare_numbers(row)
        if not _ID.fullmatch(row["id"]):
            raise ValueError(f"the outbox needs an id that matches {_ID.pattern}, not {row['id']!r}")
        if (delay := row.pop("delay", None)) is not None:
            if row.get("due_at") is not None:
                raise ValueError("give `delay` or `due_at`, not both")
            row["due_at"] = datetime.now(timezone.utc) + timedelta(milliseconds=to_milliseconds(delay))
        value = _PLACEHOLDERS[paramstyle or ("qmark" if self._dialect == "sqlite" else "format")]
        if self._dialect == "postgres":
            # The parameter is typed as text, so that no driver encodes the string as JSON a second time.
            value = f"CAST(CAST({value} AS text) AS json)"
        parameters = {"payload": to_json(row)} if paramstyle == "named" else (to_json(row),)
        return OutboxInsert(row["id"], f"INSERT INTO {self._into} VALUES ({value})", parameters)

    def _quote(self, name: str) -> str:
        if not re.fullmatch(r"[\w -]+", name):
            raise ValueError(f"{name!r} is not a valid table or column name")
        return f"`{name}`" if self._dialect == "mysql" else f'"{name}"'


_ASYNC_MESSAGE = "`enqueue` needs a blocking connection; with an async driver, execute the result of `insert`"


def _execute(cursor: Any, insert: OutboxInsert) -> None:
    _require_blocking(cursor.execute(insert.statement, insert.parameters))


def _require_blocking(result: Any) -> Any:
    if inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError(_ASYNC_MESSAGE)
    return result
