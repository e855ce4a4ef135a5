//! Webhook signatures and the lifecycle of signing keys.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

use super::task_helpers::task;
use crate::support::mock_webhook_receiver::{Arrival, Reply, receiver};
use crate::support::node_process::{Node, cli, shared};
use crate::support::wait_for;

/// Returns whether one of the request's signatures was made with `secret`. Implemented from the
/// Standard Webhooks specification, independently of the product.
pub fn is_signed_by(arrival: &Arrival, secret: &str) -> bool {
    let bytes = STANDARD.decode(secret.strip_prefix("whsec_").unwrap());
    let key = hmac::Key::new(hmac::HMAC_SHA256, &bytes.unwrap());
    let id = arrival.header("webhook-id");
    let at = arrival.header("webhook-timestamp");
    let signed = [format!("{id}.{at}.").as_bytes(), &arrival.body].concat();
    let signature = format!("v1,{}", STANDARD.encode(hmac::sign(&key, &signed)));
    signatures(arrival).contains(&signature.as_str())
}

fn signatures(arrival: &Arrival) -> Vec<&str> {
    arrival.header("webhook-signature").split(' ').collect()
}

#[track_caller]
pub fn create_key(node: &Node, app: &str, request: Value) -> (String, String) {
    let created = node.post(&format!("/v1/apps/{app}/keys"), &request);
    let created = created.expect(201).json();
    let part = |name: &str| created[name].as_str().unwrap().to_owned();
    (part("id"), part("secret"))
}

fn ids(node: &Node, app: &str) -> Vec<String> {
    let listed = node.get(&format!("/v1/apps/{app}/keys")).expect(200).json();
    let keys = listed["keys"].as_array().unwrap().iter();
    keys.map(|key| key["id"].as_str().unwrap().to_owned())
        .collect()
}

/// Submits a task that is due now and returns its delivery.
#[track_caller]
fn deliver(node: &Node, app: &str, id: &str, body: Value) -> Arrival {
    let path = format!("/{app}-{id}");
    let mut sent = task(app, id, &receiver().url(&path));
    sent["target"]["http"]["body"] = body;
    node.submit(&sent);
    receiver().wait(&path, 1).remove(0)
}

#[test]
fn signs_each_attempt_with_every_key() {
    let node = shared();
    let app = "g-all";
    let unsigned = deliver(node, app, "before", json!(1));
    assert_eq!(unsigned.header("webhook-signature"), "");
    let (_, first) = create_key(node, app, json!({}));
    let (_, second) = create_key(node, app, json!({}));

    let fails = |n| Reply::Status(if n == 0 { 500 } else { 200 });
    let mut sent = task(app, "twice", &receiver().on("/g-twice", fails));
    // The signature covers these exact bytes, not re-serialised JSON.
    sent["target"]["http"]["body"] = json!("{ \"n\": 1.0 }\n");
    sent["retry"] = json!({ "backoff": { "fixed": "1100ms" }, "jitter": 0 });
    node.submit(&sent);
    let seen = receiver().wait("/g-twice", 2);
    for arrival in &seen {
        assert_eq!(signatures(arrival).len(), 2);
        assert!(is_signed_by(arrival, &first) && is_signed_by(arrival, &second));
    }
    assert_ne!(
        signatures(&seen[0]),
        signatures(&seen[1]),
        "the time is signed"
    );
    let empty = deliver(node, app, "empty", Value::Null);
    assert!(empty.body.is_empty() && is_signed_by(&empty, &first));
    let other = deliver(node, "g-none", "a", json!(1));
    assert_eq!(other.header("webhook-signature"), "");
}

