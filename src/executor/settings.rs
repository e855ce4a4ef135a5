//! The executor's configuration and its defaults.

use std::path::PathBuf;
use std::sync::Arc;

use super::flow::BreakerSettings;
use super::handlers::Handlers;
use super::http::{Guard, Proxy};
use super::signing::Keyring;
#[cfg(feature = "otlp")]
use super::spans;
use crate::model::{NodeId, Placement};

/// Executor configuration.
#[derive(Clone, Debug)]
pub struct Settings {
    pub node: NodeId,
    /// Concurrency limit per target (scheme, host and port).
    pub per_target: usize,
    /// Concurrency limit across all targets.
    pub total: usize,
    /// Limit on the total size of the tasks in flight, in bytes.
    pub bytes: usize,
    pub breaker: BreakerSettings,
    /// Maximum number of waiting attempts kept in memory. The rest are reloaded from the replicated
    /// state when capacity frees up.
    pub held_max: usize,
    /// Default `user-agent` header for deliveries.
    pub user_agent: String,
    pub guard: Guard,
    /// Outbound HTTP proxy for deliveries.
    pub proxy: Option<Proxy>,
    /// CA certificates to trust for https receivers, in addition to the bundled and system roots.
    pub ca_file: Option<PathBuf>,
    /// Keys for signing webhook requests.
    pub keyring: Arc<Keyring>,
    /// OTLP span exporter for attempts.
    #[cfg(feature = "otlp")]
    pub spans: Option<Arc<spans::Spans>>,
    /// In-process handlers registered by the embedding program.
    pub handlers: Handlers,
    /// The default rule for which node executes an attempt, for tasks that specify none.
    pub placement: Placement,
    /// Load (0 to 1) at which this node offloads attempts to less loaded nodes.
    pub placement_threshold: f64,
    pub timer_mode: TimerMode,
}

impl Settings {
    /// Returns the defaults: 256 concurrent deliveries per target, 4,096 deliveries and 256 MiB in
    /// total, and 262,144 waiting attempts in memory.
    pub fn new(node: NodeId, guard: Guard) -> Settings {
        Settings {
            node,
            per_target: 256,
            total: 4096,
            bytes: 256 << 20,
            breaker: BreakerSettings::default(),
            held_max: 1 << 18,
            user_agent: concat!("horolog/", env!("CARGO_PKG_VERSION")).into(),
            guard,
            proxy: None,
            ca_file: None,
            keyring: Arc::default(),
            #[cfg(feature = "otlp")]
            spans: None,
            handlers: Handlers::default(),
            placement: Placement::Owner,
            placement_threshold: 0.8,
            timer_mode: TimerMode::default(),
        }
    }
}

/// Where the timer loop that waits for due times runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimerMode {
    /// On a dedicated thread, accurate to about 0.1 ms.
    #[default]
    Thread,
    /// As a tokio task, with the resolution of the runtime's timers.
    Task,
}
