"""The workloads, their receivers, and the goals that they must meet."""

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from enum import Enum

#: A response time that no task waits for, in milliseconds.
HANG = 3_600_000


class Server(Enum):
    NODE_H1 = "node-h1"
    NODE_H2 = "node-h2"
    NGINX_H1 = "nginx-h1"
    NGINX_H2 = "nginx-h2"

    @property
    def is_nginx(self) -> bool:
        return self in (Server.NGINX_H1, Server.NGINX_H2)

    @property
    def is_http2(self) -> bool:
        return self in (Server.NODE_H2, Server.NGINX_H2)


class Goal(Enum):
    """No task of a stream with a goal may die."""

    ON_TIME = "at most 1 s late"
    MOSTLY_ON_TIME = "nine in ten at most 1 s late"
    ANSWERED = "nine in ten answered within 2 s, plus the length of one job"
    STARTED = "at most 60 s late"
    CAPACITY = "90 % of the capacity, once it is known"
    SERVED = "at most one timeout for twenty successes"
    SPARED = "at most 10 requests a second, and caught up within 20 s"
    DONE = "all done"


@dataclass(frozen=True)
class Stream:
    """Tasks that fall due at a fixed rate."""

    path: str
    rate: float
    goal: Goal | None = None
    app: str = "shop"
    status: int = 200
    latency_ms: int = 0
    #: Each request takes up to this share more or less than that.
    spread: float = 0
    #: Whether the times are exponentially distributed instead, up to five times the mean.
    is_exponential: bool = False
    #: The number of tasks that fall due together.
    batch: int = 1
    #: The stream's own requests beyond this many a second get 429.
    limit: int = 0
    #: Limits the number of tasks.
    count: int | None = None
    attempts: int | None = None
    #: The first task is due this many seconds after the start of the run.
    delay: int = 0
    #: The tasks take turns with these values of the label `tenant`.
    tenants: tuple[str, ...] = ("a",)


@dataclass(frozen=True)
class Behaviour:
    """What an origin does besides responding as its streams say. Zero turns each off."""

    #: Requests beyond this many a second get 429.
    rate: int = 0
    #: How many requests may come at once, if not a second's worth.
    burst: int = 0
    workers: int = 0
    #: Requests beyond this many, running or waiting for a worker, get `full_status`.
    room: int = 0
    full_status: int = 503
    #: Everything gets 502 for this many seconds after the first request.
    down_for: int = 0
    #: Requests from this node get 403.
    refused_node: int = 0


@dataclass(frozen=True)
class Balancer:
    """Makes nginx spread the requests over several backends."""

    #: The number of workers of each.
    workers: tuple[int, ...]
    #: Otherwise the backends take turns.
    uses_least_conn: bool = False


@dataclass(frozen=True)
class Case:
    kind: str
    streams: list[Stream]
    behaviour: Behaviour = field(default_factory=Behaviour)
    #: The settings of an endpoint for the first stream's application.
    endpoint: dict[str, object] | None = None
    balancer: Balancer | None = None
    #: Overrides the length of the run, in seconds.
    seconds: int | None = None
    server: Server = Server.NODE_H1
    nodes: int = 1

    @property
    def name(self) -> str:
        return f"{self.kind}.{self.server.value}.{self.nodes}"


ORDERS = Stream("/orders", 20, Goal.ON_TIME, latency_ms=1_000)

#: These run against every server.
NEIGHBOURS = [
    Case("path-429", [ORDERS, Stream("/invoices", 1, app="billing", status=429)]),
    Case("path-503", [ORDERS, Stream("/invoices", 1, app="billing", status=503)]),
    Case(
        "tenant-429",
        [
            Stream("/hooks", 5, Goal.ON_TIME, tenants=("a", "b", "c", "d", "e")),
            Stream("/hooks", 5, status=429, count=10, tenants=("limited",)),
        ],
        endpoint={"per_key": {"label": "tenant", "rate": "5/s"}},
    ),
    Case("bad-tasks", [Stream("/orders", 0.2, Goal.STARTED), Stream("/orders", 5, status=500)]),
    Case(
        "hanging-tasks",
        [Stream("/orders", 10, Goal.ON_TIME, latency_ms=50), Stream("/orders", 0.5, latency_ms=HANG)],
    ),
]

