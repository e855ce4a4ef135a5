//! Signed calls: what receivers get, and how keys come and go.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

use super::task::task;
use crate::support::node::{Node, cli, shared};
use crate::support::receiver::{Arrival, Reply, receiver};
use crate::support::wait_for;

/// By the specification alone: whether one of the signatures is by this secret.
fn is_signed_by(arrival: &Arrival, secret: &str) -> bool {
    let bytes = STANDARD.decode(secret.strip_prefix("whsec_").unwrap());
    let key = hmac::Key::new(hmac::HMAC_SHA256, &bytes.unwrap());
    let (id, at) = (
        arrival.header("webhook-id"),
        arrival.header("webhook-timestamp"),
    );
    let signed = [format!("{id}.{at}.").as_bytes(), &arrival.body].concat();
    let signature = format!("v1,{}", STANDARD.encode(hmac::sign(&key, &signed)));
    signatures(arrival).contains(&signature.as_str())
}

fn signatures(arrival: &Arrival) -> Vec<&str> {
    arrival.header("webhook-signature").split(' ').collect()
}

#[track_caller]
fn make(node: &Node, app: &str, asked: Value) -> (String, String) {
    let made = node.post(&format!("/v1/apps/{app}/keys"), &asked);
    let made = made.expect(201).json();
    let part = |name: &str| made[name].as_str().unwrap().to_owned();
    (part("id"), part("secret"))
}

fn ids(node: &Node, app: &str) -> Vec<String> {
    let listed = node.get(&format!("/v1/apps/{app}/keys")).expect(200).json();
    let keys = listed["keys"].as_array().unwrap().iter();
    keys.map(|key| key["id"].as_str().unwrap().to_owned())
        .collect()
}

/// The call of a task that is due now.
#[track_caller]
fn called(node: &Node, app: &str, id: &str, body: Value) -> Arrival {
    let path = format!("/{app}-{id}");
    let mut sent = task(app, id, &receiver().url(&path));
    sent["target"]["http"]["body"] = body;
    node.submit(&sent);
    receiver().wait(&path, 1).remove(0)
}

#[test]
fn each_attempt_is_signed_by_every_key() {
    let (node, app) = (shared(), "g-all");
    let unsigned = called(node, app, "before", json!(1));
    assert_eq!(unsigned.header("webhook-signature"), "");
    let (_, first) = make(node, app, json!({}));
    let (_, second) = make(node, app, json!({}));

    let fails = |n| Reply::Status(if n == 0 { 500 } else { 200 });
    let mut sent = task(app, "twice", &receiver().on("/g-twice", fails));
    // As it is written here, and not as JSON made again.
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
    let empty = called(node, app, "empty", Value::Null);
    assert!(empty.body.is_empty() && is_signed_by(&empty, &first));
    let other = called(node, "g-none", "a", json!(1));
    assert_eq!(other.header("webhook-signature"), "");
}

#[test]
fn a_key_takes_the_place_of_another() {
    let (node, app) = (shared(), "g-turn");
    let (old, old_secret) = make(node, app, json!({}));
    let (new, new_secret) = make(node, app, json!({ "retire": "1h" }));
    let listed = node.get("/v1/apps/g-turn/keys").expect(200);
    assert!(!listed.text().contains("whsec_"), "{}", listed.text());
    let keys = &listed.json()["keys"];
    assert_eq!(
        [&keys[0]["id"], &keys[0]["state"], &keys[1]["state"]],
        [&json!(old), &json!("retiring"), &json!("active")]
    );
    let both = called(node, app, "both", json!(1));
    assert!(is_signed_by(&both, &old_secret) && is_signed_by(&both, &new_secret));

    // Back again: a key whose secret is there signs on.
    let again = json!({ "secret": old_secret, "retire": "1h" });
    let again = node.post("/v1/apps/g-turn/keys", &again).expect(200).json();
    assert_eq!(
        (&again["id"], &again["state"]),
        (&json!(old), &json!("active"))
    );
    node.delete(&format!("/v1/apps/g-turn/keys/{new}"))
        .expect(200);
    let one = called(node, app, "one", json!(1));
    assert!(is_signed_by(&one, &old_secret) && signatures(&one).len() == 1);

    // A time passes here that is waited for.
    let path = format!("/v1/apps/g-turn/keys/{old}?after=1s");
    let ending = node.delete(&path).expect(200).json();
    assert_eq!(ending["state"], "retiring");
    wait_for("the key has ended", || {
        ids(node, app).is_empty().then_some(())
    });
    let none = called(node, app, "none", json!(1));
    assert_eq!(none.header("webhook-signature"), "");
    node.delete(&path).problem(404);
}

#[test]
fn what_is_no_key_is_refused() {
    let node = shared();
    let post = |asked: &Value| node.post("/v1/apps/g-bad/keys", asked);
    for (asked, why) in [
        (json!({ "secret": "whsec_c2hvcnQ=" }), "24 to 64 bytes"),
        (json!({ "secret": "s3cret" }), "base64"),
        (json!({ "retire": "400d" }), "longer than"),
        (json!({ "retires": "1d" }), "retires"),
    ] {
        let detail = post(&asked).problem(422);
        assert!(detail.contains(why), "{detail}");
    }
    node.post("/v1/apps/a%20b/keys", &json!({})).problem(422);
    for _ in 0..4 {
        make(node, "g-bad", json!({}));
    }
    let detail = post(&json!({})).problem(409);
    assert!(detail.contains("4 keys"), "{detail}");
    make(node, "g-bad", json!({ "retire": "0s" }));
    assert_eq!(ids(node, "g-bad").len(), 1);
}

