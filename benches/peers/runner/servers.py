"""Starts each product's store on loopback, in a directory of its own."""

import json
import os
import secrets
import shutil
import socket
import subprocess
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

#: A node would read every HOROLOG_* variable as a setting, and psql every PG* variable.
CLEAN_ENV = {name: value for name, value in os.environ.items() if not name.startswith(("HOROLOG_", "PG"))}
#: Bounds a server's start and stop, and a query, in seconds.
DEADLINE = 60

REDIS_SETTINGS = {
    "appendonly": "yes",
    "appendfsync": "always",
    "save": "",
    "auto-aof-rewrite-percentage": "0",
    # An idle server ends a worker's wait for a delayed job only at a tick, by default every 100 ms.
    "hz": "500",
}
#: The tables fit in the buffers, and no checkpoint starts during a trial.
POSTGRESQL_SETTINGS = {
    "fsync": "on",
    "synchronous_commit": "on",
    "shared_buffers": "2GB",
    "work_mem": "64MB",
    "max_wal_size": "16GB",
    "checkpoint_timeout": "1h",
    "random_page_cost": "1.1",
    "jit": "off",
}


class TrialError(Exception):
    """A trial has no valid result."""


@dataclass(frozen=True)
class Server:
    description: str
    #: Tells a driver where the server is.
    env: dict[str, str]
    pids: list[int]
    #: Returns the number of stored tasks that are not finished.
    unfinished: Callable[[], int]
    #: Runs before a measured phase.
    prepare: Callable[[], object] = lambda: None


def output(*command: str | Path) -> str:
    return subprocess.check_output(command, env=CLEAN_ENV, text=True, stderr=subprocess.PIPE, timeout=DEADLINE).strip()


def free_ports(count: int) -> list[str]:
    with ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [str(listener.getsockname()[1]) for listener in listeners]


@contextmanager
def running(
    command: list[str], log: Path, user: str | None = None, settings: dict[str, str] | None = None
) -> Iterator[int]:
    env = CLEAN_ENV | (settings or {})
    with (
        log.open("a") as file,
        subprocess.Popen(command, env=env, user=user, cwd="/", stdout=file, stderr=file) as process,
    ):
        try:
            yield process.pid
        finally:
            process.terminate()
            try:
                process.wait(DEADLINE)
            except subprocess.TimeoutExpired:
                process.kill()


def await_ready(probe: Callable[[], object], log: Path) -> None:
    deadline = time.monotonic() + DEADLINE
    while time.monotonic() < deadline:
        try:
            probe()
            return
        except (OSError, subprocess.CalledProcessError):
            time.sleep(0.1)
    raise TrialError(f"the server did not start:\n{log.read_text()[-2000:]}")


def listed(settings: dict[str, str]) -> str:
    return ", ".join(f"{name}={value or repr(value)}" for name, value in settings.items())


@contextmanager
def horolog(directory: Path, binary: Path, nodes: int, settings: dict[str, str] | None = None) -> Iterator[Server]:
    addresses = [f"127.0.0.1:{port}" for port in free_ports(2 * nodes)]
    urls = [f"http://{address}" for address in addresses[:nodes]]
    peers = dict(enumerate(addresses[nodes:], 1))
    log = directory / "log"
    secret = directory / "secret"
    secret.touch(0o600)
    secret.write_text(secrets.token_hex())
    cluster = ["--cluster", ",".join(f"{node}={peer}" for node, peer in peers.items())]
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))

    def get(url: str) -> bytes:
        with direct.open(url, timeout=DEADLINE) as response:
            return bytes(response.read())

    def unfinished() -> int:
        stages = json.loads(get(f"{urls[0]}/v1/stats"))["tasks"]
        return sum(count for stage, count in stages.items() if stage != "done")

    with ExitStack() as stack:
        pids = []
        for node, peer in peers.items():
            command = [str(binary), "serve", "--id", str(node), "--dir", f"{directory}/{node}", *cluster]
            command += ["--http", addresses[node - 1], "--peer", peer, "--cluster-secret-file", str(secret)]
            pids.append(stack.enter_context(running(command, log, settings=settings)))
        await_ready(lambda: [get(f"{url}/readyz") for url in urls], log)
        yield Server(f"{output(binary, '--version')}: defaults", {"HOROLOG_SERVER": ",".join(urls)}, pids, unfinished)


@contextmanager
def redis(directory: Path, counts: list[str]) -> Iterator[Server]:
    """The commands in `counts` add up to the unfinished tasks."""
    [port] = free_ports(1)
    log = directory / "log"
    command = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", str(directory)]
    command += [word for name, value in REDIS_SETTINGS.items() for word in (f"--{name}", value)]

    def call(*arguments: str) -> str:
        return output("redis-cli", "-h", "127.0.0.1", "-p", port, *arguments)

    with running(command, log) as pid:
        await_ready(lambda: call("ping"), log)
        version = output("redis-server", "--version").split()[2].removeprefix("v=")
        yield Server(
            f"Redis {version}: {listed(REDIS_SETTINGS)}",
            {"REDIS_PORT": port},
            [pid],
            lambda: sum(int(call(*count.split())) for count in counts),
        )


@contextmanager
def postgresql(directory: Path, rows: str) -> Iterator[Server]:
    """Unfinished tasks are `rows`: a table, with an optional condition."""
    programs = Path(output("pg_config", "--bindir"))
    [port] = free_ports(1)
    log = directory / "log"
    data = directory / "data"
    # PostgreSQL refuses to run as root.
    user = "postgres" if os.getuid() == 0 else None
    if user:
        shutil.chown(directory, user)
    initialise = [f"{programs}/initdb", "--no-sync", "--locale=C", "-EUTF8", "-Atrust", "-Upostgres", f"-D{data}"]
    subprocess.run(initialise, user=user, cwd="/", check=True, capture_output=True, timeout=DEADLINE)
    command = [f"{programs}/postgres", "-D", str(data), "-h", "127.0.0.1", "-p", port, "-k", ""]
    command += [f"--{name}={value}" for name, value in POSTGRESQL_SETTINGS.items()]

    def query(sql: str) -> str:
        return output(programs / "psql", "-XAt", "-h", "127.0.0.1", "-p", port, "-U", "postgres", "-c", sql)

    with running(command, log, user) as pid:
        await_ready(lambda: query("SELECT 1"), log)
        yield Server(
            f"PostgreSQL {query('SHOW server_version').split()[0]}: {listed(POSTGRESQL_SETTINGS)}",
            {"POSTGRESQL_PORT": port},
            [pid],
            lambda: int(query(f"SELECT count(*) FROM {rows}")),
            # A trial ends before autovacuum would remove dead rows and gather statistics.
            lambda: query("VACUUM ANALYZE"),
        )
