"""A FastAPI application whose worker runs in its lifespan."""

import datetime
import os
import signal
from dataclasses import asdict
from decimal import Decimal
from uuid import UUID, uuid4

from fastapi import FastAPI
from fastapi.responses import JSONResponse, PlainTextResponse
from pydantic import BaseModel

from horolog import AsyncClient, Call, Job, Schedules, TaskDefinition, Worker
from horolog.fastapi import receiver

APP = os.environ["APP"]


class Order(BaseModel):
    id: UUID
    amount: Decimal
    date: datetime.date


def shut_down(error: BaseException) -> None:
    """Ends this process gracefully rather than serve without a worker; its supervisor then restarts it."""
    os.kill(os.getpid(), signal.SIGTERM)


client = AsyncClient()
place_order = TaskDefinition(Order, app=APP, queue=APP, name="orders.place")
schedules = Schedules(APP)
worker = Worker(client, on_failure=shut_down)
app = FastAPI(lifespan=worker.running)


@schedules.every("0 9 * * *", id=f"{APP}.report", queue=APP)
def report(job: Job) -> str:
    return "reported"


worker.declare(schedules, revision=1)


@worker.handle(place_order)
async def place(job: Job[Order]) -> str:
    return f"{job.payload.amount} on {job.payload.date.isoformat()}"


@app.get("/health")
async def health() -> JSONResponse:
    report = worker.health()
    return JSONResponse(asdict(report), 200 if report.ok else 503)


@app.post("/orders")
async def orders() -> PlainTextResponse:
    task = await place_order.enqueue(
        client, Order(id=uuid4(), amount=Decimal("19.90"), date=datetime.date(2027, 1, 31))
    )
    return PlainTextResponse((await client.wait(APP, task.id)).result)


@app.post("/hook")
@receiver(os.environ["WEBHOOK_SECRET"])
async def hook(call: Call) -> str:
    return "received"
