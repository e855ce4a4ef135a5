use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use horolog_client::ErrorKind;
use horolog_client::model::*;
use http::Method;
use serde_json::{Value, json};

use crate::node::{Node, own_url};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn endpoint_can_be_read_changed_and_put_back() {
    let Node { client, .. } = &Node::start();
    let (url, _receiver) = own_url();
    let oauth2 = OAuth2::new(format!("{url}/token"), "id")
        .client_secret("hunter2")
        .client_auth(ClientAuth::Body)
        .scopes(["read"])
        .params([("audience", "crm")])
        .single_token(false);
    let headers = BTreeMap::from([("x-api-key".to_owned(), Secret::from("hunter2"))]);
    let settings = EndpointSettings::new(&url)
        .rate("50/s")
        .burst(2)
        .concurrency(4)
        .per_key(
            KeyLimits::new("customer")
                .rate("1/s")
                .ordered(true)
                .block_on_dead(true),
        )
        .statuses(
            Statuses::new()
                .success([202])
                .permanent([400])
                .retry_uncounted([423]),
        )
        .credentials(Credentials::new().headers(headers).oauth2(oauth2));
    assert!(!format!("{settings:?}").contains("hunter2"));
    let first = client.put_endpoint("shop", "crm", &settings).await.unwrap();
    assert_eq!(
        (&first.settings.per_key, &first.settings.statuses),
        (&settings.per_key, &settings.statuses)
    );

    let path = "/v1/apps/shop/endpoints/crm";
    let raw = async || {
        client
            .request::<Value>(Method::GET, path, None)
            .await
            .unwrap()["settings"]
            .take()
    };
    let mut expected = raw().await;
    expected["concurrency"] = json!(5);
    let changed = first.settings.clone().concurrency(5);
    client
        .put_endpoint("shop", "crm", &changed)
        .if_match(first.etag())
        .await
        .unwrap();
    assert_eq!(raw().await, expected);
    let stale = client.delete_endpoint("shop", "crm").if_match(first.etag());
    assert_eq!(stale.await.unwrap_err().kind(), ErrorKind::Changed);

    let kinds = async |credentials: Update<Credentials>| {
        let settings = EndpointSettings::new(&url).credentials(credentials);
        let stored = client.put_endpoint("shop", "crm", &settings).await.unwrap();
        let credentials = stored.settings.credentials.get()?;
        Some((
            credentials.headers.get().is_some(),
            credentials.oauth2.get().is_some(),
        ))
    };
    assert_eq!(kinds(Update::Keep).await, Some((true, true)));
    assert_eq!(
        kinds(Credentials::new().oauth2(Update::Remove).into()).await,
        Some((true, false))
    );
    assert_eq!(kinds(Update::Remove).await, None);

    let paused = client
        .pause_endpoint("shop", "crm", Some("migration"))
        .await
        .unwrap();
    assert_eq!(paused.paused.unwrap().reason.as_deref(), Some("migration"));
}

#[tokio::test]
async fn rule_can_be_read_changed_and_put_back() {
    let Node { client, .. } = &Node::start();
    let (url, _receiver) = own_url();
    let settings = RuleSettings::new(&url)
        .failures(3)
        .count_retries(true)
        .count_by(CountBy::Target)
        .no_success_for(26 * HOUR)
        .schedule("shop.report")
        .labels([("a", "b")])
        .body(json!({ "text": "{{text}}" }))
        .headers([("authorization", "hunter2")])
        .signature(BotSignature::DingTalk("hunter2".into()))
        .cooldown(HOUR)
        .remind_every(2 * HOUR)
        .muted_until(UNIX_EPOCH + Duration::from_secs(4_000_000_000))
        .rate("5/m")
        .console_url(&url);
    let first = client.put_rule("shop", "on-call", &settings).await.unwrap();
    let masked = settings
        .headers([("authorization", "***")])
        .signature(BotSignature::DingTalk("***".into()));
    assert_eq!(first.settings, masked);

    let changed = first.settings.clone().failures(4);
    let put = || {
        client
            .put_rule("shop", "on-call", &changed)
            .if_match(first.etag())
    };
    assert_eq!(put().await.unwrap().settings, changed);
    let stale = client.delete_rule("shop", "on-call").if_match(first.etag());
    assert_eq!(stale.await.unwrap_err().kind(), ErrorKind::Changed);

    let backlog = RuleSettings::new(url).backlog_age(HOUR);
    client.put_rule("other", "late", &backlog).await.unwrap();
    assert_eq!(client.list_rules(None).await.unwrap().len(), 2);
    assert_eq!(
        client.list_rules(Some("other")).await.unwrap()[0]
            .settings
            .backlog_age,
        Some(HOUR)
    );
}

/// Fails when the API gains a field that reading and putting back would lose.
#[tokio::test]
async fn settings_have_every_field_of_the_api() {
    let Node { client, .. } = &Node::start();
    let api: Value = client
        .request(Method::GET, "/openapi.json", None)
        .await
        .unwrap();
    let source = [
        include_str!("../../src/model/endpoint.rs"),
        include_str!("../../src/model/notification.rs"),
    ]
    .concat();
    for schema in [
        "Endpoint",
        "EndpointSettings",
        "EndpointKeySettings",
        "StatusSettings",
        "CredentialSettings",
        "OAuth2Settings",
        "ClientCertificateSettings",
        "NotificationRule",
        "NotificationRuleSettings",
        "Alert",
    ] {
        for field in api["components"]["schemas"][schema]["properties"]
            .as_object()
            .unwrap()
            .keys()
        {
            assert!(source.contains(&format!(" {field}: ")), "{schema}.{field}");
        }
    }
}
