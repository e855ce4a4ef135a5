"""The built packages in otherwise empty web applications."""

import base64
import os
import signal
import socket
import subprocess
from pathlib import Path

from harness.context import Context, packaging_scenario
from harness.driver import GRACEFUL_EXITS
from harness.node import CLEAN_ENV, http
from harness.ports import free_port
from harness.waiting import DEADLINE, eventually

APPS = {
    "go": ["go"],
    "java": ["spring-boot3", "spring-boot4"],
    "python": ["fastapi", "django"],
    "rust": ["axum"],
    "typescript": ["express4", "express5"],
}


@packaging_scenario
def sample_applications(t: Context) -> None:
    for name in APPS[t.language]:
        directory = t.directory / name
        directory.mkdir()
        subprocess.run([Path(__file__).parents[1] / "apps" / name / "install", directory], env=CLEAN_ENV, check=True)
        own = t.separate(directory / "test")
        try:
            exercise(own, directory)
        except AssertionError as error:
            raise AssertionError(f"{name}: {(directory / 'log').read_text()[-4000:]}") from error
        finally:
            own.close()


def exercise(t: Context, directory: Path) -> None:
    node, port = t.own_node(), free_port()
    url = f"http://127.0.0.1:{port}"
    secret = "whsec_" + base64.b64encode(os.urandom(32)).decode()
    env = CLEAN_ENV | {"PORT": str(port), "APP": t.name, "WEBHOOK_SECRET": secret, "HOROLOG_SERVER": t.servers}
    with open(directory / "log", "wb") as log:
        app = subprocess.Popen([directory / "start"], cwd=directory, env=env, stdout=log, stderr=log)
    try:
        assert eventually("the application", lambda: http("GET", f"{url}/health")[0]) == 503
        node.start()
        eventually("health", lambda: http("GET", f"{url}/health")[0] == 200)
        eventually("the schedule", lambda: node.call("GET", f"/v1/schedules/{t.name}.report"))

        with socket.create_connection(("127.0.0.1", port)) as caller:
            caller.sendall(b"POST /hook HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length: 100\r\n\r\n{")
        assert http("POST", f"{url}/hook", {})[0] == 401
        node.call("POST", f"/v1/apps/{t.name}/keys", {"secret": secret})
        target = {"http": {"url": f"{url}/hook", "body": {"order": 17}}}
        node.call("POST", "/v1/tasks", {"app": t.name, "id": "hook", "target": target})
        assert "received" in t.reaches("hook", "done")["result"]

        status, text = http("POST", f"{url}/orders", {})
        assert status == 200 and "19.90 on 2027-01-31" in text, (status, text)

        app.terminate()
        assert app.wait(DEADLINE) in (*GRACEFUL_EXITS, -signal.SIGTERM)
        assert not node.call("GET", "/v1/workers")["workers"], "the worker did not deregister"
    finally:
        app.kill()
        app.wait()