#[test]
fn a_token_makes_keys_for_its_applications_only() {
    let node = Node::single(&[("HOROLOG_API_TOKEN", "t0ken")]);
    let ask = |method: &str, path: &str, token: &str, body: &Value| {
        let bearer = format!("Bearer {token}");
        node.send(method, path, &[("authorization", &bearer)], body)
    };
    let token = |role: &str, apps: Value| {
        let asked = json!({ "name": role, "role": role, "apps": apps });
        let made = ask("POST", "/v1/tokens", "t0ken", &asked)
            .expect(201)
            .json();
        made["token"].as_str().unwrap().to_owned()
    };
    let (manages, reads) = (token("manage", json!(["shop"])), token("read", json!([])));
    let made = ask("POST", "/v1/apps/shop/keys", &manages, &json!({})).expect(201);
    let made = made.json();
    assert_eq!(made["by"], "token:manage");
    ask("POST", "/v1/apps/bank/keys", &manages, &json!({})).problem(403);
    ask("POST", "/v1/apps/shop/keys", &reads, &json!({})).problem(403);
    let path = format!("/v1/apps/shop/keys/{}", made["id"].as_str().unwrap());
    ask("DELETE", &path, &reads, &Value::Null).problem(403);
    let listed = ask("GET", "/v1/apps/shop/keys", &reads, &Value::Null).expect(200);
    assert_eq!(listed.json()["keys"][0]["encrypted"], false);
}

fn is_in_files(dir: &Path, text: &str) -> bool {
    fs::read_dir(dir).unwrap().flatten().any(|entry| {
        let path = entry.path();
        match path.is_dir() {
            true => is_in_files(&path, text),
            false => {
                let bytes = fs::read(&path).unwrap();
                bytes
                    .windows(text.len())
                    .any(|part| part == text.as_bytes())
            }
        }
    })
}

#[test]
fn a_master_key_encrypts_what_lies_on_disk() {
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("master");
    let (old, new) = ("o".repeat(32), "n".repeat(32));
    fs::write(&file, &old).unwrap();
    let setting = ("HOROLOG_CALLBACKS_MASTER_KEY_FILE", file.to_str().unwrap());
    let mut node = Node::single(&[setting]);
    let (_, secret) = make(&node, "shop", json!({}));
    let encrypted = |node: &Node| {
        let listed = node.get("/v1/apps/shop/keys").expect(200).json();
        listed["keys"][0]["encrypted"].clone()
    };
    assert_eq!(encrypted(&node), true);

    // A node without it sends nothing unsigned, and loses no try.
    fs::write(&file, &new).unwrap();
    node.crash_and_restart();
    node.submit(&task("shop", "a", &receiver().url("/g-master")));
    wait_for("it says why calls wait", || {
        let log = node.said();
        log.contains("callbacks.master_key does not open")
            .then_some(())
    });
    assert!(receiver().seen("/g-master").is_empty());
    fs::write(&file, format!("{new}\n{old}")).unwrap();
    node.signal(rustix::process::Signal::HUP);
    let seen = receiver().wait("/g-master", 1);
    assert!(is_signed_by(&seen[0], &secret));
    assert_eq!(seen[0].number("horolog-attempt"), 1);

    // Whatever is written next is encrypted by the new one.
    assert_eq!(encrypted(&node), false);
    make(&node, "shop", json!({}));
    assert_eq!(encrypted(&node), true);
    node.post("/v1/lifecycle/checkpoint", &json!({}))
        .expect(200);
    let dir = node.crash();
    assert!(!is_in_files(&dir, &secret[6..]), "the secret lies on disk");
}

#[test]
fn an_export_shows_no_secret() {
    let mut node = Node::single(&[]);
    let (id, secret) = make(&node, "shop", json!({}));
    let dir = node.crash();
    assert!(
        is_in_files(&dir, &secret[6..]),
        "without a master key it is there"
    );
    let exported = cli(
        &["log", "export", dir.to_str().unwrap(), "--with-payloads"],
        &[],
    );
    assert!(exported.out.contains(&id), "{exported:?}");
    assert!(!exported.out.contains(&secret), "{exported:?}");
}

#[test]
fn keys_are_made_and_receivers_tried_by_command_line() {
    let node = shared();
    let run = |words: &[&str]| {
        let ran = node.cli(words);
        assert_eq!(ran.code, Some(0), "{ran:?}");
        ran.out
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

    let arrival = called(node, "g-cli", "a", json!({ "n": 1 }));
    let head = |arrival: &Arrival| {
        let lines = arrival.headers.iter().map(|(n, v)| format!("{n}: {v}\r\n"));
        lines.collect::<String>()
    };
    let (headers, body) = (file("headers", &head(&arrival)), file("body", "{\"n\":1}"));
    let verify = |headers: &str, body: &str| {
        let words = [
            "verify",
            "--secret-file",
            &secret,
            "--headers",
            headers,
            body,
        ];
        cli(&words, &[])
    };
    assert_eq!(verify(&headers, &body).code, Some(0));
    let changed = verify(&headers, &file("changed", "{\"n\":2}"));
    assert!(changed.err.contains("byte for byte"), "{changed:?}");
    let longer = verify(&headers, &file("longer", "{\"n\":1}\n"));
    assert!(longer.err.contains("line break"), "{longer:?}");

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
        old.code == Some(1) && old.err.contains("--any-time"),
        "{old:?}"
    );
    assert_eq!(cli(&["sign", &body], &[]).code, Some(2));

    let taken = run(&["app", "key", "make", "g-cli2", "--secret-file", &secret]);
    assert_eq!(taken, fs::read_to_string(&secret).unwrap());
    let id = &ids(node, "g-cli")[0];
    run(&["app", "key", "remove", "g-cli", id]);
    assert!(ids(node, "g-cli").is_empty());
}