OTHERS = [
    Case("rate-limit", [Stream("/orders", 100, Goal.CAPACITY)], Behaviour(rate=10)),
    Case("quick-pool", [Stream("/orders", 100, Goal.CAPACITY, latency_ms=200)], Behaviour(workers=2)),
    Case("slow-pool", [Stream("/orders", 50, Goal.CAPACITY, latency_ms=800)], Behaviour(workers=4)),
    Case(
        "mailing",
        [
            Stream("/mails", 10_000, Goal.DONE, latency_ms=400, count=700, attempts=3),
            Stream("/orders", 2, Goal.DONE, latency_ms=400, attempts=3),
        ],
        Behaviour(workers=8, room=40),
        seconds=60,
    ),
    Case("down", [Stream("/orders", 20, Goal.SPARED)], Behaviour(down_for=180), seconds=240),
    Case(
        "few-streams",
        [Stream("/orders", 50, Goal.DONE, latency_ms=6_000, count=1_000, attempts=1)],
        endpoint={"rate": "50/s"},
        server=Server.NGINX_H2,
    ),
    Case("outage-sparse", [Stream("/orders", 0.1, Goal.DONE, count=72)], Behaviour(down_for=720), seconds=1_020),
    Case("outage-busy", [Stream("/orders", 3, Goal.DONE, count=2_160)], Behaviour(down_for=720), seconds=1_020),
]

#: A backlog for more than a minute of ten workers, or of 40 requests a second.
BACKLOG = Stream("/mails", 10_000, Goal.CAPACITY, latency_ms=250, spread=0.2, count=3_000)
FEW_ORDERS = Stream("/orders", 3.7, Goal.MOSTLY_ON_TIME, app="checkout", latency_ms=50, spread=0.2)
BATCHED_ORDERS = replace(FEW_ORDERS, rate=25 / 8, batch=25)
TEN_WORKERS = Behaviour(workers=10, room=10)
TEN_WORKERS_429 = replace(TEN_WORKERS, full_status=429)


def limited_backlog(limit: int, path: str = "/hooks", tenant: str = "a") -> Stream:
    return replace(BACKLOG, path=path, latency_ms=30, limit=limit, count=80 * limit, tenants=(tenant,))


