"""Builds the driver of each language against a client, and returns the command that starts it.

Everything is copied to `out` first, in the layout of the repository, so that a build leaves its checkout untouched.
"""

import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

DRIVERS = Path(__file__).resolve().parents[1]
BUILD_OUTPUT = shutil.ignore_patterns("target", "node_modules", "dist", ".venv", ".*_cache", "__pycache__")
VERSION = re.compile("<version>.*?</version>")
#: Bounds one command of a build, in seconds.
DEADLINE = 1800

#: An older client's reactor does not list the driver.
REACTOR = """<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>horolog</groupId><artifactId>reactor</artifactId><version>0</version><packaging>pom</packaging>
  <modules><module>clients/java/client</module><module>benches/peers/java</module></modules>
</project>"""

#: The client's examples are built with tokio's test clock, so the driver gets a manifest of its own.
MANIFEST = """[package]
name = "driver"
edition = "2024"
[workspace]
[[bin]]
name = "driver"
path = "main.rs"
[dependencies]
horolog-client = { path = "../../../clients/rust" }
fastrand = "2"
serde = { version = "1", features = ["derive"] }
serde_json = "1"
tokio = { version = "1", features = ["macros", "rt-multi-thread"] }
"""


def run(directory: Path, *command: str) -> None:
    subprocess.run(command, cwd=directory, stdout=sys.stderr, check=True, timeout=DEADLINE)


def typescript(driver: Path, client: Path) -> list[str]:
    quiet = ["--no-audit", "--no-fund", "--loglevel=error"]
    run(client, "npm", "ci", "--ignore-scripts", *quiet)
    run(client, "npm", "run", "--silent", "build")
    run(driver, "npm", "install", "--no-save", "--ignore-scripts", *quiet, str(client))
    return ["node", f"{driver}/main.mjs"]


def go(driver: Path, _client: Path) -> list[str]:
    run(driver, "go", "build", "-buildvcs=false", "-tags=peers", "-o", "driver")
    return [f"{driver}/driver"]


def java(driver: Path, client: Path) -> list[str]:
    root = client.parents[1]
    (root / "pom.xml").write_text(REACTOR)
    # The driver's parent is the client's project, whose version depends on the checkout.
    pom = driver / "pom.xml"
    pom.write_text(VERSION.sub(VERSION.findall((client / "pom.xml").read_text())[0], pom.read_text(), 1))
    run(root, "mvn", "-B", "-ntp", "-q", "package", "-Dmaven.test.skip")
    return ["java", "-cp", f"{driver}/target/classes:{driver}/target/dependency/*", "bench.Driver"]


def python(driver: Path, client: Path) -> list[str]:
    run(driver, sys.executable, "-m", "venv", "venv")
    run(driver, "venv/bin/pip", "install", "-q", "--disable-pip-version-check", str(client))
    return [f"{driver}/venv/bin/python", f"{driver}/bench.py"]


def rust(driver: Path, client: Path) -> list[str]:
    (driver / "Cargo.toml").write_text(MANIFEST)
    shutil.copy(client / "Cargo.lock", driver)
    # Outside the copy, so that the next run reuses the compiled dependencies.
    target = client.parents[2] / "cargo"
    run(driver, "cargo", "build", "--quiet", "--release", "--target-dir", str(target))
    return [shutil.copy(f"{target}/release/driver", str(driver))]


BUILDS: dict[str, Callable[[Path, Path], list[str]]] = {
    each.__name__: each for each in (typescript, go, java, python, rust)
}


def build(language: str, checkout: Path, out: Path) -> list[str]:
    print(f"building the {language} driver with the client of {checkout}", file=sys.stderr)
    shutil.rmtree(out, ignore_errors=True)
    driver = shutil.copytree(DRIVERS / language, out / "benches/peers" / language, ignore=BUILD_OUTPUT)
    client = shutil.copytree(checkout / "clients" / language, out / "clients" / language, ignore=BUILD_OUTPUT)
    return BUILDS[language](driver, client)
