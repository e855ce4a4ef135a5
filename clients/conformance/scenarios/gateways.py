"""Workers outlive whatever stands between them and the cluster, and stop only when horolog rejects them."""

from harness.context import Context, scenario, slow_scenario
from harness.driver import Driver
from harness.nginx import FOREIGN_RESPONSES, Nginx
from harness.tls import Certificate
from harness.waiting import DEADLINE, eventually

ADMIN_TOKEN = "conformance-admin-token-0123456789"


def completes_a_task(t: Context, worker: Driver, id: str) -> None:
    # A lost response to a poll costs the attempts that it carried.
    t.submit(id, attempts=20)
    t.reaches(id, "done")
    worker.expect_health(True)
    assert not worker.seen("failed")


def survives(t: Context, gateway: Nginx, worker: Driver, response: str) -> None:
    """Lets a handler finish while the gateway gives this response, so that both a poll and the result get it."""
    block, unblock = t.gate(response)
    t.submit(response, block)
    worker.expect("start", id=response)
    with gateway.responding(response):
        unblock()
        # Ends the poll that is already open.
        t.submit(f"{response}-next")
        for path in ("/v1/leases", "/v1/leases/settle"):
            eventually(f"{response} for {path}", lambda path=path: gateway.count(path, response) > 0)
        worker.expect_health(False)
    t.reaches(response, "done")
    t.reaches(f"{response}-next", "done")
    worker.expect_health(True)


@scenario
def worker_outlives_foreign_responses(t: Context) -> None:
    t.configure_queue(lease="10m")
    gateway = t.nginx()
    worker = t.worker()
    for response in FOREIGN_RESPONSES:
        survives(t, gateway, worker, response)
    assert len(worker.seen("start")) == 2 * len(FOREIGN_RESPONSES)
    worker.terminate()


@scenario
def worker_starts_behind_a_gateway_without_a_route(t: Context) -> None:
    gateway, id = t.nginx(), f"{t.name}.tick"
    with gateway.responding("html-404"):
        worker = t.worker(declare={"owner": t.name, "revision": 1, "queue": t.name, "schedules": {id: "@every 1s"}})
        eventually("repeated polls", lambda: gateway.count("/v1/leases", "html-404") > 2)
    worker.expect("scheduled", schedule=id)
    worker.terminate()


@scenario
def lease_is_kept_through_foreign_responses(t: Context) -> None:
    t.configure_queue(lease="15s")
    block, unblock = t.gate()
    gateway = t.nginx()
    worker = t.worker()
    t.submit("a", block)
    worker.expect("start", id="a")
    with gateway.responding("html-404", "/v1/leases/extend"):
        eventually("a failed extension", lambda: gateway.count("/v1/leases/extend", "html-404"))
    before = gateway.count("/v1/leases/extend")
    eventually("an extension", lambda: gateway.count("/v1/leases/extend") > before)
    unblock()
    assert t.reaches("a", "done")["attempt"] == 1


@scenario
def client_fails_over_from_a_foreign_response(t: Context) -> None:
    gateway = t.nginx()
    t.servers = f"{gateway.url},{t.node.url}"
    for response in ("html-404", "html-200", "json-200"):
        with gateway.responding(response):
            task = {"id": response, "queue": t.name, "payload": 1}
            [result] = t.driver().call("submit_each", "submitted", app=t.name, tasks=[task])["results"]
        assert "error" not in result and t.task(response), result
        assert gateway.count("/v1/tasks", response) == 1


@scenario
def foreign_response_is_not_mistaken_for_an_answer(t: Context) -> None:
    gateway = t.nginx()
    client = t.driver()
    assert client.call("get", "found", app=t.name, id="a")["result"]["error"] == "not_found"
    t.submit("a")
    for response in ("html-404", "problem-404", "json-200", "empty-204"):
        with gateway.responding(response):
            result = client.call("get", "found", app=t.name, id="a", timeout_ms=500)["result"]
        assert result.get("error") in ("unavailable", "unknown"), (response, result)


