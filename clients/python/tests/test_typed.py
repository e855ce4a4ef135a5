from __future__ import annotations

import asyncio
import enum
import re
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any, TypedDict
from uuid import UUID

import mypy.api
import pydantic
import pytest

from horolog import Conflict, Job, TaskDefinition, Worker
from horolog.testing import FakeAsyncClient, FakeClient, run_handler

from .conftest import Server


class Size(enum.Enum):
    LARGE = "large"


class Item(TypedDict):
    size: Size
    price: Decimal


class Customer(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(strict=True)
    id: UUID = pydantic.Field(alias="customerId")
    credit: Decimal


@dataclass
class Order:
    customer: Customer
    items: list[Item]
    day: date
    placed: datetime
    window: timedelta
    weight: float


CUSTOMER = Customer(customerId=UUID(int=1), credit=Decimal("100.00"))
ITEM: Item = {"size": Size.LARGE, "price": Decimal("19.90")}
ORDER = Order(CUSTOMER, [ITEM], date(2027, 1, 31), datetime(2027, 1, 1, tzinfo=timezone.utc), timedelta(hours=1), 1.5)


@pytest.mark.parametrize("name", [None, "orders.place"])
@pytest.mark.parametrize("payload", [ORDER, CUSTOMER, ITEM])
def test_payload_survives_json(payload: Any, name: str | None) -> None:
    kind: Any = Item if payload is ITEM else type(payload)
    task, client = TaskDefinition(kind, app="shop", queue="orders", name=name), FakeClient()
    task.enqueue(client, payload)
    client.submit_many([task.submission(payload)])
    assert [repr(enqueued.payload) for enqueued in client.enqueued(task)] == [repr(payload)] * 2


def test_plain_submit_encodes_the_same_types() -> None:
    client = FakeClient()
    client.submit({"app": "shop", "target": {"queue": "orders", "payload": [ORDER, ITEM, ORDER.day, CUSTOMER.id]}})
    order, *rest = client.submissions[0]["target"]["payload"]
    assert order["customer"] == {"customerId": str(CUSTOMER.id), "credit": "100.00"}
    assert rest == [{"size": "large", "price": "19.90"}, "2027-01-31", str(CUSTOMER.id)]


@pytest.mark.parametrize("name", [None, "orders.digits"])
def test_received_numbers_keep_their_digits(horolog: Server, name: str | None) -> None:
    queue = f"digits-{bool(name)}"
    worker = Worker(horolog.client)

    @worker.handle(TaskDefinition(Order, app="shop", queue=queue, name=name))
    def place(job: Job[Order]) -> str:
        return f"{job.payload.items[0]['price']} {job.payload.customer.credit} {job.payload.weight}"

    order = (
        f'{{"customer":{{"customerId":"{CUSTOMER.id}","credit":12345678901234567.80,"new":1}},"new":1,"weight":1.50,'
        '"items":[{"size":"large","price":19.90}],"day":"2027-01-31","placed":"2027-01-01T00:00:00Z","window":"PT1H"}'
    )
    content = f'"invoke":"{name}()","params":{order}' if name else f'"payload":{order}'
    line = f'{{"app":"shop","id":"{queue}","target":{{"queue":"{queue}",{content}}}}}'
    horolog.client.request("POST", "/v1/tasks/batch", lines=line)
    worker.start()
    try:
        assert horolog.client.wait("shop", queue, timeout=60).result == "19.90 12345678901234567.80 1.5"
    finally:
        worker.stop()
        worker.join()


@pytest.mark.parametrize(("kind", "field"), [(Order, "customer"), (Customer, "customerId"), (Item, "size")])
def test_unfit_payload_is_final(kind: Any, field: str) -> None:
    worker = Worker(FakeClient())
    worker.handle(TaskDefinition(kind, app="shop", queue="orders"))(print)
    outcome = run_handler(worker, {"app": "shop", "target": {"queue": "orders", "payload": {field: {}}}})
    assert outcome.status == "final" and field in (outcome.error or "")


def test_options_override_defaults() -> None:
    task = TaskDefinition(int, app="shop", queue="n", delay="1m", max_delay="5m", priority=1, labels={"a": "1"})
    assert task.submission(7, due_at=0, key="acme", labels={"b": "2"}) == {
        "app": "shop",
        "due_at": 0,
        "labels": {"a": "1", "b": "2"},
        "target": {"queue": "n", "key": "acme", "priority": 1, "payload": 7},
    }
    with pytest.raises(TypeError, match="unknown option: dealy"):
        task.submission(7, dealy="1m")  # type: ignore[call-arg]
    with pytest.raises(ValueError, match="needs an `id`"):
        task.upsert(FakeClient(), 7, id="")
    with pytest.raises(TypeError, match="must be an object"):
        TaskDefinition(int, app="shop", queue="n", name="n.add").submission(7)
    worker = Worker(FakeClient())
    worker.handle(task)(print)
    with pytest.raises(ValueError, match="already has a handler"):
        worker.handle(task)(print)


def test_fake_keeps_last_upsert_and_rejects_other_duplicates() -> None:
    task, client = TaskDefinition(int, app="shop", queue="n"), FakeAsyncClient()

    async def enqueue() -> None:
        await task.upsert(client, 1, id="a")
        await task.debounce(client, 2, id="a", delay="1s")
        await client.submit_many([task.submission(3, id="b")])
        with pytest.raises(Conflict):
            await task.enqueue(client, 4, id="b")

    asyncio.run(enqueue())
    assert [(enqueued.id, enqueued.payload) for enqueued in client.enqueued(task)] == [("a", 2), ("b", 3)]


PROGRAM = """
from dataclasses import dataclass
from typing import TypedDict
from horolog import AsyncClient, Client, Job, TaskDefinition, Worker

@dataclass
class Mail:
    to: str

class Text(TypedDict):
    to: str

mail, text = TaskDefinition(Mail, app="a", queue="m"), TaskDefinition(Text, app="a", queue="t")
mail.enqueue(Client(), Mail(to="a")).id
mail.enqueue(Client(), Mail(too="a"))  # wrong
text.enqueue(Client(), {"to": "a"}).id
text.enqueue(Client(), {"too": "a"})  # wrong

@Worker(Client()).handle(mail)
async def send(job: Job[Mail]) -> None:
    (await text.enqueue(AsyncClient(), {"to": job.payload.to})).id
    await text.upsert(AsyncClient(), {"too": "a"}, id="a")  # wrong
    job.payload.too  # wrong

@Worker(Client()).handle(text)  # wrong
def mismatched(job: Job[Mail]) -> None: ...

@Worker(Client()).handle(text)
def send_text(job: Job[Text]) -> None:
    job.payload["to"]
    job.payload["too"]  # wrong
"""


def test_misspelt_fields_fail_mypy(tmp_path: Path) -> None:
    (tmp_path / "program.py").write_text(PROGRAM)
    package = Path(__file__).parents[1] / "horolog"
    report, _, _ = mypy.api.run(["--strict", str(tmp_path / "program.py"), str(package)])
    wrong = {number for number, line in enumerate(PROGRAM.split("\n"), 1) if line.endswith("# wrong")}
    assert {int(number) for number in re.findall(r":(\d+): error", report)} == wrong, report
