from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from datetime import datetime, timedelta, timezone
from typing import Any

import fastapi
import flask
import pytest
import standardwebhooks.webhooks
from django.http import HttpResponse
from fastapi import FastAPI
from fastapi.testclient import TestClient
from flask import Flask
from standardwebhooks import Webhook

import horolog.fastapi
import horolog.flask
from horolog import LATER, Call, Client, Final, NotVerified, Retry, Snooze, verify

from .django_project import with_django
from .styles import STYLES, Style

SPEC = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"
OTHER = "whsec_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="


@pytest.mark.parametrize(
    ("secret", "id", "time", "body", "signature"),
    [
        (
            SPEC,
            "msg_p5jXN8AQM9LWM0D4loKWxJek",
            1614265330,
            b'{"test": 2432232314}',
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=",
        ),
        (SPEC, "msg_p5jXN8AQM9LWM0D4loKWxJek", 1614265330, b"", "v1,v48jdbgvh29KJz2Qc+ghw8G6vG3nAKnujWBg8oM/62A="),
        (
            SPEC,
            "task_00112233445566ff_1",
            1767225600,
            b'{"order":20}',
            "v1,wePBLRZB79+TcHDvbyShphhsVgzQ/utefGkQvwGxPRs=",
        ),
        (
            OTHER,
            "task_00112233445566ff_1",
            1767225600,
            b'{"order":20}',
            "v1,7Iftp7p8ksMMIJqVmovtfCrMEXpkbrGxXaQVtjg3Zlw=",
        ),
    ],
)
def test_verifies_signatures(
    monkeypatch: pytest.MonkeyPatch, secret: str, id: str, time: int, body: bytes, signature: str
) -> None:
    elapsed = timedelta()

    class Clock(datetime):
        @classmethod
        def now(cls, tz: Any = None) -> Any:
            return datetime.fromtimestamp(time, tz) + elapsed

    monkeypatch.setattr(standardwebhooks.webhooks, "datetime", Clock)
    headers = {"Webhook-Id": id, "webhook-timestamp": str(time), "webhook-signature": f"v1,AAAA {signature}"}
    assert verify(headers, body, secret).body == body
    # Secret rotation.
    assert verify(headers, body, ["whsec_AAAA", secret]).body == body
    for wrong, secrets in ((body + b" ", secret), (body, "whsec_AAAA")):
        with pytest.raises(NotVerified):
            verify(headers, wrong, secrets)
    with pytest.raises(ValueError, match="at least one secret"):
        verify(headers, body, [])
    elapsed = timedelta(seconds=301)
    with pytest.raises(NotVerified, match="too old"):
        verify(headers, body, secret)


def signed(body: str, fence: int = 1, id: str = "task_00112233445566ff_1") -> dict[str, str]:
    """Returns the headers that the cluster sends for an attempt with this fencing token."""
    now = datetime.now(timezone.utc)
    return {
        "webhook-id": id,
        "webhook-timestamp": str(int(now.timestamp())),
        "webhook-signature": Webhook(SPEC).sign(id, now, body),
        "horolog-app": "shop",
        "horolog-task": "order-20",
        "horolog-attempt": "2",
        "horolog-due": "2030-01-01T00:00:00.000Z",
        "horolog-fence": str(fence),
        "horolog-node": "3",
        "content-type": "application/json",
    }


def order(call: Call) -> Any:
    match call.json()["order"]:
        case "later":
            return LATER
        case "final":
            raise Final("no such order")
        case "retry":
            raise Retry("busy", timedelta(seconds=1.5))
        case "snooze":
            raise Snooze(timedelta(seconds=2))
        case "exit":
            sys.exit(2)
        case order:
            return {"id": call.id, "attempt": call.attempt, "due": call.due_at, "order": order}


Handler = Callable[[Call], Any]
Post = Callable[[str, dict[str, str]], Any]


def with_fastapi(handler: Handler, fence: Any = True, dependencies: Any = None) -> Post:
    app = FastAPI()
    app.post("/{tenant}/hook", dependencies=dependencies)(horolog.fastapi.receiver([OTHER, SPEC], fence=fence)(handler))
    client = TestClient(app)
    return lambda body, headers: client.post("/eu/hook", content=body.encode(), headers=headers)


def with_flask(handler: Handler, fence: Any = True) -> Post:
    app = Flask(__name__)
    app.post("/<tenant>/hook")(horolog.flask.receiver([OTHER, SPEC], fence=fence)(handler))
    client = app.test_client()
    return lambda body, headers: client.post("/eu/hook", data=body.encode(), headers=headers)


