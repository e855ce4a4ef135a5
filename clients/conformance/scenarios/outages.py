"""Workers and clients while nodes are down."""

import time

from harness.context import Context, scenario, slow_scenario
from harness.ports import free_port
from harness.tcp_proxy import TcpProxy
from harness.waiting import eventually


@scenario
def client_skips_an_unreachable_address(t: Context) -> None:
    t.servers = f"http://127.0.0.1:{free_port()} , {t.node.url},"
    t.driver().call("submit_many", "ok", app=t.name, queue=t.name, ids=["a"])
    assert t.task("a")
    t.worker().expect_health(True)


@scenario
def worker_starts_before_the_cluster(t: Context) -> None:
    node = t.own_node()
    id = f"{t.name}.tick"
    worker = t.worker(declare={"owner": t.name, "revision": 1, "queue": t.name, "schedules": {id: "@every 1s"}})
    assert not worker.expect("health")["ok"]
    node.start()
    worker.expect_health(True)
    worker.expect("scheduled", schedule=id)
    worker.terminate()


@slow_scenario
def result_survives_an_outage(t: Context) -> None:
    node = t.own_node()
    node.start()
    t.configure_queue(lease="10m")
    block, unblock = t.gate()
    worker = t.worker()
    t.submit("a", block)
    worker.expect("start", id="a")
    node.kill()
    unblock()
    worker.expect_health(False)
    node.start()
    t.reaches("a", "done")
    worker.expect_health(True)
    assert len(worker.seen("start")) == 1


@slow_scenario
def handler_stops_when_its_lease_cannot_be_extended(t: Context) -> None:
    node = t.own_node()
    node.start()
    t.configure_queue(lease="5s")
    worker = t.worker()
    t.submit("a", {"do": "await_stop", "ms": 0})
    worker.expect("start", id="a")
    node.kill()
    worker.expect("stopped", id="a")
    worker.terminate()


@slow_scenario
def tasks_survive_the_failure_of_each_node(t: Context) -> None:
    nodes = t.own_cluster()
    t.configure_queue(lease="1m")
    block, unblock = t.gate()
    worker = t.worker()
    t.submit("long", block)
    worker.expect("start", id="long")
    for n, failed in enumerate(nodes):
        failed.kill()
        t.node = nodes[n - 1]
        t.submit(f"during-{n}", attempts=3)
        t.reaches(f"during-{n}", "done")
        failed.start()
        eventually("all nodes", lambda: all(each["alive"] for each in t.node.call("GET", "/v1/cluster")["nodes"]))
    unblock()
    t.reaches("long", "done")
    assert len(worker.seen("start", id="long")) == 1


def first_of_two_addresses(t: Context) -> TcpProxy:
    proxy = t.tcp_proxy()
    t.servers += f",{t.node.url}"
    return proxy


@slow_scenario
def short_timeout_leaves_time_for_another_node(t: Context) -> None:
    first_of_two_addresses(t).freeze()
    tasks = [{"id": str(n), "queue": t.name, "payload": n} for n in range(8)]
    results = t.driver().call("submit_each", "submitted", app=t.name, tasks=tasks, timeout_ms=5000)["results"]
    assert [result.get("id") for result in results] == [task["id"] for task in tasks], results


@slow_scenario
def outcome_passes_frozen_nodes_within_the_lease(t: Context) -> None:
    proxies = t.tcp_proxy(), t.tcp_proxy()
    t.servers = ",".join([*(f"http://{proxy.address}" for proxy in proxies), t.node.url])
    block, unblock = t.gate()
    worker = t.worker()
    t.submit("a", block)
    worker.expect("start", id="a")
    for proxy in proxies:
        proxy.freeze()
    unblock()
    t.reaches("a", "done")


@slow_scenario
def shutdown_releases_tasks_past_a_frozen_node(t: Context) -> None:
    t.configure_queue(lease="10m")
    proxy = first_of_two_addresses(t)
    block, _ = t.gate()
    first = t.worker(grace_ms=100, slots=1)
    t.submit("a", block, {"do": "return", "value": "ok"})
    first.expect("start", id="a")
    proxy.freeze()
    first.terminate()
    t.servers = t.node.url
    t.worker()
    t.reaches("a", "done")


@slow_scenario
def slow_responses_cost_no_lease(t: Context) -> None:
    t.configure_queue(lease="30s")
    proxy = t.tcp_proxy()
    block, unblock = t.gate()
    worker = t.worker()
    t.submit("long", block)
    worker.expect("start", id="long")
    # Longer than one try to report an outcome.
    proxy.delay = 3.5
    # Longer than the lease.
    time.sleep(32)
    unblock()
    t.reaches("long", "done")
    t.submit("next")
    t.reaches("next", "done")
