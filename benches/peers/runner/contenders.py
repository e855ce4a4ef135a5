"""What is measured: a server and the client that drives it."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Literal

from .servers import Server, horolog, postgresql, redis

LANGUAGES = {"typescript": "TypeScript", "go": "Go", "java": "Java", "python": "Python", "rust": "Rust"}
BULLMQ_COUNTS = ["zcard bull:bench:delayed", "llen bull:bench:wait", "llen bull:bench:active"]

#: "earlier" is horolog with the client of another checkout, and "bare" a store without a scheduler.
Kind = Literal["one node", "three nodes", "earlier", "product", "bare"]


@dataclass(frozen=True)
class Contender:
    #: Selects the contender in `--only`.
    name: str
    label: str
    kind: Kind
    language: str
    server: Callable[[Path], AbstractContextManager[Server]]

    @property
    def product(self) -> str:
        """The driver's argument."""
        return self.name if self.kind in ("product", "bare") else "horolog"


def contenders(binary: Path) -> list[Contender]:
    """Returns all contenders in the order of a round, in which those that are compared are adjacent."""
    one = partial(horolog, binary=binary, nodes=1)
    three = partial(horolog, binary=binary, nodes=3)
    others = [
        Contender("bullmq", "BullMQ", "product", "typescript", partial(redis, counts=BULLMQ_COUNTS)),
        Contender("river", "River", "product", "go", partial(postgresql, rows="river_job WHERE state != 'completed'")),
        Contender("db-scheduler", "db-scheduler", "product", "java", partial(postgresql, rows="scheduled_tasks")),
        Contender("quartz", "Quartz", "product", "java", partial(postgresql, rows="qrtz_triggers")),
    ]
    result = []
    for language, title in LANGUAGES.items():
        result += [
            Contender(f"{language}-3", f"horolog, {title}, 3 nodes", "three nodes", language, three),
            Contender(language, f"horolog, {title}, earlier client", "earlier", language, one),
            Contender(language, f"horolog, {title}", "one node", language, one),
            *(each for each in others if each.language == language),
        ]
    return [
        *result,
        Contender("redis", "bare Redis", "bare", "go", partial(redis, counts=["zcard tasks"])),
        Contender("postgresql", "bare PostgreSQL", "bare", "go", partial(postgresql, rows="tasks")),
    ]
