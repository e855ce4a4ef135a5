//! Request handling shared by all routes: authentication, authorisation, the access log, reading
//! state and proposing events.

pub(crate) mod access_log;
mod admission;
pub(crate) mod auth;
pub(crate) mod compat;
pub(super) mod credential;
pub(super) mod first_level;
mod memo_limits;
pub(crate) mod memo_write;
pub(crate) mod outcome;
pub(crate) mod precondition;
pub(crate) mod propose;
pub(crate) mod query_validation;
pub(crate) mod read;
pub(crate) mod replace_options;
pub(crate) mod settings;
pub(crate) mod submitter;

use prometheus_client::registry::Registry;
use std::sync::{Arc, OnceLock};
use tokio_util::sync::CancellationToken;

use self::access_log::AccessLog;
use self::settings::ApiSettings;
use crate::api::types::problem::{Kind, Problem};
use crate::executor::TargetView;
use crate::executor::signing::Keyring;
use crate::model::Clock;
use crate::raft::Cluster;

/// Checks whether the URL of an HTTP target is allowed. The error names the setting that forbids
/// it.
pub type CheckTarget = Arc<dyn Fn(&http::Uri) -> Result<(), String> + Send + Sync>;
/// Generates a new task ID.
pub type NewId = Arc<dyn Fn() -> String + Send + Sync>;

/// Returns the current status of each target (host or handler) that this node delivers tasks to.
pub type ListTargets = Arc<dyn Fn() -> Vec<TargetView> + Send + Sync>;

/// State shared by all route handlers.
pub struct ApiState {
    /// Empty until this node has joined a cluster. `/livez` is served before that.
    pub cluster: Arc<OnceLock<Cluster>>,
    pub clock: Arc<dyn Clock>,
    pub settings: ApiSettings,
    /// Whether the port serves only HTTPS.
    pub https: bool,
    pub metrics: Arc<Registry>,
    pub check_target: CheckTarget,
    pub new_id: NewId,
    pub targets: ListTargets,
    /// This node's `callbacks.total`.
    pub delivery_permits: usize,
    /// Encrypts and decrypts signing keys and the credentials of endpoints.
    pub keyring: Arc<Keyring>,
    /// Cancelled at shutdown, to end long polls and streaming responses.
    pub shutdown: CancellationToken,
    /// `None` if the access log is disabled.
    pub access_log: Option<AccessLog>,
    /// `None` unless spans are exported.
    pub tracer: Option<Arc<dyn crate::queue::AttemptTracer>>,
}

impl ApiState {
    /// Returns the cluster, or a 503 if this node has not joined one yet.
    pub(crate) fn cluster(&self) -> Result<&Cluster, Problem> {
        let cluster = self
            .cluster
            .get()
            .filter(|_| !first_level::is_in_early_request());
        cluster.ok_or_else(|| Problem {
            retry_after: Some(1),
            ..Problem::new(Kind::Starting, "this node has not joined its cluster yet")
        })
    }
}
