//! A sink that keeps a Redis key per task with the task's state, as the number that the legacy
//! scheduler uses for it.

use redis::{Cmd, cmd};
use std::collections::BTreeMap;
use std::sync::Arc;

use super::connection::RedisConnection;
use crate::api::Compat;
use crate::bridge::claim::BridgeClaim;
use crate::bridge::error::RedisBridgeError;
use crate::bridge::settings::RedisStages;
use crate::bridge::sink::{Sink, SinkEvent};
use crate::model::{Clock, News, Span, Stage, Task};

/// A key that expires within this time may already be gone, given the skew between clocks.
const EXPIRY_MARGIN: Span = Span::minutes(1);

/// A sink that stores each task's current state under its own Redis key. The key expires after its
/// TTL, or is deleted when the task is purged.
pub struct StageMirror {
    connection: RedisConnection,
    prefix: String,
    claim: bool,
    ttl: Span,
    compat: Compat,
    clock: Arc<dyn Clock>,
}

impl StageMirror {
    pub async fn open(
        settings: &RedisStages,
        bridge: &BridgeClaim,
    ) -> Result<StageMirror, RedisBridgeError> {
        Ok(StageMirror {
            connection: RedisConnection::connect(&settings.redis).await?,
            prefix: settings.prefix.clone(),
            claim: settings.claim,
            ttl: settings.ttl,
            compat: bridge.context.compat.clone(),
            clock: bridge.context.clock.clone(),
        })
    }

    pub async fn check(settings: &RedisStages) -> Result<(), RedisBridgeError> {
        let connection = RedisConnection::connect(&settings.redis).await?;
        // No task has this key, because an id cannot be empty.
        let key = format!("{}::", settings.prefix);
        connection
            .probe(
                &key,
                &[
                    &["SET", "KEY", "", "PX", "0"],
                    &["EXISTS", "KEY"],
                    &["DEL", "KEY"],
                ],
            )
            .await
    }

    fn key(&self, task: &Task) -> String {
        format!("{}:{}:{}", self.prefix, task.key.app, task.key.id)
    }

    fn set(&self, task: &Task) -> Cmd {
        // The TTL counts from the due time, or from now if that has passed.
        let ttl_ms = task.due.since(self.clock.wall()).0 + self.ttl.0;
        let reported = match task.stage {
            Stage::Scheduled if self.claim => Stage::Triggered,
            stage => stage,
        };
        let (stage, _) = self.compat.stage(reported);
        let mut set = cmd("SET");
        set.arg(self.key(task))
            .arg(stage)
            .arg("PX")
            .arg(ttl_ms.max(1));
        set
    }
}

impl Sink for StageMirror {
    type Error = RedisBridgeError;

    const MIRRORS_TASKS: bool = true;

    fn epoch(&self) -> Option<u64> {
        self.connection.epoch()
    }

    async fn check_server(&mut self) -> Result<(), RedisBridgeError> {
        self.connection.check_master().await
    }

    async fn send(&mut self, events: &[SinkEvent]) -> Result<u64, RedisBridgeError> {
        // Keep only the last event of each task, because it would overwrite the earlier ones.
        let mut last = BTreeMap::new();
        for event in events {
            match &event.news {
                News::Task(change) => drop(last.insert(&change.0.key, self.set(&change.0))),
                News::Retired(change) => {
                    let delete = cmd("DEL").arg(self.key(&change.0)).clone();
                    last.insert(&change.0.key, delete);
                }
                News::Notice(_) => {}
            }
        }
        let last: Vec<Cmd> = last.into_values().collect();
        self.connection.run_concurrently(&last).await.map(|()| 0)
    }

    async fn missing<'a>(&mut self, tasks: &'a [Task]) -> Result<Vec<&'a Task>, RedisBridgeError> {
        // A key lives at least for the TTL after the later of these times.
        let expires = |task: &Task| {
            task.due
                .max(task.finished.unwrap_or(task.created))
                .plus(self.ttl)
        };
        let horizon = self.clock.wall().plus(EXPIRY_MARGIN);
        let expected: Vec<&Task> = tasks
            .iter()
            .filter(|task| expires(task) > horizon)
            .collect();
        let exists: Vec<Cmd> = expected
            .iter()
            .map(|task| cmd("EXISTS").arg(self.key(task)).clone())
            .collect();
        let exists = exists
            .iter()
            .map(|exists| self.connection.query::<bool>(exists));
        let exists = futures::future::try_join_all(exists).await?;
        Ok(expected
            .into_iter()
            .zip(exists)
            .filter_map(|(task, exists)| (!exists).then_some(task))
            .collect())
    }

    async fn copy_page(&mut self, tasks: &[Task], _: u64) -> Result<(), RedisBridgeError> {
        let all: Vec<Cmd> = tasks.iter().map(|task| self.set(task)).collect();
        self.connection.run_concurrently(&all).await
    }
}
