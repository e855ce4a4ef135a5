"""Runs each benchmark program against a fresh server, and prints the median of several rounds."""

import argparse
import json
import os
import shutil
import socket
import statistics
import subprocess
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from pathlib import Path

HERE = Path(__file__).resolve().parent
BINARY = os.environ.get("HOROLOG_BIN", str(HERE.parents[1] / "target/release/horolog"))
#: The server would read every HOROLOG_* variable as a setting.
CLEAN_ENV = {name: value for name, value in os.environ.items() if not name.startswith("HOROLOG_")}
#: Bounds a server's start and a workload, in seconds.
DEADLINE = 300
WORKLOADS = ["submit 64 30000", "submit-async 64 30000", "submit 1 3000", "drain 1000 30000", "lateness 500 3000"]

Env = dict[str, str]


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextmanager
def running(command: list[str], probe: list[str], user: str | None = None) -> Iterator[None]:
    """Starts a server, and waits until the `probe` command succeeds."""
    quiet = subprocess.DEVNULL
    with subprocess.Popen(command, env=CLEAN_ENV, user=user, cwd="/", stdout=quiet, stderr=quiet) as server:
        try:
            deadline = time.monotonic() + DEADLINE
            while subprocess.run(probe, capture_output=True).returncode:
                if server.poll() is not None or time.monotonic() > deadline:
                    raise SystemExit(f"{command[0]} did not start")
                time.sleep(0.1)
            yield
        finally:
            server.terminate()


@contextmanager
def horolog(directory: str) -> Iterator[Env]:
    address = f"127.0.0.1:{free_port()}"
    command = [BINARY, "serve", "--id", "1", "--dir", directory, "--http", address]
    with running([*command, "--peer", f"127.0.0.1:{free_port()}"], ["curl", "-sf", f"http://{address}/readyz"]):
        yield {"HOROLOG_SERVER": f"http://{address}"}


@contextmanager
def redis(directory: str) -> Iterator[Env]:
    port = str(free_port())
    command = ["redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", directory, "--save", ""]
    with running([*command, "--appendonly", "yes", "--appendfsync", "always"], ["redis-cli", "-p", port, "ping"]):
        yield {"REDIS_PORT": port}


@contextmanager
def postgresql(directory: str) -> Iterator[Env]:
    programs, port = max(Path("/usr/lib/postgresql").glob("*/bin")), str(free_port())
    # PostgreSQL refuses to run as root.
    user = "postgres" if os.getuid() == 0 else None
    if user:
        shutil.chown(directory, user)
    initialise = [f"{programs}/initdb", "--no-sync", "-A", "trust", "-U", "postgres", "-D", directory]
    subprocess.run(initialise, user=user, cwd="/", check=True, capture_output=True)
    command = [f"{programs}/postgres", "-D", directory, "-h", "127.0.0.1", "-p", port, "-k", "", "-B", "1GB"]
    with running(command, [f"{programs}/pg_isready", "-h", "127.0.0.1", "-p", port], user):
        yield {"DATABASE_URL": f"postgres://postgres@127.0.0.1:{port}/postgres"}


PEERS = {"bullmq": redis, "river": postgresql}


@dataclass(frozen=True)
class Program:
    name: str
    label: str
    command: list[str]

    def supports(self, workload: str) -> bool:
        mode = workload.split()[0]
        return self.name == "python" if mode == "submit-async" else mode == "submit" or self.name != "river"

    def measure(self, workload: str) -> dict[str, float]:
        server: Callable[[str], AbstractContextManager[Env]] = PEERS.get(self.name, horolog)
        with tempfile.TemporaryDirectory() as directory, server(directory) as env:
            output = subprocess.check_output([*self.command, *workload.split()], env=CLEAN_ENV | env, timeout=DEADLINE)
        return dict(json.loads(output))


def build(name: str, label: str, clients: Path, directory: Path) -> Program:
    directory = directory / label
    directory.mkdir()
    return Program(name, label, json.loads(subprocess.check_output([HERE / name / "build", clients / name, directory])))


def main() -> None:
    parser = argparse.ArgumentParser(prog="run", description=__doc__)
    parser.add_argument("names", nargs="+", choices=sorted(path.parent.name for path in HERE.glob("*/build")))
    parser.add_argument("--baseline", type=Path, metavar="CHECKOUT", help="also measure this checkout's clients")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--workload", action="append", help=f"instead of the default ones: {', '.join(WORKLOADS)}")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as temporary:
        programs = []
        for name in arguments.names:
            programs.append(build(name, name, HERE.parent, Path(temporary)))
            if arguments.baseline and (arguments.baseline / "clients" / name).exists():
                programs.append(
                    build(name, f"{name}-baseline", arguments.baseline.resolve() / "clients", Path(temporary))
                )
        for workload in arguments.workload or WORKLOADS:
            # Rounds are interleaved, so that a drifting host affects all programs alike.
            results: dict[str, list[dict[str, float]]] = defaultdict(list)
            for program in arguments.rounds * [each for each in programs if each.supports(workload)]:
                results[program.label].append(program.measure(workload))
            print(workload)
            for label, rounds in results.items():
                medians = (f"{key} {statistics.median(each[key] for each in rounds):,.1f}" for key in rounds[0])
                print(f"  {label:20} {'  '.join(medians)}", flush=True)


if __name__ == "__main__":
    main()
