//! Runs each bridge on the node that owns it, and restarts it with back-off after a failure.

use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::error::ConfigError;
#[cfg(feature = "kafka")]
use super::kafka;
use super::node_services::BridgeContext;
use super::ownership_and_offsets::{BridgeClaim, OWNERSHIP_POLL_INTERVAL, StopReason, poll_delay};
#[cfg(feature = "redis")]
use super::redis;
use super::settings::{Destination, Origin, SinkSettings, SourceSettings};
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
    Source(SourceSettings),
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
        sources: impl IntoIterator<Item = (String, SourceSettings)>,
        sinks: impl IntoIterator<Item = (String, SinkSettings)>,
    ) -> Bridges {
        let tasks = TaskTracker::new();
        let sources = sources
            .into_iter()
            .map(|(name, s)| (name, BridgeSettings::Source(s)));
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
            match run(&context, &name, &settings).await {
                StopReason::ClaimLost => backoff = RESTART_BACKOFF.0,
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
/// it or changes its offset.
async fn run(context: &BridgeContext, name: &str, settings: &BridgeSettings) -> StopReason {
    let (kind, system) = match settings {
        BridgeSettings::Source(source) => ("source", source.origin.name()),
        BridgeSettings::Sink(sink) => ("sink", sink.target.name()),
    };
    let mut claim = match BridgeClaim::acquire(context, name, kind, system).await {
        Ok(claim) => claim,
        Err(end) => return end,
    };
    let watch = claim.watch();
    if claim.status.paused.is_some() {
        watch.invalidated().await;
        return StopReason::ClaimLost;
    }
    let result = tokio::select! {
        result = open_and_run(&mut claim, settings) => result,
        () = watch.invalidated() => Err(StopReason::ClaimLost),
    };
    match result {
        Err(StopReason::Failed(error)) => {
            let message = Some(error.to_string());
            if claim.status.error != message {
                claim.status.error = message;
                // Ignore the result: saving the status fails if another node has taken over the
                // bridge, which is harmless.
                let _ = claim.save_status().await;
            }
            StopReason::Failed(error)
        }
        Err(StopReason::ClaimLost) | Ok(()) => StopReason::ClaimLost,
    }
}

async fn open_and_run(
    claim: &mut BridgeClaim,
    settings: &BridgeSettings,
) -> Result<(), StopReason> {
    match settings {
        #[cfg(feature = "kafka")]
        BridgeSettings::Source(SourceSettings {
            origin: Origin::Kafka(topics),
            records,
        }) => {
            let mut topics = kafka::KafkaSource::open(topics, claim).await?;
            source_loop::run(claim, &mut topics, records).await
        }
        #[cfg(feature = "kafka")]
        BridgeSettings::Sink(SinkSettings {
            target: Destination::Kafka(topic),
            events,
        }) => {
            let mut topic = kafka::KafkaSink::open(topic, &claim.context.compat)?;
            sink_loop::run(claim, &mut topic, events).await
        }
        #[cfg(feature = "redis")]
        BridgeSettings::Source(SourceSettings {
            origin: Origin::RedisList(list),
            records,
        }) => {
            let mut list = redis::ListSource::open(list).await?;
            source_loop::run(claim, &mut list, records).await
        }
        #[cfg(feature = "redis")]
        BridgeSettings::Source(SourceSettings {
            origin: Origin::RedisStream(stream),
            records,
        }) => {
            let mut stream = redis::StreamSource::open(stream, claim).await?;
            source_loop::run(claim, &mut stream, records).await
        }
        #[cfg(feature = "redis")]
        BridgeSettings::Sink(SinkSettings {
            target: Destination::RedisStages(stages),
            events,
        }) => {
            let mut stages = redis::StageMirror::open(stages, claim).await?;
            sink_loop::run(claim, &mut stages, events).await
        }
        #[cfg(feature = "redis")]
        BridgeSettings::Sink(SinkSettings {
            target: Destination::RedisStream(stream),
            events,
        }) => {
            let mut stream = redis::StreamSink::open(stream).await?;
            sink_loop::run(claim, &mut stream, events).await
        }
        #[cfg(feature = "sql")]
        BridgeSettings::Source(SourceSettings {
            origin: Origin::SqlOutbox(outbox),
            records,
        }) => {
            let mut outbox = sql::OutboxSource::open(outbox).await?;
            source_loop::run(claim, &mut outbox, records).await
        }
        #[cfg(feature = "sql")]
        BridgeSettings::Sink(SinkSettings {
            target: Destination::SqlTable(table),
            events,
        }) => {
            let mut table = sql::TableMirror::open(table).await?;
            sink_loop::run(claim, &mut table, events).await
        }
        #[allow(unreachable_patterns)] // reason: unreachable if all bridge features are enabled
        _ => Err(ConfigError::UnsupportedBridge.into()),
    }
}
