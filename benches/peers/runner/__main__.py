"""Compares horolog with other products, each through its own client. Every submit is synced."""

import argparse
import json
import os
import platform
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import asdict, replace
from pathlib import Path

from .builds import DRIVERS, build
from .contenders import Contender, contenders
from .driver import start_driver
from .report import Json, print_report
from .servers import TrialError
from .trial import Size, Trial

ROOT = DRIVERS.parents[1]
OUT = ROOT / "target/peers"
FULL = Size(tasks=30_000, warm_up_seconds=15, settle_seconds=10, lateness_seconds=10)
QUICK = Size(tasks=3_000, warm_up_seconds=1, settle_seconds=1, lateness_seconds=2)
#: No product is compared with these clients, so three nodes would only lengthen the run.
ONLY_ON_REQUEST = ["python-3", "rust-3"]


def positive(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise argparse.ArgumentTypeError(f"{text} is not a positive integer")
    return int(text)


def parse_options() -> argparse.Namespace:
    names = list(dict.fromkeys(each.name for each in contenders(Path())))
    parser = argparse.ArgumentParser(prog="just peers", description=__doc__)
    add = parser.add_argument
    add("--only", type=lambda text: text.split(","), metavar="NAME,…", help=f"some of: {', '.join(names)}")
    add("--rounds", type=positive, metavar="N", help="trials of each product (default: 3)")
    add("--scale", type=positive, default=1, metavar="N", help="submit and drain N times as many tasks")
    add("--quick", action="store_true", help="a smoke test: one short round with a tenth of the tasks")
    add("--binary", type=Path, default=os.environ.get("HOROLOG_BIN"), help="default: HOROLOG_BIN, or a release build")
    add("--baseline", type=Path, metavar="CHECKOUT", help="also measure the clients of this checkout")
    add("--out", type=Path, default=OUT / "results.json", metavar="FILE", help="default: target/peers/results.json")
    options = parser.parse_args()
    options.only = options.only or [name for name in names if name not in ONLY_ON_REQUEST]
    options.rounds = options.rounds or (1 if options.quick else 3)
    if unknown := set(options.only) - set(names):
        parser.error(f"unknown name {min(unknown)!r}; choose from {', '.join(names)}")
    if options.binary and not options.binary.is_file():
        parser.error(f"{options.binary} is not a file")
    if options.baseline and not (options.baseline / "clients").is_dir():
        parser.error(f"{options.baseline} is not a checkout of horolog")
    return options


def build_drivers(options: argparse.Namespace) -> list[tuple[Contender, list[str]]]:
    """Returns the selected contenders, each with the command of its driver."""
    commands: dict[str, list[str]] = {}
    selected = []
    for each in contenders(options.binary.resolve()):
        checkout = options.baseline if each.kind == "earlier" else ROOT
        if each.name in options.only and checkout and (checkout / "clients" / each.language).is_dir():
            name = f"{each.language}-earlier" if each.kind == "earlier" else each.language
            if name not in commands:
                commands[name] = build(each.language, checkout, OUT / "build" / name)
            selected.append((each, [*commands[name], each.product]))
    return selected


def run_trial(contender: Contender, command: list[str], size: Size) -> Json:
    try:
        with (
            tempfile.TemporaryDirectory(prefix="horolog-peers-") as directory,
            contender.server(Path(directory)) as server,
            start_driver(command, server.env) as driver,
        ):
            phases = {name: asdict(phase) for name, phase in Trial(server, driver, size).run().items()}
            return {"server": server.description, "client": driver.description, "phases": phases}
    except (TrialError, OSError, subprocess.SubprocessError) as error:
        return {"error": str(error)}


def main() -> int:
    options = parse_options()
    # Unwinding stops the servers and deletes their directories.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if not options.binary:
        subprocess.run(["cargo", "build", "--release"], cwd=ROOT, check=True)
        options.binary = ROOT / "target/release/horolog"
    selected = build_drivers(options)
    size = QUICK if options.quick else FULL
    size = replace(size, tasks=size.tasks * options.scale)
    host = f"{len(os.sched_getaffinity(0))} cores, {platform.machine()}, Linux {platform.release()}"
    trials: list[Json] = []
    results = {"host": host, "size": asdict(size), "rounds": options.rounds, "trials": trials}
    options.out.parent.mkdir(parents=True, exist_ok=True)
    for number in range(1, options.rounds + 1):
        for each, command in selected:
            print(f"round {number}: {each.label}", end="", file=sys.stderr, flush=True)
            start = time.time()
            trial = {"round": number, "at": start, "label": each.label, "kind": each.kind, "language": each.language}
            trials.append(trial | run_trial(each, command, size))
            print(f": {trials[-1].get('error', f'{time.time() - start:.0f} s')}", file=sys.stderr)
            options.out.write_text(json.dumps(results, indent=1) + "\n")
    print_report(results)
    print(f"\nThe figures of each round are in {options.out}", file=sys.stderr)
    return int(any("error" in trial for trial in trials))


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("\nstopped")
    except (OSError, subprocess.SubprocessError) as failure:
        sys.exit(str(failure))
