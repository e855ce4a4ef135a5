from __future__ import annotations

import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from .conftest import Serve, Server, problem_response
from .django_project import SECRET
from .test_contract import wait_until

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


@pytest.fixture
def project(tmp_path: Path, horolog: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    """Changes to a directory with the README's examples, each in the file that its first line names."""
    for code in re.findall(r"^```python\n(.*?)^```", (HERE / "README.md").read_text(), re.DOTALL | re.MULTILINE):
        (tmp_path / code.split()[1]).write_text(code)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOROLOG_SERVER", horolog.url)
    monkeypatch.setenv("WEBHOOK_SECRET", SECRET)


def run(*command: str | Path) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=60).stdout


@pytest.mark.usefixtures("project")
def test_main_example_works_in_empty_project(python: Path, horolog: Server) -> None:
    with subprocess.Popen([python.with_name("horolog-worker"), "shop:worker"]) as worker:
        try:
            assert run(python, "send.py") == "sent to a@example.org\n"
            wait_until(lambda: "shop.report" in str(horolog.client.request("GET", "/v1/schedules").body))
        finally:
            worker.send_signal(signal.SIGTERM)
    assert worker.returncode == 0
    assert len(list(python.parents[1].glob("lib/*/site-packages/horolog-*/licenses/LICENSE-*"))) == 2
    assert horolog.client.request("GET", "/v1/schedules/shop.report").body["labels"]["owner-revision"] == "1"
    assert re.fullmatch(r"[0-9a-f-]{36}\n", run(python, "order.py"))
    run(python, "limits.py")
    assert horolog.client.get_endpoint("shop", "crm").settings["concurrency"] == 8


@pytest.mark.parametrize("name", ["LICENSE-APACHE", "LICENSE-MIT"])
def test_licence_is_a_copy_of_the_projects(name: str) -> None:
    assert (HERE / name).read_text() == (HERE.parents[1] / name).read_text()


@pytest.mark.usefixtures("project")
def test_testing_example_passes() -> None:
    assert "2 passed" in run(sys.executable, "-m", "pytest", "test_shop.py")


@pytest.mark.usefixtures("project")
def test_web_example_runs_worker() -> None:
    program = """
from fastapi.testclient import TestClient
from web import app

with TestClient(app) as browser:
    import send
    assert browser.get("/health").status_code == 200
    assert browser.post("/hook").status_code == 401
"""
    assert run(sys.executable, "-c", program) == "sent to a@example.org\n"


@pytest.mark.usefixtures("project")
def test_web_example_ends_when_its_worker_fails(serve: Serve, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOROLOG_SERVER", serve(lambda _: problem_response(401, "unauthorized")))
    program = """
import time
from fastapi.testclient import TestClient
from web import app

with TestClient(app):
    time.sleep(600)
"""
    assert subprocess.run([sys.executable, "-c", program], timeout=60).returncode == -signal.SIGTERM
