//! The response that describes an endpoint: its settings, pause and backlog.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use utoipa::ToSchema;

use super::settings::EndpointSettings;
use crate::api::request::ApiState;
use crate::api::types::lenient::lenient;
use crate::api::types::problem::Problem;
use crate::executor::credentials::{Credentials, SecretCipher};
use crate::model::Time;
use crate::raft::ProblemQuery;
use crate::state::ActiveEndpoint;

/// An endpoint and its backlog.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[schema(as = Endpoint)]
pub struct EndpointView {
    pub app: String,
    pub name: String,
    /// Changes with the settings and the pause. The `ETag` is this number in quotes.
    pub version: u64,
    /// Can be sent back unchanged with `PUT`.
    #[serde(deserialize_with = "lenient")]
    pub settings: EndpointSettings,
    pub paused: Option<EndpointPauseView>,
    /// The number of due tasks that have not finished an attempt yet.
    pub backlog: u64,
    /// The earliest due time in the backlog.
    pub oldest_at: Option<Time>,
    /// Finished attempts per second, over the last ten seconds.
    pub drain_rate: f64,
    /// The number of the application's tasks that await re-indexing after a change of its
    /// endpoints. Until it is 0, `backlog` may be incomplete.
    pub reindexing: u64,
    /// Whether all secrets are encrypted with this node's current master key, the first in
    /// `callbacks.master_key`. Only present if there are credentials that this node can decrypt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<bool>,
    /// Why a node cannot use the credentials, so that deliveries wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = EndpointPause)]
pub struct EndpointPauseView {
    pub since: Time,
    /// The authenticated caller that paused the endpoint.
    pub by: String,
    pub reason: Option<String>,
}

#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct EndpointPage {
    pub endpoints: Vec<EndpointView>,
    /// The `cursor` of the next page, or null on the last one.
    pub next: Option<String>,
}

const UNENCRYPTED_WARNING: &str = "the credentials are stored unencrypted in the log, store and \
    backups; set callbacks.master_key on all nodes, then update the endpoint";

impl ApiState {
    /// Describes endpoints of one application.
    pub(super) async fn endpoint_views(
        &self,
        app: &Arc<str>,
        endpoints: &[Arc<ActiveEndpoint>],
    ) -> Result<Vec<EndpointView>, Problem> {
        let with_credentials = endpoints.iter().filter(|e| e.policy.credentials.is_some());
        let query = ProblemQuery {
            app: app.clone(),
            endpoints: with_credentials.map(|e| e.name.clone()).collect(),
            task: None,
        };
        let problems = if query.endpoints.is_empty() {
            BTreeMap::new()
        } else {
            self.cluster()?.delivery_problems(&query).await
        };
        let view = |endpoint: &Arc<ActiveEndpoint>| {
            let error = (problems.values()).find_map(|of| of.credentials.get(&endpoint.name));
            self.endpoint_view(app, endpoint, error.cloned())
        };
        endpoints.iter().map(view).collect()
    }

    /// Warns if another endpoint of `app` fetches its own token for a client that may have only one.
    pub(super) fn shared_client_warning(
        &self,
        app: &str,
        endpoint: &ActiveEndpoint,
    ) -> Result<Option<String>, Problem> {
        let client = |endpoint: &ActiveEndpoint| {
            let client = Credentials::of(&endpoint.policy).ok()?.oauth2?;
            Some((client.token_url, client.client_id))
        };
        let Some(own) = client(endpoint).filter(|_| endpoint.policy.single_token) else {
            return Ok(None);
        };
        let state = self.cluster()?.state();
        let all = state.read(|state| Vec::from_iter(state.endpoints_of(app).cloned()));
        let mut others = all.iter().filter(|other| other.name != endpoint.name);
        let other = others.find(|other| client(other).as_ref() == Some(&own));
        Ok(other.map(|other| {
            format!(
                "the endpoint {} fetches its own token for the same OAuth2 client; if the provider \
                 allows only one, cover both URLs with one endpoint, or else set single_token to false",
                other.name
            )
        }))
    }

    fn endpoint_view(
        &self,
        app: &str,
        endpoint: &ActiveEndpoint,
        delivery_error: Option<String>,
    ) -> Result<EndpointView, Problem> {
        let name = &endpoint.name;
        let policy = &endpoint.policy;
        let now = self.clock.wall();
        let backlog = (self.cluster()?).read(|state| state.endpoint_backlog(app, name, now))?;
        let cipher = SecretCipher::new(self.keyring.seal(), app, name);
        let (credentials, unreadable) = match Credentials::of(policy) {
            Ok(credentials) => (credentials, None),
            Err(error) => (Credentials::default(), Some(error)),
        };
        let undecryptable = || credentials.secrets().find_map(|s| cipher.decrypt(s).err());
        let error = unreadable.or_else(undecryptable).map(|e| e.to_string());
        let is_current = credentials.secrets().all(|s| cipher.is_current(s));
        let has_plaintext = credentials.secrets().any(|s| !s.is_encrypted());
        let reachable = crate::executor::reachable_concurrency(self.delivery_permits);
        let is_unreachable = policy
            .concurrency
            .is_some_and(|limit| limit as usize > reachable);
        let capped = is_unreachable.then(|| {
            format!("one node delivers for this endpoint, and gives one receiver at most {reachable} concurrent requests; raise callbacks.total")
        });
        Ok(EndpointView {
            app: app.to_owned(),
            name: name.to_string(),
            version: endpoint.version,
            settings: EndpointSettings::masked(policy, &credentials),
            paused: policy.paused.clone().map(|pause| EndpointPauseView {
                since: pause.since,
                by: pause.by,
                reason: pause.reason,
            }),
            backlog: backlog.tasks,
            oldest_at: backlog.oldest,
            drain_rate: backlog.drain_rate,
            reindexing: backlog.reindexing,
            encrypted: (credentials.secrets().next())
                .filter(|_| error.is_none())
                .map(|_| is_current),
            credentials_error: error.or(delivery_error),
            warning: has_plaintext
                .then(|| UNENCRYPTED_WARNING.to_owned())
                .or(capped),
        })
    }
}