#[test]
fn rotates_signing_key() {
    let node = shared();
    let app = "g-turn";
    let (old, old_secret) = create_key(node, app, json!({}));
    let (new, new_secret) = create_key(node, app, json!({ "retire": "1h" }));
    let listed = node.get("/v1/apps/g-turn/keys").expect(200);
    assert!(!listed.text().contains("whsec_"), "{}", listed.text());
    let keys = &listed.json()["keys"];
    assert_eq!(
        [&keys[0]["id"], &keys[0]["state"], &keys[1]["state"]],
        [&json!(old), &json!("retiring"), &json!("active")]
    );
    let both = deliver(node, app, "both", json!(1));
    assert!(is_signed_by(&both, &old_secret) && is_signed_by(&both, &new_secret));

    // Adding the secret of a signing key that is being phased out makes that signing key active
    // again.
    let again = json!({ "secret": old_secret, "retire": "1h" });
    let again = node.post("/v1/apps/g-turn/keys", &again).expect(200).json();
    assert_eq!(
        (&again["id"], &again["state"]),
        (&json!(old), &json!("active"))
    );
    node.delete(&format!("/v1/apps/g-turn/keys/{new}"))
        .expect(200);
    let one = deliver(node, app, "one", json!(1));
    assert!(is_signed_by(&one, &old_secret) && signatures(&one).len() == 1);

    // Delete the old signing key with a one-second grace period, and wait for that period to pass.
    let path = format!("/v1/apps/g-turn/keys/{old}?after=1s");
    let ending = node.delete(&path).expect(200).json();
    assert_eq!(ending["state"], "retiring");
    wait_for("the key to expire", || {
        ids(node, app).is_empty().then_some(())
    });
    let none = deliver(node, app, "none", json!(1));
    assert_eq!(none.header("webhook-signature"), "");
    node.delete(&path).problem(404);
}

#[test]
fn rejects_invalid_keys() {
    let node = shared();
    let post = |request: &Value| node.post("/v1/apps/g-bad/keys", request);
    for (request, expected) in [
        (json!({ "secret": "whsec_c2hvcnQ=" }), "24 to 64 bytes"),
        (json!({ "secret": "s3cret" }), "base64"),
        (json!({ "retire": "400d" }), "longer than"),
        (json!({ "retires": "1d" }), "retires"),
    ] {
        let detail = post(&request).problem(422);
        assert!(detail.contains(expected), "{detail}");
    }
    node.post("/v1/apps/a%20b/keys", &json!({})).problem(422);
    for _ in 0..4 {
        create_key(node, "g-bad", json!({}));
    }
    let detail = post(&json!({})).problem(409);
    assert!(detail.contains("4 keys"), "{detail}");
    create_key(node, "g-bad", json!({ "retire": "0s" }));
    assert_eq!(ids(node, "g-bad").len(), 1);
}

#[test]
fn scoped_token_manages_only_own_keys() {
    let node = Node::single(&[("HOROLOG_API_TOKEN", "t0ken")]);
    let send_as = |method: &str, path: &str, token: &str, body: &Value| {
        let bearer = format!("Bearer {token}");
        node.send(method, path, &[("authorization", &bearer)], body)
    };
    let token = |role: &str, apps: Value| {
        let request = json!({ "name": role, "role": role, "apps": apps });
        let created = send_as("POST", "/v1/tokens", "t0ken", &request)
            .expect(201)
            .json();
        created["token"].as_str().unwrap().to_owned()
    };
    let manager = token("manage", json!(["shop"]));
    let reader = token("read", json!([]));
    let created = send_as("POST", "/v1/apps/shop/keys", &manager, &json!({})).expect(201);
    let created = created.json();
    assert_eq!(created["by"], "token:manage");
    send_as("POST", "/v1/apps/bank/keys", &manager, &json!({})).problem(403);
    send_as("POST", "/v1/apps/shop/keys", &reader, &json!({})).problem(403);
    let path = format!("/v1/apps/shop/keys/{}", created["id"].as_str().unwrap());
    send_as("DELETE", &path, &reader, &Value::Null).problem(403);
    let listed = send_as("GET", "/v1/apps/shop/keys", &reader, &Value::Null).expect(200);
    assert_eq!(listed.json()["keys"][0]["encrypted"], false);
}

pub fn is_in_files(dir: &Path, text: &str) -> bool {
    fs::read_dir(dir).unwrap().flatten().any(|entry| {
        let path = entry.path();
        if path.is_dir() {
            is_in_files(&path, text)
        } else {
            let bytes = fs::read(&path).unwrap();
            bytes
                .windows(text.len())
                .any(|part| part == text.as_bytes())
        }
    })
}

