//! Runs each bridge on the node that owns it, and restarts it with back-off after a failure.

use std::collections::BTreeMap;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::claim::{BridgeClaim, BridgeKind, OWNERSHIP_POLL_INTERVAL, StopReason, poll_delay};
use super::context::BridgeContext;
use super::error::ConfigError;
#[cfg(feature = "kafka")]
use super::kafka;
#[cfg(feature = "redis")]
use super::redis;
use super::seek::Seek;
use super::settings::{Destination, Origin, SinkSettings, SourceSettings};
use super::source_options::{SourceOptions, earlier_consumer};
#[cfg(feature = "sql")]
use super::sql;
#[allow(unused_imports)] // reason: unused if no bridge feature is enabled
use super::{sink_loop, source_loop};
use crate::supervisor::essential;

/// Initial and maximum delay before a failed bridge is restarted.
const RESTART_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// Time allowed for bridges to stop at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The settings of one source or sink.
#[derive(Clone)]
enum BridgeSettings {
    Source(SourceSettings, SourceOptions),
    /// A source that does not run, because the named one deletes the same records.
    Shared(SourceSettings, String),
    Sink(SinkSettings),
}

/// Handle to the async tasks that run this node's bridges (connectors to external systems).
pub struct Bridges {
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Bridges {
    /// Spawns a supervisor task for every configured source and sink.
    pub fn start(
        context: BridgeContext,
        sources: &BTreeMap<String, SourceSettings>,
        options: &BTreeMap<String, SourceOptions>,
        sinks: impl IntoIterator<Item = (String, SinkSettings)>,
    ) -> Bridges {
        let tasks = TaskTracker::new();
        let sources = sources.iter().map(|(name, source)| {
            let settings = match earlier_consumer(sources, name) {
                Some(other) => BridgeSettings::Shared(source.clone(), other.clone()),
                None => BridgeSettings::Source(
                    source.clone(),
                    options.get(name).cloned().unwrap_or_default(),
                ),
            };
            (name.clone(), settings)
        });
        let sinks = sinks
            .into_iter()
            .map(|(name, s)| (name, BridgeSettings::Sink(s)));
        for (name, settings) in sources.chain(sinks) {
            tasks.spawn(essential(
                "a bridge",
                supervise(context.clone(), name, settings),
            ));
        }
        tasks.close();
        Bridges {
            stop: context.stop,
            tasks,
        }
    }

    /// Stops all bridges on this node. The node that takes over a bridge repeats any work done
    /// since its offset was last saved.
    pub async fn stop(self) {
        self.stop.cancel();
        if tokio::time::timeout(SHUTDOWN_TIMEOUT, self.tasks.wait())
            .await
            .is_err()
        {
            tracing::warn!(
                "a bridge did not stop in time; its next owner will repeat the last step"
            );
        }
    }
}

/// Runs a bridge whenever this node owns it, until shutdown.
async fn supervise(context: BridgeContext, name: String, settings: BridgeSettings) {
    let stop = context.stop.clone();
    let supervising = async {
        let mut backoff = RESTART_BACKOFF.0;
        loop {
            if !context.owns(&name) {
                poll_delay(OWNERSHIP_POLL_INTERVAL).await;
                continue;
            }
            let (reason, progressed) = run(&context, &name, &settings).await;
            if progressed {
                backoff = RESTART_BACKOFF.0;
            }
            match reason {
                StopReason::ClaimLost | StopReason::Outdated => backoff = RESTART_BACKOFF.0,
                StopReason::Failed(error) => {
                    tracing::warn!(
                        bridge = name,
                        "bridge failed and will be restarted: {error}"
                    );
                    poll_delay(backoff).await;
                    backoff = (backoff * 2).min(RESTART_BACKOFF.1);
                }
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = supervising => {}
    }
}

/// Runs a bridge until it fails or moves to another node, or until an operator pauses it, resumes
/// it or changes its offset. Also returns whether it made progress.
async fn run(context: &BridgeContext, name: &str, settings: &BridgeSettings) -> (StopReason, bool) {
    let (kind, system) = match settings {
        BridgeSettings::Source(source, _) | BridgeSettings::Shared(source, _) => {
            (BridgeKind::Source, source.origin.name())
        }
        BridgeSettings::Sink(sink) => (BridgeKind::Sink, sink.target.name()),
    };
    let mut claim = match BridgeClaim::acquire(context, name, kind, system).await {
        Ok(claim) => claim,
        Err(end) => return (end, false),
    };
    let watch = claim.watch();
    // A paused bridge still opens to find its newest position, which would be later on resume.
    if claim.status.paused.is_some() && Seek::pending(&claim.status) != Some(Seek::Newest) {
        watch.invalidated().await;
        return (StopReason::ClaimLost, false);
    }
    let result = tokio::select! {
        result = open_and_run(&mut claim, settings) => result,
        () = watch.invalidated() => Err(StopReason::ClaimLost),
    };
    let reason = result.err().unwrap_or(StopReason::ClaimLost);
    if let StopReason::Failed(error) = &reason {
        // Saving the status fails if another node has taken over the bridge, which is harmless.
        let _ = match settings {
            BridgeSettings::Sink(_) => {
                sink_loop::report_failure(&mut claim, error.to_string()).await
            }
            _ => claim.report_error(error.to_string()).await,
        };
    }
    (reason, claim.progressed)
}

async fn open_and_run(
    claim: &mut BridgeClaim,
    settings: &BridgeSettings,
) -> Result<(), StopReason> {
    match settings {
        BridgeSettings::Source(source, options) => {
            Box::pin(run_source(claim, source, options)).await
        }
        BridgeSettings::Shared(_, other) => Err(ConfigError::SharedOrigin {
            other: other.clone(),
        }
        .into()),
        BridgeSettings::Sink(sink) => Box::pin(run_sink(claim, sink)).await,
    }
}

async fn run_source(
    claim: &mut BridgeClaim,
    settings: &SourceSettings,
    options: &SourceOptions,
) -> Result<(), StopReason> {
    let records = &settings.records;
    records.check_strictly()?;
    match &settings.origin {
        #[cfg(feature = "kafka")]
        Origin::Kafka(topics) => {
            let mut topics = kafka::KafkaSource::open(topics, claim).await?;
            source_loop::run(claim, &mut topics, records, options).await
        }
        #[cfg(feature = "redis")]
        Origin::RedisList(list) => {
            let mut list = redis::ListSource::open(list, records.format).await?;
            source_loop::run(claim, &mut list, records, options).await
        }
        #[cfg(feature = "redis")]
        Origin::RedisStream(stream) => {
            let mut stream = redis::StreamSource::open(stream, claim).await?;
            source_loop::run(claim, &mut stream, records, options).await
        }
        #[cfg(feature = "sql")]
        Origin::SqlOutbox(outbox) => {
            let mut outbox = sql::OutboxSource::open(outbox).await?;
            source_loop::run(claim, &mut outbox, records, options).await
        }
        #[allow(unreachable_patterns)] // reason: unreachable if all bridge features are enabled
        _ => Err(ConfigError::UnsupportedBridge.into()),
    }
}

async fn run_sink(claim: &mut BridgeClaim, settings: &SinkSettings) -> Result<(), StopReason> {
    let events = &settings.events;
    match &settings.target {
        #[cfg(feature = "kafka")]
        Destination::Kafka(topic) => {
            let mut topic = kafka::KafkaSink::open(topic, &claim.context.compat)?;
            sink_loop::run(claim, &mut topic, events).await
        }
        #[cfg(feature = "redis")]
        Destination::RedisStages(stages) => {
            let mut stages = redis::StageMirror::open(stages, claim).await?;
            sink_loop::run(claim, &mut stages, events).await
        }
        #[cfg(feature = "redis")]
        Destination::RedisStream(stream) => {
            let mut stream = redis::StreamSink::open(stream).await?;
            sink_loop::run(claim, &mut stream, events).await
        }
        #[cfg(feature = "sql")]
        Destination::SqlTable(table) => {
            // Older versions ran on such a table, so this is no error. A failed check may leave its
            // transaction open, so it has its own connection.
            if let Err(error @ super::error::SqlError::CaseInsensitiveKey { .. }) =
                sql::TableMirror::open(table).await?.check().await
            {
                tracing::warn!(bridge = claim.name, "{error}");
            }
            let mut table = sql::TableMirror::open(table).await?;
            sink_loop::run(claim, &mut table, events).await
        }
        #[allow(unreachable_patterns)] // reason: unreachable if all bridge features are enabled
        _ => Err(ConfigError::UnsupportedBridge.into()),
    }
}
