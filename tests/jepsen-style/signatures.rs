//! Verifies webhook signatures as the Standard Webhooks specification describes, without the
//! product's code.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ring::hmac;
use std::collections::BTreeMap;
use std::sync::Mutex;

use crate::check::Verdict;

/// Knows the applications' signing secrets, and counts valid and invalid deliveries.
#[derive(Default)]
pub struct Verifier(Mutex<State>);

#[derive(Default)]
struct State {
    /// By application, oldest first.
    keys: BTreeMap<String, Vec<hmac::Key>>,
    checked: u64,
    violations: Vec<String>,
}

impl Verifier {
    /// Requires signatures from `app`, and accepts those made with `secret`. Returns the secret in
    /// the form that the API imports.
    pub fn add_secret(&self, app: &str, secret: &[u8]) -> String {
        let keys = &mut self.0.lock().unwrap().keys;
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
        keys.entry(app.to_owned()).or_default().push(key);
        format!("whsec_{}", BASE64_STANDARD.encode(secret))
    }

    /// Checks a delivery, if its application has a secret. `header` looks up a request header.
    pub fn verify<'a>(&self, header: impl Fn(&str) -> &'a str, body: &[u8]) {
        let state = &mut *self.0.lock().unwrap();
        let app = header("horolog-app");
        let Some(keys) = state.keys.get(app) else {
            return;
        };
        let prefix = format!("{}.{}.", header("webhook-id"), header("webhook-timestamp"));
        let content = [prefix.as_bytes(), body].concat();
        let signatures = header("webhook-signature");
        let is_valid = keys.iter().rev().any(|key| {
            let expected = format!("v1,{}", BASE64_STANDARD.encode(hmac::sign(key, &content)));
            signatures.split(' ').any(|signature| signature == expected)
        });
        state.checked += 1;
        if !is_valid {
            let task = header("horolog-task");
            let violation = format!("{app}/{task} has no valid signature in {signatures:?}");
            state.violations.push(violation);
        }
    }

    pub fn verdict(&self) -> Verdict {
        let state = self.0.lock().unwrap();
        let keys: usize = state.keys.values().map(Vec::len).sum();
        let summary = format!("{} deliveries, {keys} keys", state.checked);
        Verdict::from_violations(
            "signatures",
            state.checked,
            state.violations.clone(),
            summary,
        )
    }
}

#[test]
fn rejects_missing_signatures_and_changed_bodies() {
    let secret = [7; 32];
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), b"id.5.body");
    let signature = format!("v1,old v1,{}", BASE64_STANDARD.encode(tag));
    let passes = |signature: &str, body: &[u8]| {
        let verifier = Verifier::default();
        verifier.add_secret("shop", &secret);
        let header = |name: &str| match name {
            "horolog-app" => "shop",
            "webhook-id" => "id",
            "webhook-timestamp" => "5",
            _ => signature,
        };
        verifier.verify(header, body);
        verifier.verdict().ok
    };
    assert!(passes(&signature, b"body"));
    assert!(!passes(&signature, b"other"));
    assert!(!passes("", b"body"));
}
