//! Helpers that write and read endpoints.

use serde_json::{Value, json};

use super::http_client::HttpResponse;
use super::node_process::Node;
use super::wait_for;

/// Returns the path of the endpoint `hooks`, which is the only one in most tests.
pub fn endpoint_path(app: &str) -> String {
    format!("/v1/apps/{app}/endpoints/hooks")
}

/// Returns task fields for `attempts` attempts with little delay between them.
pub fn quick_retry(attempts: u32) -> Value {
    json!({ "retry": { "attempts": attempts, "backoff": { "fixed": "50ms" } } })
}

impl Node {
    pub fn put_endpoint(&self, app: &str, settings: &Value) -> HttpResponse {
        self.send("PUT", &endpoint_path(app), &[], settings)
    }

    #[track_caller]
    pub fn endpoint(&self, app: &str) -> Value {
        self.get(&endpoint_path(app)).expect(200).json()
    }

    /// Pauses or resumes the endpoint.
    #[track_caller]
    pub fn endpoint_action(&self, app: &str, action: &str) -> Value {
        let path = format!("{}/{action}", endpoint_path(app));
        self.post(&path, &json!({})).expect(200).json()
    }

    /// Waits until the endpoint's `credentials_error` contains `text`.
    #[track_caller]
    pub fn wait_credentials_error(&self, app: &str, text: &str) {
        wait_for(text, || {
            let endpoint = self.endpoint(app);
            let error = endpoint["credentials_error"].as_str()?;
            error.contains(text).then_some(())
        });
    }
}
