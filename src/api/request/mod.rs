//! What every request meets: who asks and whether it may, the access log, and the way of an event into
//! the log and back.

pub(crate) mod access;
pub(crate) mod auth;
pub(crate) mod compat;
pub(crate) mod credential;
pub(crate) mod grant;
pub(crate) mod if_match;
pub(crate) mod query;
pub(crate) mod read;
pub(crate) mod rights;
pub(crate) mod sender;
pub(crate) mod session;
pub(crate) mod settings;
pub(crate) mod site;
pub(crate) mod write;

use prometheus_client::registry::Registry;
use std::sync::{Arc, OnceLock};
use tokio_util::sync::CancellationToken;

use self::access::AccessLog;
use self::settings::ApiSettings;
use crate::api::base::problem::{Kind, Problem};
use crate::executor::TargetView;
use crate::executor::signing::Keyring;
use crate::model::{Clock, Http};
use crate::raft::Cluster;

/// Says whether a target may be called, or names the setting that forbids it.
pub type CheckTarget = Arc<dyn Fn(&Http) -> Result<(), String> + Send + Sync>;
/// Makes a fresh task id.
pub type NewId = Arc<dyn Fn() -> String + Send + Sync>;

/// The targets as the executor sees them.
pub type SeeTargets = Arc<dyn Fn() -> Vec<TargetView> + Send + Sync>;

/// What the handlers share.
pub struct Api {
    /// Empty until this node is part of a cluster: the process answers `/livez` before that.
    pub cluster: Arc<OnceLock<Cluster>>,
    pub clock: Arc<dyn Clock>,
    pub settings: ApiSettings,
    pub metrics: Arc<Registry>,
    pub check_target: CheckTarget,
    pub new_id: NewId,
    pub targets: SeeTargets,
    /// Encrypts the keys that calls are signed with.
    pub keyring: Arc<Keyring>,
    /// Answers without an end come to one when the server stops.
    pub leaving: CancellationToken,
    /// None: no access log is kept.
    pub access: Option<AccessLog>,
}

impl Api {
    /// The cluster, or 503 while there is none.
    pub(crate) fn cluster(&self) -> Result<&Cluster, Problem> {
        self.cluster.get().ok_or_else(|| Problem {
            retry_after: Some(1),
            ..Problem::new(Kind::Starting, "this node has not joined its cluster yet")
        })
    }
}
