//! Stored tokens and signing keys, which an operator replaces once per period.

use serde_json::{Value, json};
use std::collections::VecDeque;

use super::orders;
use crate::access::Access;
use crate::clients::{BRIDGED_APP, debouncer};
use crate::support::wait_for;
use crate::workload::{Request, WorkloadClient};

const SIGNED_APPS: [&str; 3] = [orders::APP, debouncer::APP, BRIDGED_APP];
/// The newest tokens are kept, so that a request that a fault has delayed is not cut off.
const TOKENS_KEPT: usize = 6;

/// Returns the setting that encrypts the signing keys.
pub fn master_key() -> (String, String) {
    let key = "what-encrypts-the-keys-of-the-harness";
    ("HOROLOG_CALLBACKS_MASTER_KEY".into(), key.into())
}

pub struct Credentials {
    /// Uses `api.token`.
    operator: WorkloadClient,
    /// The access of the clients that submit orders. All others use the workload's.
    shop: Access,
    period_ms: u64,
    /// The names of the tokens that may exist, oldest first.
    tokens: VecDeque<String>,
}

impl Credentials {
    /// Creates the first tokens and keys.
    pub fn create(operator: WorkloadClient, shop: Access, period_ms: u64) -> Credentials {
        let mut credentials = Credentials {
            operator,
            shop,
            period_ms,
            tokens: VecDeque::new(),
        };
        credentials.rotate();
        credentials
    }

    /// Replaces all tokens and keys. Panics if the cluster refuses for longer than the deadline.
    pub fn rotate(&mut self) {
        let token = self.create_token(json!({ "role": "operate" }));
        self.operator.shared.access.set_token(&token);
        let isolated = json!({ "role": "manage", "apps": [orders::APP], "isolated": true });
        let token = self.create_token(isolated);
        self.shop.set_token(&token);
        while self.tokens.len() > TOKENS_KEPT {
            let name = self.tokens.pop_front().unwrap();
            self.operator.delete(&format!("/v1/tokens/{name}"));
        }
        for app in SIGNED_APPS {
            self.create_key(app);
        }
    }

    fn create_token(&mut self, mut body: Value) -> String {
        wait_for("a new token", || {
            // The secret is lost with the response, so each attempt needs a new name.
            let name = self.operator.shared.unique_id("token");
            body["name"] = json!(name);
            self.tokens.push_back(name);
            let request = Request::new("POST", "/v1/tokens").json(&body);
            let response = self.operator.call(&request)?;
            Some(response.json()["token"].as_str()?.to_owned())
        })
    }

    fn create_key(&mut self, app: &str) {
        wait_for("a new signing key", || {
            let bytes = [(); 32].map(|()| self.operator.rng.below(256) as u8);
            let secret = self.operator.shared.sink.verifier().add_secret(app, &bytes);
            let body = json!({ "secret": secret, "retire": self.period_ms / 2 });
            let request = Request::new("POST", format!("/v1/apps/{app}/keys")).json(&body);
            self.operator.call(&request).filter(|r| r.is_ok())
        });
    }
}
