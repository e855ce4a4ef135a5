import json
import sqlite3
from contextlib import closing
from datetime import datetime, timedelta, timezone
from typing import Any

import pytest
from django.db import connection as django_connection

from horolog import Call, Outbox, Submission

from .django_project import with_django
from .test_receive import signed

TASK: Submission = {"app": "shop", "target": {"queue": "mail", "payload": "100%"}}
CREATE = "CREATE TABLE outbox (id INTEGER PRIMARY KEY, payload TEXT)"


def test_row_exists_only_if_transaction_commits() -> None:
    with closing(sqlite3.connect(":memory:")) as connection:
        connection.execute(CREATE)
        Outbox("sqlite").enqueue(connection.cursor(), TASK)
        connection.rollback()
        before = datetime.now(timezone.utc)
        id = Outbox("sqlite").enqueue(connection, {**TASK, "delay": "PT1H30M"})
        connection.commit()
        [row] = [json.loads(text) for (text,) in connection.execute("SELECT payload FROM outbox")]
    assert before <= datetime.fromisoformat(row.pop("due_at")) - timedelta(minutes=90) <= datetime.now(timezone.utc)
    assert row == {**TASK, "id": id}


def test_django_request_rolls_back_when_handler_fails(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(django_connection.settings_dict, "ATOMIC_REQUESTS", True)

    def hook(call: Call) -> None:
        Outbox("sqlite").enqueue(django_connection, TASK)
        with django_connection.cursor() as cursor:
            Outbox("sqlite").enqueue(cursor, TASK)
        call.json()["to"]

    post = with_django(hook)
    with django_connection.cursor() as cursor:
        cursor.execute(CREATE)
        assert [post(body, signed(body)).status_code for body in ("{}", '{"to":1}')] == [500, 200]
        cursor.execute("SELECT count(*) FROM outbox")
        assert cursor.fetchone() == (2,)


def test_statements_match_dialect_and_driver() -> None:
    insert = Outbox("postgres", table="shop.outbox").insert(TASK, paramstyle="named")
    assert insert.statement == 'INSERT INTO "shop"."outbox" ("payload") VALUES (CAST(CAST(:payload AS text) AS json))'
    assert json.loads(insert.parameters["payload"])["id"] == insert.id
    assert Outbox("mysql", column="body").insert(TASK).statement == "INSERT INTO `outbox` (`body`) VALUES (%s)"
    with pytest.raises(ValueError, match="not a valid table"):
        Outbox("sqlite", table='a"b')
    with pytest.raises(ValueError, match="needs an id"):
        Outbox("sqlite").insert({**TASK, "id": "a@example.org"})


def test_async_cursor_is_an_error() -> None:
    class Cursor:
        async def execute(self, *_: Any) -> None:
            pass

    with pytest.raises(TypeError, match="blocking connection"):
        Outbox("postgres").enqueue(Cursor(), TASK)
