"""Endpoints and notification rules."""

import socket
from typing import Any

from harness.context import Context, scenario

#: Holds a port without listening, so that a test message is refused.
RECEIVER = socket.socket()
RECEIVER.bind(("127.0.0.1", 0))
URL = f"http://127.0.0.1:{RECEIVER.getsockname()[1]}/crm"


@scenario
def client_manages_endpoints(t: Context) -> None:
    client, path = t.driver(), f"/v1/apps/{t.name}/endpoints/crm"

    def manage(action: str, **fields: Any) -> Any:
        return client.call("endpoint", "managed", app=t.name, name="crm", action=action, **fields).get("result")

    assert manage("put", url="not a URL", concurrency=4)["error"] == "invalid"
    assert manage("put", url=URL, concurrency=4) == {"url": URL, "concurrency": 4, "paused": False}
    assert t.node.call("GET", path)["settings"]["concurrency"] == 4
    assert manage("list") == ["crm"]
    manage("pause")
    assert manage("get") == {"url": URL, "concurrency": 4, "paused": True}
    manage("resume")
    assert not manage("get")["paused"]
    manage("delete")
    assert t.node.call("GET", path) is None
    assert manage("get") == {"error": "not_found", "type": "unknown-endpoint"}


@scenario
def client_manages_notification_rules(t: Context) -> None:
    client, path = t.driver(), f"/v1/apps/{t.name}/notification-rules/on-call"

    def manage(action: str, **fields: Any) -> Any:
        return client.call("rule", "managed", app=t.name, name="on-call", action=action, **fields).get("result")

    assert manage("put", url=URL, failures=3) == {"url": URL, "failures": 3}
    assert t.node.call("GET", path)["settings"]["failures"] == 3
    assert manage("get") == {"url": URL, "failures": 3}
    assert manage("list") == ["on-call"]
    assert manage("test") is None
    assert t.node.call("GET", f"/v1/tasks?app={t.name}")["tasks"], "the test message is a task"
    manage("delete")
    assert t.node.call("GET", path) is None
    assert manage("get") == {"error": "not_found", "type": "unknown-notification-rule"}
