"""Endpoints and notification rules; see docs/guides/endpoints.md and docs/reference/notifications.md."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any, Literal, TypedDict
from urllib.parse import quote, urlencode

from ._duration import Duration, warn_about_bare_numbers
from ._models import Instant, Task, record_of, task_of
from ._transport import Transport

if TYPE_CHECKING:
    from typing_extensions import Required


class EndpointSettings(TypedDict, total=False):
    #: The prefix of the URLs that the endpoint covers.
    url: Required[str]
    #: Such as `50/s`.
    rate: str | None
    burst: int | None
    concurrency: int | None
    per_key: KeyLimits | None
    statuses: Statuses | None
    #: If omitted, the stored credentials are kept. `None` removes them.
    credentials: Credentials | None


class KeyLimits(TypedDict, total=False):
    """Limits for each value of a label."""

    label: Required[str]
    rate: str | None
    concurrency: int | None
    ordered: bool
    block_on_dead: bool


class Statuses(TypedDict, total=False):
    success: list[int]
    permanent: list[int]
    retry_uncounted: list[int]


class Credentials(TypedDict, total=False):
    """An omitted part is kept, and `None` removes it. A secret reads as `***`, and sending that back keeps it."""

    headers: dict[str, str] | None
    oauth2: OAuth2 | None
    client_certificate: ClientCertificate | None


class OAuth2(TypedDict, total=False):
    token_url: Required[str]
    client_id: Required[str]
    client_secret: str | None
    client_auth: Literal["basic", "body"]
    scopes: list[str]
    params: dict[str, str]
    single_token: bool | None


class ClientCertificate(TypedDict, total=False):
    """Both are in PEM."""

    certificate: Required[str]
    key: str | None


@dataclass(frozen=True)
class Pause:
    since: datetime
    by: str
    reason: str | None


@dataclass(frozen=True)
class Endpoint:
    app: str
    name: str
    version: int
    #: Can be changed and passed to `put_endpoint`.
    settings: EndpointSettings
    paused: Pause | None
    backlog: int
    oldest_at: datetime | None
    drain_rate: float
    reindexing: int
    credentials_error: str | None
    encrypted: bool | None
    warning: str | None

    @property
    def etag(self) -> str:
        """Pass this as `if_match` for a conditional change."""
        return f'"{self.version}"'


class RuleSettings(TypedDict, total=False):
    """Needs at least one of `failures`, `no_success_for` and `backlog_age`."""

    url: Required[str]
    failures: int | None
    count_by: Literal["schedule", "target"] | None
    count_retries: bool
    no_success_for: Duration | None
    backlog_age: Duration | None
    schedule: str | None
    labels: dict[str, str]
    headers: dict[str, str]
    #: A template, whose strings may contain placeholders such as `{{text}}`.
    body: Any
    signature: BotSignature | None
    console_url: str | None
    rate: str | None
    cooldown: Duration | None
    remind_every: Duration | None
    muted_until: Instant | None


class BotSignature(TypedDict):
    scheme: Literal["dingtalk", "feishu"]
    secret: str


@dataclass(frozen=True)
class Alert:
    condition: str
    since: datetime
    app: str | None
    schedule: str | None
    target: str | None
    task: str | None
    error: str | None
    #: What the receiver said with that error.
    message: str | None


@dataclass(frozen=True)
class Rule:
    """A notification rule."""

    app: str
    name: str
    version: int
    #: Can be changed and passed to `put_rule`.
    settings: RuleSettings
    firing: list[Alert]
    notifications: int
    last_success_at: datetime | None
    delivery_error: str | None
    encrypted: bool | None
    warning: str | None

    @property
    def etag(self) -> str:
        """Pass this as `if_match` for a conditional change."""
        return f'"{self.version}"'


class Management(Transport):
    """With `if_match`, a call raises `Conflict` unless the object still has that `etag`."""

    def put_endpoint(
        self,
        app: str,
        name: str,
        settings: EndpointSettings,
        *,
        if_match: str | None = None,
        timeout: float | None = None,
    ) -> Endpoint:
        """Creates an endpoint, or replaces its settings."""
        return _endpoint_of(self._write("PUT", _endpoint_path(app, name), settings, if_match, timeout).body)

    def get_endpoint(self, app: str, name: str, *, timeout: float | None = None) -> Endpoint:
        return _endpoint_of(self.request("GET", _endpoint_path(app, name), timeout=timeout).body)

    def list_endpoints(self, app: str, *, timeout: float | None = None) -> list[Endpoint]:
        """Returns all of an application's endpoints. `timeout` applies to each page."""
        endpoints: list[Endpoint] = []
        query = ""
        while True:
            page = self.request("GET", f"/v1/apps/{quote(app, safe='')}/endpoints{query}", timeout=timeout).body
            endpoints += map(_endpoint_of, page["endpoints"])
            if not page.get("next"):
                return endpoints
            query = "?" + urlencode({"cursor": page["next"]})

    def delete_endpoint(
        self, app: str, name: str, *, if_match: str | None = None, timeout: float | None = None
    ) -> Endpoint:
        return _endpoint_of(self._write("DELETE", _endpoint_path(app, name), None, if_match, timeout).body)

    def pause_endpoint(
        self,
        app: str,
        name: str,
        *,
        reason: str | None = None,
        if_match: str | None = None,
        timeout: float | None = None,
    ) -> Endpoint:
        path = f"{_endpoint_path(app, name)}/pause"
        return _endpoint_of(self._write("POST", path, {"reason": reason}, if_match, timeout).body)

    def resume_endpoint(
        self, app: str, name: str, *, if_match: str | None = None, timeout: float | None = None
    ) -> Endpoint:
        return _endpoint_of(self._write("POST", f"{_endpoint_path(app, name)}/resume", None, if_match, timeout).body)

    def put_rule(
        self, app: str, name: str, settings: RuleSettings, *, if_match: str | None = None, timeout: float | None = None
    ) -> Rule:
        """Creates a notification rule, or replaces its settings."""
        warn_about_bare_numbers(settings)
        return _rule_of(self._write("PUT", _rule_path(app, name), settings, if_match, timeout).body)

    def get_rule(self, app: str, name: str, *, timeout: float | None = None) -> Rule:
        return _rule_of(self.request("GET", _rule_path(app, name), timeout=timeout).body)

    def list_rules(self, app: str | None = None, *, timeout: float | None = None) -> list[Rule]:
        """Returns the notification rules of one application, or all of them."""
        query = "" if app is None else "?" + urlencode({"app": app})
        rules = self.request("GET", f"/v1/notification-rules{query}", timeout=timeout).body["rules"]
        return [_rule_of(rule) for rule in rules]

    def delete_rule(self, app: str, name: str, *, if_match: str | None = None, timeout: float | None = None) -> Rule:
        return _rule_of(self._write("DELETE", _rule_path(app, name), None, if_match, timeout).body)

    def test_rule(self, app: str, name: str, *, timeout: float | None = None) -> Task:
        """Sends a test notification, and returns the task that delivers it."""
        return task_of(self.request("POST", f"{_rule_path(app, name)}/test", repeatable=False, timeout=timeout))


def _endpoint_path(app: str, name: str) -> str:
    return f"/v1/apps/{quote(app, safe='')}/endpoints/{quote(name, safe='')}"


def _rule_path(app: str, name: str) -> str:
    return f"/v1/apps/{quote(app, safe='')}/notification-rules/{quote(name, safe='')}"


def _endpoint_of(data: dict[str, Any]) -> Endpoint:
    return record_of(Endpoint, data, paused=data.get("paused") and record_of(Pause, data["paused"]))


def _rule_of(data: dict[str, Any]) -> Rule:
    return record_of(Rule, data, firing=[record_of(Alert, alert) for alert in data["firing"]])
