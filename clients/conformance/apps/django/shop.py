"""A Django application whose worker runs in a background thread."""

import datetime
import os
import signal
from dataclasses import asdict, dataclass
from decimal import Decimal
from uuid import UUID, uuid4

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.urls import path
from django.views.decorators.csrf import csrf_exempt

from horolog import Call, Client, Job, Schedules, TaskDefinition, Worker
from horolog.django import close_connections, receiver

APP = os.environ["APP"]

settings.configure(
    ALLOWED_HOSTS=["127.0.0.1", "localhost"],
    MIDDLEWARE=["django.middleware.csrf.CsrfViewMiddleware"],
    ROOT_URLCONF=__name__,
    SECRET_KEY=uuid4().hex,
)


@dataclass
class Order:
    id: UUID
    amount: Decimal
    date: datetime.date


def shut_down(error: BaseException) -> None:
    """Ends this process gracefully rather than serve without a worker; Gunicorn then replaces it."""
    os.kill(os.getpid(), signal.SIGTERM)


client = Client()
place_order = TaskDefinition(Order, app=APP, queue=APP, name="orders.place")
schedules = Schedules(APP)
worker = Worker(client, on_failure=shut_down)
worker.use_sync(close_connections)


@schedules.every("0 9 * * *", id=f"{APP}.report", queue=APP)
def report(job: Job) -> str:
    return "reported"


@worker.handle(place_order)
def place(job: Job[Order]) -> str:
    return f"{job.payload.amount} on {job.payload.date.isoformat()}"


def health(request: HttpRequest) -> HttpResponse:
    report = worker.health()
    return JsonResponse(asdict(report), status=200 if report.ok else 503)


@csrf_exempt
def orders(request: HttpRequest) -> HttpResponse:
    task = place_order.enqueue(client, Order(uuid4(), Decimal("19.90"), datetime.date(2027, 1, 31)))
    return HttpResponse(client.wait(APP, task.id).result, content_type="text/plain")


@receiver(os.environ["WEBHOOK_SECRET"])
def hook(call: Call) -> str:
    return "received"


urlpatterns = [path("health", health), path("orders", orders), path("hook", hook)]
application = get_wsgi_application()
worker.declare(schedules, revision=1)
worker.start()
