use std::time::{Duration, UNIX_EPOCH};

use axum::body::Bytes;
use axum::routing::post;
use base64::prelude::{BASE64_STANDARD, Engine};
use horolog_client::model::{Backoff, Completion, Http};
use horolog_client::webhook::{Delivery, Verifier, VerifyError, respond};
use horolog_client::{Failure, Retry, Stage, Submission, TraceContext};
use http::{HeaderMap, Method, StatusCode};
use ring::hmac;
use serde_json::{Value, json};

use crate::node::{DEADLINE, Node};

const KEY: [u8; 32] = [7; 32];
const TRACE_ID: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

fn secret(key: &[u8]) -> String {
    format!("whsec_{}", BASE64_STANDARD.encode(key))
}

async fn handle(delivery: Delivery) -> Result<Value, Failure> {
    match (delivery.id.as_str(), delivery.attempt) {
        ("permanent", _) => Err(Failure::permanent("no such order")),
        ("panic", _) => panic!("boom"),
        ("snooze", 1 | 2) => Err(Failure::snooze(Duration::from_millis(10))),
        ("trace", _) => Ok(TraceContext::current().unwrap().traceparent().into()),
        _ => delivery.json(),
    }
}

#[tokio::test]
async fn node_understands_each_outcome() {
    let Node { client, .. } = &Node::start();
    let key = Some(json!({ "secret": secret(&KEY) }).into());
    client
        .request::<Value>(Method::POST, "/v1/apps/shop/keys", key)
        .await
        .unwrap();
    let verifier = Verifier::new([secret(b"being rotated out"), secret(&KEY)]).unwrap();
    let (accept, mut accepted) = tokio::sync::mpsc::unbounded_channel();
    let later = verifier.clone();
    let routes = axum::Router::new()
        .route(
            "/now",
            post(async move |headers: HeaderMap, body: Bytes| {
                verifier.receive(&headers, body, handle).await
            }),
        )
        .route(
            "/later",
            post(async move |headers: HeaderMap, body: Bytes| {
                accept.send(later.verify(&headers, body).unwrap()).unwrap();
                StatusCode::ACCEPTED
            }),
        );
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(axum::serve(listener, routes).into_future());

    let submit = async |id: &str, path: &str| {
        let http = Http::new(format!("http://{address}/{path}")).body(json!({ "order": 17 }));
        let retry = Retry::new()
            .attempts(2)
            .backoff(Backoff::Fixed(Duration::from_millis(10)));
        client
            .submit(Submission::new("shop", http).id(id).retry(retry))
            .await
            .unwrap()
    };
    let trace = TraceContext::new(format!("00-{TRACE_ID}-00f067aa0ba902b7-01")).unwrap();
    for (id, stage, attempt, text) in [
        ("echo", Stage::Done, 1, r#"{"order":17}"#),
        ("trace", Stage::Done, 1, TRACE_ID),
        ("snooze", Stage::Done, 3, "17"),
        ("permanent", Stage::Dead, 1, "410"),
        ("panic", Stage::Dead, 2, "500"),
    ] {
        trace.clone().scope(submit(id, "now")).await;
        let task = client.wait("shop", id, DEADLINE).await.unwrap();
        assert_eq!((task.stage, task.attempt), (stage, attempt), "{task:?}");
        assert!(task.result.or(task.error).unwrap().contains(text), "{id}");
    }

    let task = submit("later", "later").await;
    for completion in [
        Completion::new().error("not yet"),
        Completion::new().result("late"),
    ] {
        let delivery = tokio::time::timeout(DEADLINE, accepted.recv())
            .await
            .unwrap()
            .unwrap();
        assert!(delivery.due_at >= Some(task.due_at));
        client
            .done(
                &delivery.app,
                &delivery.id,
                &completion.fence(delivery.fence),
            )
            .await
            .unwrap();
    }
    let task = client.wait("shop", "later", DEADLINE).await.unwrap();
    assert_eq!((task.attempt, task.result.as_deref()), (2, Some("late")));
}

#[test]
fn only_a_fresh_and_intact_request_is_verified() {
    let signed = |age: i64| {
        let timestamp = UNIX_EPOCH.elapsed().unwrap().as_secs() as i64 - age;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &KEY);
        let tag =
            BASE64_STANDARD.encode(hmac::sign(&key, format!("m.{timestamp}.body").as_bytes()));
        let mut headers = HeaderMap::new();
        headers.insert("webhook-id", "m".parse().unwrap());
        headers.insert("webhook-timestamp", timestamp.into());
        headers.insert(
            "webhook-signature",
            format!("v1,AAAA v1,{tag}").parse().unwrap(),
        );
        headers
    };
    let verifier = Verifier::new([secret(&KEY)]).unwrap();
    let error = |headers, body: &'static str| verifier.verify(&headers, body).err();
    assert_eq!(error(signed(240), "body"), None);
    assert_eq!(error(signed(0), "other"), Some(VerifyError::Mismatch));
    assert_eq!(error(signed(301), "body"), Some(VerifyError::Expired));
    assert_eq!(error(signed(-360), "body"), Some(VerifyError::Expired));
    assert_eq!(error(HeaderMap::new(), "body"), Some(VerifyError::Unsigned));
    assert!(Verifier::new(["whsec_"]).is_err() && Verifier::new([""; 0]).is_err());
}

#[test]
fn retry_delay_is_rounded_up_to_seconds() {
    let response = respond(Err::<(), _>(Failure::retry_after(
        Duration::from_millis(1001),
        "busy",
    )));
    assert_eq!(
        (response.status().as_u16(), response.body().as_str()),
        (503, "busy")
    );
    assert_eq!(response.headers()["retry-after"], "2");
    assert!(!response.headers().contains_key("horolog-snooze"));
}
