"""The worker command: `python -m horolog worker TARGET`, or `horolog-worker TARGET`."""

from __future__ import annotations

import argparse
import importlib
import inspect
import logging
import math
import os
import sys
from collections.abc import Sequence

from ._worker import Worker

LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"
LOG_LEVELS = ("debug", "info", "warning", "error")

log = logging.getLogger("horolog")


class _WrongTarget(Exception):
    pass


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m horolog")
    command = parser.add_subparsers(required=True, metavar="COMMAND").add_parser("worker", help="run a worker")
    _add_arguments(command)
    return _run(command, parser.parse_args())


def worker_main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="horolog-worker")
    _add_arguments(parser)
    return _run(parser, parser.parse_args(arguments))


def _add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.description = "Runs a worker until SIGTERM or Ctrl-C. Sets up Django if DJANGO_SETTINGS_MODULE is set."
    parser.epilog = "Exits with status 1 if the worker fails, and 2 for wrong arguments."
    parser.add_argument("target", metavar="MODULE[:NAME]", help="a Worker, or a function that returns one (`worker`)")
    parser.add_argument("--slots", type=int, help="how many tasks run at a time, instead of the worker's own setting")
    parser.add_argument("--grace", type=float, metavar="SECONDS", help="how long tasks may continue after a signal")
    parser.add_argument("--log-level", type=str.lower, choices=LOG_LEVELS, help="info, unless the program sets one")


def _run(parser: argparse.ArgumentParser, options: argparse.Namespace) -> int:
    if options.slots is not None and options.slots < 1:
        parser.error("--slots must be at least 1")
    if options.grace is not None and not 0 <= options.grace < math.inf:
        parser.error("--grace must be 0 or more seconds")
    try:
        worker = _load(options.target)
    except _WrongTarget as error:
        parser.error(str(error))
    _set_up_logging(options.log_level)
    if options.slots is not None:
        worker._slots = options.slots
    if options.grace is not None:
        worker._grace = options.grace
    queues = ", ".join(sorted(worker._handlers.queues))
    log.info("worker %s polls %s with %d slots and %g s of grace", worker.id, queues, worker._slots, worker._grace)
    try:
        worker.run()
    except Exception:
        if not worker.health().failed:
            raise
        return 1  # The worker has logged why.
    log.info("the worker has stopped")
    return 0


def _load(target: str) -> Worker:
    """An error inside the program's own code keeps its traceback."""
    module_name, _, name = target.partition(":")
    name = name or "worker"
    if module_name.endswith(".py") or not all(part.isidentifier() for part in f"{module_name}.{name}".split(".")):
        raise _WrongTarget(f"{target!r} is not a target such as package.module:worker")
    # A console script, unlike `python -m`, does not search the current directory.
    if os.getcwd() not in sys.path:
        sys.path.insert(0, os.getcwd())
    if os.environ.get("DJANGO_SETTINGS_MODULE"):
        importlib.import_module("django").setup()
    try:
        found: object = importlib.import_module(module_name)
    except ModuleNotFoundError as error:
        if not f"{module_name}.".startswith(f"{error.name}."):
            raise
        raise _WrongTarget(f"no module named {error.name} is installed or in {os.getcwd()}") from None
    for attribute in name.split("."):
        if not hasattr(found, attribute):
            raise _WrongTarget(f"{module_name} has no attribute {name}")
        found = getattr(found, attribute)
    if callable(found) and not inspect.iscoroutinefunction(found):
        try:
            inspect.signature(found).bind()
        except TypeError:
            raise _WrongTarget(f"{target} needs arguments, so it cannot create the worker") from None
        found = found()
    if not isinstance(found, Worker):
        raise _WrongTarget(f"{target} must be a Worker or a plain function that returns one, but gives {found!r}")
    if not found._handlers.queues:
        raise _WrongTarget(f"{target} has no queue; {module_name} must register or import its handlers")
    if found._active_session():
        raise _WrongTarget(f"{target} is already running; {module_name} must not start it when imported")
    return found


def _set_up_logging(level: str | None) -> None:
    """Keeps the handlers that the program has configured."""
    # `dictConfig` disables the loggers that exist, and this command imports the library before the program runs it.
    log.disabled = False
    if not log.hasHandlers():
        logging.basicConfig(level=logging.INFO, format=LOG_FORMAT)
    if level:
        for logger in (logging.getLogger(), log):
            logger.setLevel(level.upper())


if __name__ == "__main__":
    sys.exit(main())
