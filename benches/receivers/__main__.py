"""Runs the cases side by side on one node and on three, and prints whether each met its goal."""

import argparse
import re
import shutil
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from runner import servers

from . import goals, origins
from .cases import Case, all_cases
from .load import LEAD, Api, Load

#: The last tasks have this many seconds to finish.
SETTLING_TIME = 20


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="benches/receivers/run", description=__doc__)
    parser.add_argument("binary", type=Path, help="the horolog binary, preferably a release build")
    parser.add_argument("--only", type=re.compile, default="", help="a regular expression for the names of the cases")
    parser.add_argument("--seconds", type=int, default=300, help="the length of a case, except for outages")
    return parser.parse_args()


def run(directory: Path, binary: Path, cases: list[Case], seconds: int) -> bool:
    """Returns whether all goals were met."""
    with ExitStack() as stack:
        receivers = stack.enter_context(origins.start(directory, cases))
        settings = {"HOROLOG_CALLBACKS_CA_FILE": str(receivers.ca_file)}
        apis = {}
        for nodes in {case.nodes for case in cases}:
            cluster_directory = directory / f"cluster-{nodes}"
            cluster_directory.mkdir()
            cluster = stack.enter_context(servers.horolog(cluster_directory, binary, nodes, settings))
            apis[nodes] = Api(cluster.env["HOROLOG_SERVER"].split(",")[0])

        start = time.time() + 2 * LEAD
        loads = [
            Load(case, index, receivers.urls[case.name], start, case.seconds or seconds)
            for case in cases
            for index in range(len(case.streams))
        ]
        for load in loads:
            apis[load.case.nodes].create_endpoint(load)

        def submit(nodes: int) -> None:
            apis[nodes].submit_all([load for load in loads if load.case.nodes == nodes], start)

        with ThreadPoolExecutor() as threads:
            list(threads.map(submit, apis))
        time.sleep(SETTLING_TIME)

        dead = [(load, apis[load.case.nodes].count_dead(load)) for load in loads if load.stream.goal]

    requests = goals.read_requests(receivers.request_log)
    all_met = True
    for load, dead_count in dead:
        verdict = goals.judge(load, requests)
        is_met = verdict.is_met and dead_count == 0
        all_met &= is_met
        name = f"{load.case.name} {load.stream.path}"
        print(f"{'met' if is_met else 'MISSED':6} {name:42} {verdict.figures}; {dead_count} dead")
    return all_met


def main() -> None:
    arguments = parse_arguments()
    cases = [case for case in all_cases() if arguments.only.search(case.name)]
    if not cases:
        sys.exit(f"no case matches; choose from {', '.join(case.name for case in all_cases())}")

    directory = Path(tempfile.mkdtemp(prefix="horolog-receivers-"))
    if not run(directory, arguments.binary.resolve(), cases, arguments.seconds):
        sys.exit(f"A goal was missed. The logs and the data are in {directory}.")
    shutil.rmtree(directory)


main()
