"""Registers scenarios, and gives each its own application, queue and processes."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from .driver import Driver
from .nginx import Nginx
from .node import Node
from .tcp_proxy import TcpProxy
from .tls import Certificate
from .waiting import eventually

FINAL_STAGES = ("done", "dead", "cancelled")


class Context:
    def __init__(self, language: str, command: list[str], node: Node, name: str, directory: Path) -> None:
        self.language, self.directory = language, directory
        #: The scenario's application, queue and schedule owner.
        self.name = name
        #: Shared with other scenarios, unless `own_node` or `own_cluster` replaces it.
        self.node = node
        self.servers = node.url
        #: Further environment variables for new drivers.
        self.env: dict[str, str] = {}
        self.drivers: list[Driver] = []
        self._command = command
        self._nodes: list[Node] = []
        self._proxies: list[Nginx | TcpProxy] = []

    def separate(self, directory: Path) -> "Context":
        """Returns a context that shares no processes with this one, and must be closed."""
        return Context(self.language, self._command, self.node, self.name, directory)

    def own_node(self, **env: str) -> Node:
        """Switches to a new node, which is not started yet."""
        id = len(self._nodes) + 1
        self.node = Node(self.directory / f"node-{id}", id, env)
        self._nodes.append(self.node)
        self.servers = ", ".join(node.url for node in self._nodes)
        return self.node

    def own_cluster(self) -> list[Node]:
        nodes = [self.own_node() for _ in range(3)]
        for node in nodes:
            node.arguments = ["--cluster", ",".join(f"{each.id}={each.peer}" for each in nodes)]
            node.spawn()
        for node in nodes:
            node.wait_until_ready()
        return nodes

    def nginx(self, upstream: str | None = None, certificate: Certificate | None = None) -> Nginx:
        """Starts nginx in front of the node or another address, and points new drivers at it."""
        nginx = Nginx(self.directory / f"nginx-{len(self._proxies)}", upstream or self.node.address, certificate)
        self._proxies.append(nginx)
        self.servers = nginx.url
        return nginx

    def tcp_proxy(self, upstream: str | None = None) -> TcpProxy:
        """Like `nginx`, for a TCP proxy."""
        proxy = TcpProxy(upstream or self.node.address)
        self._proxies.append(proxy)
        self.servers = f"http://{proxy.address}"
        return proxy

    def driver(self, token: str | None = None) -> Driver:
        env = {"HOROLOG_SERVER": self.servers, **self.env, **({"HOROLOG_TOKEN": token} if token else {})}
        driver = Driver(self._command, env, self.directory / f"driver-{len(self.drivers)}.log")
        self.drivers.append(driver)
        return driver

    def worker(self, **options: Any) -> Driver:
        driver = self.driver()
        driver.send("worker", **{"app": self.name, "queue": self.name, "slots": 4, "grace_ms": 30_000, **options})
        return driver

    def configure_queue(self, **settings: Any) -> None:
        self.node.call("PUT", f"/v1/queues/{self.name}", settings)

    def submit(
        self, id: str, *steps: dict[str, Any], attempts: int = 1, headers: dict[str, str] | None = None, **target: Any
    ) -> None:
        """Submits a task whose attempts run these steps. By default it just returns."""
        payload = {"steps": list(steps) or [{"do": "return", "value": "ok"}]}
        retry = {"attempts": attempts, "backoff": {"fixed": "10ms"}}
        task = {
            "app": self.name,
            "id": id,
            "retry": retry,
            "target": {"queue": self.name, "payload": payload, **target},
        }
        self.node.call("POST", "/v1/tasks", task, headers)

    def task(self, id: str) -> Any:
        return self.node.call("GET", f"/v1/tasks/{self.name}/{id}")

    def reaches(self, id: str, stage: str) -> Any:
        """Waits until a task has this stage, and returns it. Fails if it finishes otherwise."""

        def probe() -> Any:
            task = self.task(id)
            assert not task or task["stage"] == stage or task["stage"] not in FINAL_STAGES, task
            return task if task and task["stage"] == stage else None

        return eventually(f"{id} to be {stage}", probe)

    def gate(self, name: str = "gate") -> tuple[dict[str, Any], Callable[[], None]]:
        """Returns a step that blocks, and the function that lets it return."""
        file = self.directory / name
        return {"do": "block", "file": str(file)}, file.touch

    def close(self) -> None:
        for driver in self.drivers:
            driver.kill()
        for each in (*self._proxies, *self._nodes):
            each.kill()


Body = Callable[[Context], None]


@dataclass(frozen=True)
class Scenario:
    run: Body
    #: Runs only with `--full`.
    is_slow: bool
    #: Runs after all others, because it rebuilds the client that their drivers load.
    runs_alone: bool = False


SCENARIOS: list[Scenario] = []


def scenario(body: Body) -> Body:
    SCENARIOS.append(Scenario(body, is_slow=False))
    return body


def slow_scenario(body: Body) -> Body:
    SCENARIOS.append(Scenario(body, is_slow=True))
    return body


def packaging_scenario(body: Body) -> Body:
    SCENARIOS.append(Scenario(body, is_slow=True, runs_alone=True))
    return body
