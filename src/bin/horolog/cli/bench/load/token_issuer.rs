//! Gives each application of a benchmark a stored, isolated token, as a shared cluster would.

use anyhow::Result;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use tokio::sync::Mutex;

use crate::cli::client::ApiClient;

pub struct TokenIssuer {
    operator: ApiClient,
    /// The secrets by application.
    tokens: Mutex<BTreeMap<String, String>>,
}

#[derive(Deserialize)]
struct CreatedToken {
    token: String,
}

impl TokenIssuer {
    pub fn new(operator: ApiClient) -> TokenIssuer {
        TokenIssuer {
            operator,
            tokens: Mutex::default(),
        }
    }

    /// Returns the token of `app`, and creates it on first use.
    pub async fn token_of(&self, app: &str) -> Result<String> {
        let mut tokens = self.tokens.lock().await;
        if let Some(token) = tokens.get(app) {
            return Ok(token.clone());
        }
        let request = json!({
            "name": app,
            "role": "manage",
            "apps": [app],
            "isolated": true,
            "queues": ["*"],
        });
        let response = self.operator.post("/v1/tokens").json(&request).await?;
        let CreatedToken { token } = response.parse()?;
        tokens.insert(app.to_owned(), token.clone());
        Ok(token)
    }
}
