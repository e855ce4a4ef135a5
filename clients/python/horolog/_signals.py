"""Stops workers on SIGTERM and SIGINT. Workers in one process share the signal handlers."""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

_listeners: list[Callable[[int], None]] = []
_replaced: dict[signal.Signals, Any] = {}


@contextmanager
def stop_on_signals(stop: Callable[[int], None], enabled: bool | None) -> Iterator[None]:
    """Calls `stop` with each signal's number. If `enabled` is None, takes the signals only if the program has no
    SIGTERM handler of its own."""
    is_main = threading.current_thread() is threading.main_thread()
    if enabled is None:
        enabled = is_main and signal.getsignal(signal.SIGTERM) in (signal.SIG_DFL, _notify)
    if not enabled:
        yield
        return
    if not is_main:
        raise ValueError("`signals=True` works only in the main thread")
    _listeners.append(stop)
    if len(_listeners) == 1:
        _replaced.update({number: signal.signal(number, _notify) for number in (signal.SIGTERM, signal.SIGINT)})
    try:
        yield
    finally:
        _listeners.remove(stop)
        if not _listeners:
            for number, handler in _replaced.items():
                # Keep a handler that the program installed in the meantime.
                if signal.getsignal(number) is _notify:
                    signal.signal(number, signal.SIG_DFL if handler is None else handler)


def _restore_in_child() -> None:
    """A process that a handler forks runs no worker, and `multiprocessing` expects SIGTERM to end it."""
    if signal.getsignal(signal.SIGTERM) is _notify:
        signal.signal(signal.SIGTERM, _replaced[signal.SIGTERM] or signal.SIG_DFL)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_restore_in_child)


def _notify(number: int, _frame: object) -> None:
    for stop in _listeners:
        stop(number)
