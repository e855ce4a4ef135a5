from __future__ import annotations

import asyncio
from datetime import datetime, timedelta

import pytest

from horolog import AsyncClient, Client, Conflict, EndpointSettings, RuleSettings

from .conftest import MockRequest, MockResponse, Serve, Server, json_response


def test_endpoint_survives_being_read_changed_and_put_back(horolog: Server) -> None:
    client = horolog.client
    settings: EndpointSettings = {
        "url": f"{horolog.receiver}crm",
        "rate": "50/s",
        "burst": 5,
        "per_key": {"label": "customer", "ordered": True},
        "statuses": {"permanent": [422]},
        "credentials": {
            "headers": {"x-api-key": "secret-value"},
            "oauth2": {"token_url": f"{horolog.receiver}token", "client_id": "shop", "client_secret": "secret-value"},
        },
    }
    first = client.put_endpoint("managed", "crm", settings)
    changed = client.put_endpoint("managed", "crm", {**first.settings, "concurrency": 2}, if_match=first.etag)
    assert changed.settings == {**first.settings, "concurrency": 2}
    with pytest.raises(Conflict):
        client.delete_endpoint("managed", "crm", if_match=first.etag)

    kept = client.put_endpoint("managed", "crm", {"url": settings["url"], "credentials": {"oauth2": None}})
    assert kept.settings["credentials"] == {"headers": {"x-api-key": "***"}}
    assert not client.put_endpoint("managed", "crm", {**settings, "credentials": None}).settings.get("credentials")
    paused = client.pause_endpoint("managed", "crm", reason="migration").paused
    assert paused and paused.reason == "migration" and isinstance(paused.since, datetime)


def test_async_client_puts_a_rule_back(horolog: Server) -> None:
    settings: RuleSettings = {
        "url": horolog.receiver,
        "no_success_for": timedelta(days=1),
        "headers": {"authorization": "secret-value"},
        "body": {"text": "{{text}}"},
        "signature": {"scheme": "feishu", "secret": "secret-value"},
    }

    async def manage(client: AsyncClient) -> None:
        await client.put_rule("ruled", "quiet", settings)
        first = await client.get_rule("ruled", "quiet")
        changed = await client.put_rule("ruled", "quiet", {**first.settings, "failures": 2}, if_match=first.etag)
        assert changed.settings == {**first.settings, "failures": 2}
        with pytest.raises(Conflict):
            await client.put_rule("ruled", "quiet", settings, if_match=first.etag)
        assert "quiet" in [rule.name for rule in await client.list_rules()]
        assert (await client.test_rule("ruled", "quiet")).labels["horolog-rule"] == "quiet"
        await client.delete_rule("ruled", "quiet", if_match=changed.etag)
        assert await client.list_rules("ruled") == []

    asyncio.run(manage(AsyncClient(horolog.url)))


def test_list_reads_every_page(serve: Serve) -> None:
    def respond(request: MockRequest) -> MockResponse:
        is_last = request.path.endswith("?cursor=a%2Fb")
        return json_response({"endpoints": [{"name": "b" if is_last else "a"}], "next": None if is_last else "a/b"})

    assert [endpoint.name for endpoint in Client(serve(respond)).list_endpoints("shop")] == ["a", "b"]
