from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from .conftest import Server

HERE = Path(__file__).parents[1]


@pytest.fixture(scope="module")
def python(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Returns the interpreter of a fresh virtual environment with the package installed."""
    project = tmp_path_factory.mktemp("project")
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", project], check=True)
    python = project / "bin/python"
    pip = [sys.executable, "-m", "pip", "--disable-pip-version-check", "--python", str(python)]
    subprocess.run([*pip, "install", "-q", str(HERE)], check=True)
    return python


def example(number: int, horolog: Server) -> str:
    code = re.findall(r"^```python\n(.*?)^```", (HERE / "README.md").read_text(), re.DOTALL | re.MULTILINE)[number]
    assert isinstance(code, str)
    return code.replace("http://127.0.0.1:7400", horolog.url).replace("http://127.0.0.1:7450/", horolog.receiver)


def test_the_examples_work_in_an_empty_project(python: Path, horolog: Server) -> None:
    output = subprocess.run([python, "-c", example(0, horolog)], check=True, capture_output=True, text=True).stdout
    assert re.fullmatch(r"[0-9a-f-]{36} is done\n", output)


def test_example_worker_runs_task_and_stops_on_sigterm(python: Path, horolog: Server) -> None:
    env = {**os.environ, "HOROLOG_SERVER": horolog.url}
    command = [str(python), "-c", example(1, horolog)]
    with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, text=True) as worker:
        try:
            client = horolog.client
            task = client.submit({"app": "shop", "target": {"queue": "mail", "payload": {"to": "a@example.org"}}})
            assert client.wait("shop", task.id, timeout=60).stage == "done"
        finally:
            worker.send_signal(signal.SIGTERM)
        output, _ = worker.communicate()
        assert worker.returncode == 0
        assert "shop.report" in output and "to a@example.org" in output
