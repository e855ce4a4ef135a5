"""Runs the scenarios for each language, and reports the failures."""

import argparse
import importlib
import json
import pkgutil
import subprocess
import sys
import tempfile
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .context import SCENARIOS, Context, Scenario
from .node import Node

ROOT = Path(__file__).parents[1]
LANGUAGES = sorted(path.parent.name for path in ROOT.glob("drivers/*/build"))
#: Scenarios mostly wait, so several run at once.
CONCURRENCY = 3
#: How much of a driver's output a failure shows.
EVENTS_SHOWN = 30
LOG_CHARACTERS_SHOWN = 2000


def run(scenario: Scenario, context: Context) -> bool:
    title = f"{context.language} {scenario.run.__name__}"
    context.directory.mkdir()
    try:
        scenario.run(context)
    except Exception:
        outputs = (f"{each.events[-EVENTS_SHOWN:]}\n{each.log[-LOG_CHARACTERS_SHOWN:]}" for each in context.drivers)
        print("\n".join([f"FAILED {title}", traceback.format_exc(), *outputs]), flush=True)
        return False
    finally:
        context.close()
    print(f"ok {title}\n", end="", flush=True)
    return True


def run_language(language: str, scenarios: list[Scenario]) -> list[bool]:
    command = json.loads(subprocess.check_output([ROOT / "drivers" / language / "build"]))
    with tempfile.TemporaryDirectory() as temporary, ThreadPoolExecutor(CONCURRENCY) as pool:
        directory = Path(temporary)
        node = Node(directory / "node")
        try:
            node.start()
            runs = [
                (each, Context(language, command, node, f"s{n}", directory / f"s{n}"))
                for n, each in enumerate(scenarios)
            ]
            results = list(pool.map(lambda pair: run(*pair), [pair for pair in runs if not pair[0].runs_alone]))
            return results + [run(*pair) for pair in runs if pair[0].runs_alone]
        finally:
            node.kill()


def main() -> int:
    parser = argparse.ArgumentParser(prog="check", description=__doc__)
    parser.add_argument("languages", nargs="+", choices=LANGUAGES)
    parser.add_argument("--full", action="store_true", help="include slow scenarios and the sample applications")
    parser.add_argument("-k", default="", metavar="TEXT", help="run only scenarios with this text in their name")
    arguments = parser.parse_args()
    for module in pkgutil.iter_modules([str(ROOT / "scenarios")]):
        importlib.import_module(f"scenarios.{module.name}")
    selected = [each for each in SCENARIOS if (arguments.full or not each.is_slow) and arguments.k in each.run.__name__]
    if not selected:
        parser.error("no scenario matches")
    results = [passed for language in arguments.languages for passed in run_language(language, selected)]
    print(f"{sum(results)} of {len(results)} scenarios passed")
    return 0 if all(results) else 1


sys.exit(main())