#[test]
fn master_key_encrypts_secrets_at_rest() {
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("master");
    let old = "o".repeat(32);
    let new = "n".repeat(32);
    fs::write(&file, &old).unwrap();
    let setting = ("HOROLOG_CALLBACKS_MASTER_KEY_FILE", file.to_str().unwrap());
    let mut node = Node::single(&[setting]);
    let (_, secret) = create_key(&node, "shop", json!({}));
    let encrypted = |node: &Node| {
        let listed = node.get("/v1/apps/shop/keys").expect(200).json();
        listed["keys"][0]["encrypted"].clone()
    };
    assert_eq!(encrypted(&node), true);

    // With the wrong master key, the node cannot decrypt its signing keys. It must then hold the
    // webhook back, neither sending it unsigned nor counting a failed attempt.
    fs::write(&file, &new).unwrap();
    node.crash_and_restart();
    // An attempt that is triggered before this would be repeated with the next number.
    wait_for("the shards to pass to the new process", || {
        node.logs().contains("an owner has restarted").then_some(())
    });
    node.submit(&task("shop", "a", &receiver().url("/g-master")));
    wait_for("the master key error to be logged", || {
        let log = node.logs();
        log.contains("callbacks.master_key does not open")
            .then_some(())
    });
    assert!(receiver().seen("/g-master").is_empty());
    let explained = node.explanation("shop", "a");
    assert!(
        explained.contains("cannot sign its request: callbacks.master_key"),
        "{explained}"
    );
    fs::write(&file, format!("{new}\n{old}")).unwrap();
    node.signal(rustix::process::Signal::HUP);
    let seen = receiver().wait("/g-master", 1);
    assert!(is_signed_by(&seen[0], &secret));
    assert_eq!(seen[0].number("horolog-attempt"), 1);

    // The stored signing keys are re-encrypted with the new master key the next time they are
    // written.
    assert_eq!(encrypted(&node), false);
    create_key(&node, "shop", json!({}));
    assert_eq!(encrypted(&node), true);
    node.post("/v1/lifecycle/checkpoint", &json!({}))
        .expect(200);
    let dir = node.crash();
    assert!(
        !is_in_files(&dir, &secret[6..]),
        "the secret is on disk in plaintext"
    );
}

#[test]
fn log_export_omits_secrets() {
    let mut node = Node::single(&[]);
    let (id, secret) = create_key(&node, "shop", json!({}));
    let dir = node.crash();
    assert!(
        is_in_files(&dir, &secret[6..]),
        "without a master key the secret is stored in plaintext"
    );
    let exported = cli(
        &["log", "export", dir.to_str().unwrap(), "--with-payloads"],
        &[],
    );
    assert!(exported.stdout.contains(&id), "{exported:?}");
    assert!(!exported.stdout.contains(&secret), "{exported:?}");
}

#[test]
fn cli_manages_keys_signs_and_verifies() {
    let node = shared();
    let run = |args: &[&str]| {
        let output = node.cli(args);
        assert_eq!(output.code, Some(0), "{output:?}");
        output.stdout
    };
    let files = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = files.path().join(name);
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let secret = file("secret", &run(&["app", "key", "make", "g-cli"]));
    let listed = run(&["app", "key", "list", "g-cli"]);
    assert!(listed.contains("active"), "{listed}");

    let arrival = deliver(node, "g-cli", "a", json!({ "n": 1 }));
    let head = |arrival: &Arrival| {
        let lines = arrival.headers.iter().map(|(n, v)| format!("{n}: {v}\r\n"));
        lines.collect::<String>()
    };
    let headers = file("headers", &head(&arrival));
    let body = file("body", "{\"n\":1}");
    let verify = |headers: &str, body: &str| {
        let args = [
            "verify",
            "--secret-file",
            &secret,
            "--headers",
            headers,
            body,
        ];
        cli(&args, &[])
    };
    assert_eq!(verify(&headers, &body).code, Some(0));
    let changed = verify(&headers, &file("changed", "{\"n\":2}"));
    assert!(changed.stderr.contains("byte for byte"), "{changed:?}");
    let longer = verify(&headers, &file("longer", "{\"n\":1}\n"));
    assert!(longer.stderr.contains("line break"), "{longer:?}");

    let signed = run(&["sign", "--secret-file", &secret, &body]);
    assert_eq!(verify(&file("signed", &signed), &body).code, Some(0));
    let at = [
        "sign",
        "--secret-file",
        &secret,
        "--at",
        "2026-01-01T00:00:00Z",
        &body,
    ];
    let old = verify(&file("old", &run(&at)), &body);
    assert!(
        old.code == Some(1) && old.stderr.contains("--any-time"),
        "{old:?}"
    );
    assert_eq!(cli(&["sign", &body], &[]).code, Some(2));

    let taken = run(&["app", "key", "make", "g-cli2", "--secret-file", &secret]);
    assert_eq!(taken, fs::read_to_string(&secret).unwrap());
    let id = &ids(node, "g-cli")[0];
    run(&["app", "key", "remove", "g-cli", id]);
    assert!(ids(node, "g-cli").is_empty());
}