@scenario
def gateway_does_not_hide_that_a_submit_may_have_succeeded(t: Context) -> None:
    gateway, client = t.nginx(), t.driver()
    tasks = [{"id": "a", "queue": t.name, "payload": 1}]
    # Gateways also answer 503 when the node fails after it has received the request.
    with gateway.responding("html-503"):
        [result] = client.call("submit_each", "submitted", app=t.name, tasks=tasks, timeout_ms=3_000)["results"]
    assert result.get("error") == "unknown", result

    with gateway.responding("html-522"):
        client.send("submit_each", app=t.name, tasks=tasks, timeout_ms=60_000)
        eventually("the first try", lambda: gateway.count("/v1/tasks", "html-522"))
        # Of two responses, the earlier one in `RESPONSES` wins.
        with gateway.responding("html-401"):
            [result] = client.response("submitted")["results"]
    assert result.get("error") == "unknown", result


@scenario
def worker_outlives_broken_handshakes_and_a_wrong_certificate(t: Context) -> None:
    t.configure_queue(lease="5s")
    trusted, untrusted = Certificate(t.directory / "trusted"), Certificate(t.directory / "untrusted")
    good, bad = t.nginx(certificate=trusted), t.nginx(certificate=untrusted)
    balancer = t.tcp_proxy(good.address)
    t.servers, t.env = f"https://{balancer.address}", trusted.trust(t.language)

    balancer.drops_handshakes = True
    worker = t.worker()
    eventually("repeated handshakes", lambda: balancer.faults > 2)
    balancer.drops_handshakes = False
    completes_a_task(t, worker, "after-handshakes")

    balancer.upstream, before = bad.address, balancer.connections
    balancer.disconnect()
    eventually("repeated connections", lambda: balancer.connections > before + 2)
    worker.expect_health(False)
    balancer.upstream = good.address
    completes_a_task(t, worker, "after-certificate")


@scenario
def worker_outlives_truncated_responses(t: Context) -> None:
    t.configure_queue(lease="5s")
    proxy = t.tcp_proxy()
    worker = t.worker()
    completes_a_task(t, worker, "before")
    block, unblock = t.gate()
    t.submit("running", block, attempts=20)
    worker.expect("start", id="running")
    proxy.truncations = 4
    unblock()
    completes_a_task(t, worker, "during")
    t.reaches("running", "done")
    assert proxy.faults


@scenario
def idle_timeouts_fail_nothing(t: Context) -> None:
    t.configure_queue(lease="5s")
    proxy = t.tcp_proxy()
    proxy.idle_timeout = 0.5
    worker, client = t.worker(), t.driver()
    for id in "ab":
        task = {"id": id, "queue": f"{t.name}-other", "payload": 1}
        [result] = client.call("submit_each", "submitted", app=t.name, tasks=[task])["results"]
        assert "error" not in result, result
        before = proxy.faults
        eventually("idle connections to be reset", lambda before=before: proxy.faults > before + 2)
    t.submit("c", attempts=20)
    t.reaches("c", "done")
    assert not worker.seen("failed")


@slow_scenario
def worker_outlives_forgotten_connections(t: Context) -> None:
    t.configure_queue(lease="5s")
    proxy = t.tcp_proxy()
    worker = t.worker()
    completes_a_task(t, worker, "before")
    proxy.forget()
    completes_a_task(t, worker, "after")


def expect_loud_failure(worker: Driver, text: str) -> None:
    message = worker.expect("failed")["message"]
    assert text in message.lower(), message
    assert worker.process.wait(DEADLINE) == 1
    assert text in worker.log.lower(), "the library must log the failure itself"


@scenario
def revoked_token_stops_the_worker_loudly(t: Context) -> None:
    node, admin = t.own_node(HOROLOG_API_TOKEN=ADMIN_TOKEN), {"authorization": f"Bearer {ADMIN_TOKEN}"}
    node.start()
    token = node.call("POST", "/v1/tokens", {"name": "worker", "role": "manage"}, admin)["token"]
    t.nginx()
    t.env = {"HOROLOG_TOKEN": token}
    worker = t.worker()
    worker.expect_health(True)
    node.call("DELETE", "/v1/tokens/worker", None, admin)
    expect_loud_failure(worker, "token")


@scenario
def worker_that_never_trusted_the_certificate_stops_loudly(t: Context) -> None:
    t.nginx(certificate=Certificate(t.directory / "untrusted"))
    expect_loud_failure(t.worker(), "certifica")
