"""Concurrent submits share requests, and no caller can tell."""

from typing import Any

from harness.context import Context, scenario
from harness.driver import Driver
from harness.nginx import Nginx

SINGLE, SHARED = "/v1/tasks", "/v1/tasks/submits"
CALLERS = 40
#: Keeps a request in flight while the other callers start, in seconds.
RESPONSE_DELAY = 0.3


def slow_gateway(t: Context) -> Nginx:
    proxy = t.tcp_proxy()
    proxy.delay = RESPONSE_DELAY
    return t.nginx(proxy.address)


def tasks(t: Context, prefix: str = "t", **fields: Any) -> list[dict[str, Any]]:
    return [{"id": f"{prefix}{n}", "queue": t.name, "payload": {"n": n}, **fields} for n in range(CALLERS)]


def submit_each(t: Context, client: Driver, tasks: list[dict[str, Any]], **options: Any) -> list[dict[str, Any]]:
    results: list[dict[str, Any]] = client.call("submit_each", "submitted", app=t.name, tasks=tasks, **options)[
        "results"
    ]
    assert len(results) == len(tasks)
    return results


def assert_stored(t: Context, tasks: list[dict[str, Any]], results: list[dict[str, Any]]) -> None:
    for task, result in zip(tasks, results, strict=True):
        assert result.get("id") == task["id"] and result["stage"] and result["etag"], result
        assert t.task(task["id"])["target"]["payload"] == task["payload"]


@scenario
def lone_submit_has_its_own_request(t: Context) -> None:
    gateway = t.nginx()
    client = t.driver()
    for task in tasks(t)[:3]:
        assert_stored(t, [task], submit_each(t, client, [task]))
    assert gateway.count(SHARED) == 0


@scenario
def concurrent_submits_keep_their_own_results_and_errors(t: Context) -> None:
    t.submit("taken")
    gateway = slow_gateway(t)
    good = tasks(t)
    good[-1]["payload"] = {"text": 'line\nbreak "李"', "large": 2**53 - 1}
    bad = [{"id": id, "queue": t.name, "payload": 1} for id in ("taken", "not valid")]
    results = submit_each(t, t.driver(), good + bad)
    assert_stored(t, good, results[:CALLERS])
    errors = [(each.get("error"), each.get("type")) for each in results[CALLERS:]]
    assert errors == [("conflict", "content-differs"), ("invalid", "invalid")], errors
    assert gateway.count(SHARED) > 0 and gateway.count(SHARED) + gateway.count(SINGLE) < CALLERS


@scenario
def concurrent_submits_keep_their_own_trace_context(t: Context) -> None:
    gateway = slow_gateway(t)
    submitted = tasks(t)
    for n, task in enumerate(submitted[::2]):
        task["traceparent"] = f"00-{n + 1:032x}-00f067aa0ba902b7-01"
    assert_stored(t, submitted, submit_each(t, t.driver(), submitted))
    poll = {"worker": t.name, "queues": [t.name], "max": CALLERS, "wait": "20s"}
    traces: dict[str, str] = {}
    while len(traces) < CALLERS:
        leased = t.node.call("POST", "/v1/leases", poll)["tasks"]
        assert leased
        traces |= {task["id"]: task.get("traceparent", "")[:35] for task in leased}
    assert traces == {task["id"]: task.get("traceparent", "")[:35] for task in submitted}
    assert gateway.count(SHARED) > 0


@scenario
def repeated_request_does_not_repeat_an_upsert(t: Context) -> None:
    proxy = t.tcp_proxy()
    proxy.delay, proxy.truncations = RESPONSE_DELAY, 4
    upserts = tasks(t, replace="always", delay_ms=3_600_000)
    results = submit_each(t, t.driver(), upserts, timeout_ms=60_000)
    assert_stored(t, upserts, results)
    assert proxy.faults
    for task in upserts:
        events = t.node.call("GET", f"/v1/tasks/{t.name}/{task['id']}/events")["events"]
        assert len(events) == 1, events


@scenario
def full_queue_fails_only_its_own_submits(t: Context) -> None:
    t.configure_queue(waiting=1)
    t.submit("first")
    t.reaches("first", "triggered")
    slow_gateway(t)
    refused, others = tasks(t, "full")[:8], tasks(t, queue=f"{t.name}-other")
    results = submit_each(t, t.driver(), refused + others, timeout_ms=5_000)
    # The deadline may also pass while a retry is in flight.
    assert all(each.get("error") in ("too_fast", "unknown") for each in results[:8]), results[:8]
    assert_stored(t, others, results[8:])


@scenario
def large_submits_do_not_overflow_a_request(t: Context) -> None:
    gateway = slow_gateway(t)
    large = [{**task, "payload": "李" * (15_000 if n else 200_000)} for n, task in enumerate(tasks(t))]
    assert_stored(t, large, submit_each(t, t.driver(), large, timeout_ms=60_000))
    assert gateway.count(SHARED) > 0
    assert "too large body" not in gateway.error_log


@scenario
def submits_fall_back_to_single_requests(t: Context) -> None:
    gateway = slow_gateway(t)
    # An older server, and gateways that know only its routes or allow only small requests.
    for response in ("unknown-route", "html-403", "html-404", "html-413"):
        with gateway.responding(response, SHARED):
            client, first, second = t.driver(), tasks(t, f"{response}-a"), tasks(t, f"{response}-b")
            assert_stored(t, first, submit_each(t, client, first))
            refused = gateway.count(SHARED, response)
            assert_stored(t, second, submit_each(t, client, second))
            assert refused > 0 and gateway.count(SHARED, response) == refused, "the client remembers the refusal"
