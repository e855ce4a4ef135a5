//! Manages endpoints and notification rules.

use http::Method;
use serde::Deserialize;
use serde_json::json;

use super::tasks::decode_task;
use super::{Call, Client};
use crate::model::{Endpoint, EndpointSettings, Rule, RuleSettings};
use crate::transport::{Request, escape};
use crate::{Error, Task};

/// Endpoints: limits, status rules and credentials for the tasks under a URL prefix.
impl Client {
    /// Creates an endpoint, or replaces its settings.
    pub fn put_endpoint(
        &self,
        app: &str,
        name: &str,
        settings: &EndpointSettings,
    ) -> Call<Endpoint> {
        let request = Request::new(Method::PUT, endpoint_path(app, name));
        Call::new(self, request.json(settings), |response| response.json())
    }

    /// Reads an endpoint.
    pub async fn get_endpoint(&self, app: &str, name: &str) -> Result<Endpoint, Error> {
        self.request(Method::GET, &endpoint_path(app, name), None)
            .await
    }

    /// Reads all endpoints of an application.
    pub async fn list_endpoints(&self, app: &str) -> Result<Vec<Endpoint>, Error> {
        #[derive(Deserialize)]
        struct Page {
            endpoints: Vec<Endpoint>,
            next: Option<String>,
        }
        let mut endpoints = Vec::new();
        let mut query = String::new();
        loop {
            let path = format!("/v1/apps/{}/endpoints{query}", escape(app));
            let page: Page = self.request(Method::GET, &path, None).await?;
            endpoints.extend(page.endpoints);
            match page.next {
                Some(cursor) => query = format!("?cursor={}", escape(&cursor)),
                None => return Ok(endpoints),
            }
        }
    }

    /// Deletes an endpoint. Its backlog is then delivered without its limits and credentials.
    pub fn delete_endpoint(&self, app: &str, name: &str) -> Call<Endpoint> {
        self.request(Method::DELETE, &endpoint_path(app, name), None)
    }

    /// Holds back the deliveries to an endpoint.
    pub fn pause_endpoint(&self, app: &str, name: &str, reason: Option<&str>) -> Call<Endpoint> {
        let body = json!({ "reason": reason }).into();
        self.request(
            Method::POST,
            &(endpoint_path(app, name) + "/pause"),
            Some(body),
        )
    }

    /// Ends the pause of an endpoint.
    pub fn resume_endpoint(&self, app: &str, name: &str) -> Call<Endpoint> {
        self.request(Method::POST, &(endpoint_path(app, name) + "/resume"), None)
    }
}

/// Notification rules, which call a webhook when tasks fail or fall behind.
impl Client {
    /// Creates a notification rule, or replaces its settings.
    pub fn put_rule(&self, app: &str, name: &str, settings: &RuleSettings) -> Call<Rule> {
        let request = Request::new(Method::PUT, rule_path(app, name));
        Call::new(self, request.json(settings), |response| response.json())
    }

    /// Reads a notification rule.
    pub async fn get_rule(&self, app: &str, name: &str) -> Result<Rule, Error> {
        self.request(Method::GET, &rule_path(app, name), None).await
    }

    /// Reads the notification rules of one application, or of all that the token can see.
    pub async fn list_rules(&self, app: Option<&str>) -> Result<Vec<Rule>, Error> {
        #[derive(Deserialize)]
        struct List {
            rules: Vec<Rule>,
        }
        let query = app.map(|app| format!("?app={}", escape(app)));
        let path = format!("/v1/notification-rules{}", query.unwrap_or_default());
        let list: List = self.request(Method::GET, &path, None).await?;
        Ok(list.rules)
    }

    /// Deletes a notification rule.
    pub fn delete_rule(&self, app: &str, name: &str) -> Call<Rule> {
        self.request(Method::DELETE, &rule_path(app, name), None)
    }

    /// Sends a test notification, and returns the task that delivers it. If a response is lost,
    /// the retry sends another.
    pub async fn test_rule(&self, app: &str, name: &str) -> Result<Task, Error> {
        let request = Request::new(Method::POST, rule_path(app, name) + "/test");
        self.send(&request, decode_task).await
    }
}

fn endpoint_path(app: &str, name: &str) -> String {
    format!("/v1/apps/{}/endpoints/{}", escape(app), escape(name))
}

fn rule_path(app: &str, name: &str) -> String {
    format!(
        "/v1/apps/{}/notification-rules/{}",
        escape(app),
        escape(name)
    )
}