def backlogs_and_orders(count: int, are_tenants: bool) -> list[Stream]:
    """Returns backlogs for over a minute of 40 requests a second, and one task a second in the same application."""
    names = [f"list{index}" for index in range(count)] + ["orders"]
    backlog = replace(BACKLOG, latency_ms=30, count=6_000 // count)
    streams = [backlog] * count + [replace(FEW_ORDERS, app=backlog.app, rate=0.97)]

    return [
        replace(stream, path="/hooks", tenants=(name,)) if are_tenants else replace(stream, path=f"/{name}")
        for stream, name in zip(streams, names, strict=True)
    ]


PER_TENANT: dict[str, object] = {"per_key": {"label": "tenant", "concurrency": 10}}
ORDERED: dict[str, object] = {"per_key": {"label": "tenant", "ordered": True}}

#: In these, several paths or tenants want more than the receiver allows.
SHARING = [
    Case("shared-pool", [BACKLOG, FEW_ORDERS], TEN_WORKERS),
    Case("shared-pool-batches", [BACKLOG, BATCHED_ORDERS], TEN_WORKERS),
    Case("shared-pool-429", [BACKLOG, FEW_ORDERS], TEN_WORKERS_429),
    Case("shared-pool-429-batches", [BACKLOG, BATCHED_ORDERS], TEN_WORKERS_429),
    Case("shared-pool-endpoint", [BACKLOG, BATCHED_ORDERS], TEN_WORKERS_429, {"concurrency": 9}),
    Case("shared-rate", [BACKLOG, FEW_ORDERS], Behaviour(rate=40, burst=10)),
    Case("shared-rate-no-burst", [BACKLOG, FEW_ORDERS], Behaviour(rate=40, burst=1)),
    Case("shared-rate-paths", backlogs_and_orders(4, are_tenants=False), Behaviour(rate=40, burst=10)),
    Case("shared-rate-paths-no-burst", backlogs_and_orders(4, are_tenants=False), Behaviour(rate=40, burst=1)),
    Case("shared-rate-tenants", backlogs_and_orders(8, are_tenants=True), Behaviour(rate=40, burst=10), PER_TENANT),
    Case(
        "shared-rate-tenants-no-burst",
        backlogs_and_orders(8, are_tenants=True),
        Behaviour(rate=40, burst=1),
        PER_TENANT,
    ),
    Case("shared-rate-ordered", backlogs_and_orders(8, are_tenants=True), Behaviour(rate=40, burst=10), ORDERED),
    Case("own-limits-paths", [limited_backlog(20, path) for path in ("/mails", "/texts", "/letters")]),
    Case(
        "own-limits-tenants",
        [limited_backlog(limit, tenant=f"t{index}") for index, limit in enumerate((5, 5, 10, 10, 20))],
        endpoint=PER_TENANT,
    ),
]

QUICK_MAILS = Stream("/mails", 10_000, Goal.CAPACITY, latency_ms=200, spread=0.1, count=8_000, delay=5)
VARIED_MAILS = replace(QUICK_MAILS, is_exponential=True)
SLOW_MAILS = replace(QUICK_MAILS, latency_ms=2_000, spread=0.5, count=600)
FIRST_MAILS = replace(QUICK_MAILS, goal=Goal.SERVED)
LETTERS = replace(SLOW_MAILS, path="/letters", goal=Goal.SERVED, spread=0.2, delay=35)
QUEUED_ORDERS = Stream("/orders", 1.7, Goal.ANSWERED, app="checkout", latency_ms=10)


def balanced(kind: str, mails: Stream, balancer: Balancer) -> Case:
    return Case(kind, [mails, QUEUED_ORDERS], balancer=balancer, server=Server.NGINX_H1)


#: In these, the receiver rejects nothing, and queues whatever its workers cannot take.
QUEUEING = [
    Case("queue-shared", [QUICK_MAILS, QUEUED_ORDERS], Behaviour(workers=4)),
    Case("queue-cold", [replace(QUICK_MAILS, delay=0), QUEUED_ORDERS], Behaviour(workers=4)),
    Case("queue-slow-jobs", [SLOW_MAILS, QUEUED_ORDERS], Behaviour(workers=8)),
    Case("queue-overloaded", [replace(QUICK_MAILS, latency_ms=500, count=2_000), QUEUED_ORDERS], Behaviour(workers=4)),
    Case("queue-second-mailing", [FIRST_MAILS, LETTERS, QUEUED_ORDERS], Behaviour(workers=6)),
    balanced("queue-round-robin", QUICK_MAILS, Balancer((4, 2))),
    balanced("queue-round-robin-varied", VARIED_MAILS, Balancer((8, 2))),
    balanced("queue-round-robin-growing", replace(QUICK_MAILS, rate=33), Balancer((4, 2))),
    balanced("queue-least-conn", QUICK_MAILS, Balancer((8, 4, 1), uses_least_conn=True)),
    balanced("queue-least-conn-varied", VARIED_MAILS, Balancer((8, 8, 2), uses_least_conn=True)),
]

REFUSED_NODE = Case(
    "refused-node", [Stream("/orders", 10, Goal.DONE, count=1_000, attempts=3)], Behaviour(refused_node=3), nodes=3
)


def all_cases() -> Iterator[Case]:
    for nodes in (1, 3):
        for case in NEIGHBOURS:
            yield from (replace(case, server=server, nodes=nodes) for server in Server)
        yield from (replace(case, nodes=nodes) for case in OTHERS)
        yield from (replace(case, nodes=nodes, seconds=64) for case in SHARING)
        yield from (replace(case, nodes=nodes, seconds=100) for case in QUEUEING)
    yield REFUSED_NODE
