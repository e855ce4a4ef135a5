//! Which node runs which bridge, from its start to its end, and again after a failure.

use axum::Router;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

#[cfg(feature = "kafka")]
use super::kafka;
#[cfg(feature = "redis")]
use super::redis;
use super::settings::{Destination, Origin, SinkSettings, SourceSettings};
#[cfg(feature = "sql")]
use super::sql;
use super::standing::{End, Hold, LOOK, pause};
#[allow(unused_imports)] // reason: a build without any bridge needs neither
use super::{sink, source};
use crate::api::Compat;
use crate::model::{Clock, Key, Shard};
use crate::raft::Cluster;
use crate::supervisor::essential;

/// Before a bridge that has failed is tried again: at first, and at most.
const AGAIN: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// What is under way at a stop is given so long.
const FINISH_WITHIN: Duration = Duration::from_secs(3);

/// What all bridges of a node need.
#[derive(Clone)]
pub struct Context {
    pub cluster: Cluster,
    pub clock: Arc<dyn Clock>,
    /// The API within this process.
    pub api: Router,
    /// The names of the old form.
    pub old: Compat,
    pub stop: CancellationToken,
}

/// A bridge as the settings have it.
#[derive(Clone)]
enum Work {
    Source(SourceSettings),
    Sink(SinkSettings),
}

/// The bridges of a node.
pub struct Bridges {
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Bridges {
    /// Attends to every bridge of the settings.
    pub fn start(
        context: Context,
        sources: impl IntoIterator<Item = (String, SourceSettings)>,
        sinks: impl IntoIterator<Item = (String, SinkSettings)>,
    ) -> Bridges {
        let tasks = TaskTracker::new();
        let sources = sources.into_iter().map(|(name, s)| (name, Work::Source(s)));
        let sinks = sinks.into_iter().map(|(name, s)| (name, Work::Sink(s)));
        for (name, work) in sources.chain(sinks) {
            tasks.spawn(essential("a bridge", attend(context.clone(), name, work)));
        }
        tasks.close();
        Bridges {
            stop: context.stop,
            tasks,
        }
    }

    /// Ends them. What is not noted yet is done again by whoever takes them over.
    pub async fn stop(self) {
        self.stop.cancel();
        if tokio::time::timeout(FINISH_WITHIN, self.tasks.wait())
            .await
            .is_err()
        {
            tracing::warn!("a bridge did not end in time; another node repeats its last step");
        }
    }
}

impl Context {
    /// Whether the shard into which a name falls is this node's.
    pub fn owns(&self, name: &str) -> bool {
        let key = Key {
            app: "bridge".into(),
            id: name.into(),
        };
        let me = (self.cluster.node(), self.cluster.starts());
        self.cluster.state().read(|state| {
            let shard: Shard = key.shard(state.shard_total());
            let mut shards = state.shards();
            shards.any(|(number, held)| number == shard && (held.node, held.boot) == me)
        })
    }
}

/// Runs a bridge whenever it is this node's.
async fn attend(context: Context, name: String, work: Work) {
    let stop = context.stop.clone();
    let attending = async {
        let mut again = AGAIN.0;
        loop {
            if !context.owns(&name) {
                pause(LOOK).await;
                continue;
            }
            match run(&context, &name, &work).await {
                End::Lost => again = AGAIN.0,
                End::Failed(why) => {
                    tracing::warn!(bridge = name, "it is tried again: {why}");
                    pause(again).await;
                    again = (again * 2).min(AGAIN.1);
                }
            }
        }
    };
    tokio::select! {
        () = stop.cancelled() => {}
        () = attending => {}
    }
}

/// Runs a bridge until it fails, or is not this node's any more, or somebody has said something.
async fn run(context: &Context, name: &str, work: &Work) -> End {
    let (kind, system) = match work {
        Work::Source(source) => ("source", source.origin.name()),
        Work::Sink(sink) => ("sink", sink.target.name()),
    };
    let mut hold = match Hold::take(context, name, kind, system).await {
        Ok(hold) => hold,
        Err(end) => return end,
    };
    let watch = hold.watch();
    if hold.standing.paused.is_some() {
        watch.disturbed().await;
        return End::Lost;
    }
    let ended = tokio::select! {
        ended = at_work(&mut hold, work) => ended,
        () = watch.disturbed() => Err(End::Lost),
    };
    match ended {
        Err(End::Failed(why)) => {
            if hold.standing.error.as_ref() != Some(&why) {
                hold.standing.error = Some(why.clone());
                // It fails as well if it is not this node's any more.
                let _ = hold.write().await;
            }
            End::Failed(why)
        }
        Err(End::Lost) | Ok(()) => End::Lost,
    }
}

async fn at_work(hold: &mut Hold, work: &Work) -> Result<(), End> {
    match work {
        #[cfg(feature = "kafka")]
        Work::Source(SourceSettings {
            origin: Origin::Kafka(topics),
            records,
        }) => {
            let mut topics = kafka::Source::open(topics, hold).await?;
            source::run(hold, &mut topics, records).await
        }
        #[cfg(feature = "kafka")]
        Work::Sink(SinkSettings {
            target: Destination::Kafka(topic),
            events,
        }) => {
            let mut topic = kafka::Sink::open(topic, &hold.context.old)?;
            sink::run(hold, &mut topic, events).await
        }
        #[cfg(feature = "redis")]
        Work::Source(SourceSettings {
            origin: Origin::RedisList(list),
            records,
        }) => {
            let mut list = redis::List::open(list).await?;
            source::run(hold, &mut list, records).await
        }
        #[cfg(feature = "redis")]
        Work::Source(SourceSettings {
            origin: Origin::RedisStream(stream),
            records,
        }) => {
            let mut stream = redis::Stream::open(stream, hold).await?;
            source::run(hold, &mut stream, records).await
        }
        #[cfg(feature = "redis")]
        Work::Sink(SinkSettings {
            target: Destination::RedisStages(stages),
            events,
        }) => {
            let mut stages = redis::Stages::open(stages, hold).await?;
            sink::run(hold, &mut stages, events).await
        }
        #[cfg(feature = "redis")]
        Work::Sink(SinkSettings {
            target: Destination::RedisStream(stream),
            events,
        }) => {
            let mut stream = redis::Events::open(stream).await?;
            sink::run(hold, &mut stream, events).await
        }
        #[cfg(feature = "sql")]
        Work::Source(SourceSettings {
            origin: Origin::SqlOutbox(outbox),
            records,
        }) => {
            let mut outbox = sql::Outbox::open(outbox).await?;
            source::run(hold, &mut outbox, records).await
        }
        #[cfg(feature = "sql")]
        Work::Sink(SinkSettings {
            target: Destination::SqlTable(table),
            events,
        }) => {
            let mut table = sql::Table::open(table).await?;
            sink::run(hold, &mut table, events).await
        }
        #[allow(unreachable_patterns)] // reason: with all features there is nothing left
        _ => Err(End::Failed("this binary was built without it".to_owned())),
    }
}