@pytest.mark.parametrize("style", STYLES)
@pytest.mark.parametrize("start", [with_fastapi, with_flask, with_django])
def test_adapters_require_signatures_and_map_handler_outcomes(start: Callable[[Handler], Post], style: Style) -> None:
    post = start(style(order))
    # Whitespace that re-serialized JSON would not have.
    body = '{ "order" :  "ö" }'
    response = post(body, signed(body, 5))
    assert response.status_code == 200
    result = response.json() if callable(response.json) else response.json
    assert result == {"id": "order-20", "attempt": 2, "due": "2030-01-01T00:00:00+00:00", "order": "ö"}
    assert post(body + " ", signed(body, 6)).status_code == 401
    assert post(body, {"content-type": "application/json"}).status_code == 401
    assert post(body, signed(body, 4)).status_code == 409
    assert post(body, signed(body, 5)).status_code == 200
    for then, status in {"later": 202, "final": 410, "retry": 503, "snooze": 503, "exit": 500}.items():
        body = f'{{"order":"{then}"}}'
        response = post(body, signed(body, 7))
        assert response.status_code == status
        assert response.headers.get("retry-after") == ("2" if status == 503 else None)
        assert response.headers.get("horolog-snooze") == ("2000ms" if then == "snooze" else None)
    assert post("{}", signed("{}", 8)).status_code == 500
    # A new task with the id of a purged one.
    assert post('{"order":1}', signed('{"order":1}', 1, id="task_00112233445566ff_2")).status_code == 200


@pytest.mark.parametrize("style", STYLES)
@pytest.mark.parametrize(
    ("start", "response"),
    [
        (with_fastapi, lambda: fastapi.Response("no", 500)),
        (with_flask, lambda: flask.Response("no", 500)),
        (with_flask, lambda: ("no", 500)),
        (with_django, lambda: HttpResponse("no", status=500)),
    ],
)
def test_returned_response_is_sent_as_it_is(start: Any, response: Any, style: Style) -> None:
    sent = start(style(lambda _: response()))("{}", signed("{}"))
    assert (sent.status_code, sent.text) == (500, "no")


@pytest.mark.parametrize("style", STYLES)
@pytest.mark.parametrize("start", [with_fastapi, with_flask, with_django])
def test_async_fence_is_awaited(start: Any, style: Style) -> None:
    async def is_current(call: Call) -> bool:
        return call.fence > 4

    post = start(style(lambda _: "ok"), is_current)
    assert [post("{}", signed("{}", fence)).status_code for fence in (4, 5)] == [409, 200]


@pytest.mark.parametrize("style", STYLES)
@pytest.mark.parametrize("start", [with_fastapi, with_flask, with_django])
def test_submits_continue_the_trace_of_the_webhook(start: Any, style: Style) -> None:
    post = start(style(lambda _: Client()._trace_headers().get("traceparent", "none")))
    traceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"
    assert post("{}", {**signed("{}"), "traceparent": traceparent}).text == traceparent
    assert post("{}", signed("{}")).text == "none"


def test_fastapi_dependencies_see_a_failure() -> None:
    ends = []

    def transaction() -> Iterator[None]:
        try:
            yield
        except Exception:
            ends.append("rollback")
            raise
        ends.append("commit")

    post = with_fastapi(order, dependencies=[fastapi.Depends(transaction)])
    responses = [post(body, signed(body)) for body in ('{"order":1}', '{"order":"final"}')]
    assert [response.status_code for response in responses] == [200, 410]
    assert (ends, responses[1].text) == (["commit", "rollback"], "no such order")

    def with_parameter(_: Call, database: Any = fastapi.Depends(transaction)) -> None:  # noqa: B008
        pass

    with pytest.raises(TypeError, match="`database`"):
        with_fastapi(with_parameter)


def test_missing_secret_warns_and_empty_secret_fails_at_startup(caplog: pytest.LogCaptureFixture) -> None:
    horolog.flask.receiver(None, allow_unsigned=True)
    assert not caplog.text
    app = Flask(__name__)
    app.post("/hook")(horolog.flask.receiver(None)(lambda _: "ok"))
    assert "accepts unsigned requests" in caplog.text
    assert app.test_client().post("/hook").status_code == 200
    for empty in ("", "whsec_", list[str](), [SPEC, ""]):
        with pytest.raises(ValueError, match="none may be empty"):
            horolog.flask.receiver(empty)
