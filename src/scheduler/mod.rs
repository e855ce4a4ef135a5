//! Decides what runs when, and proposes that to the log. Recalls and deferrals run on every node,
//! and the rest on the leader.
//!
//! ```text
//! trigger      hands tasks that are about to fall due to their shard's owner
//! planner      turns the occurrences of schedules into tasks
//! notifier     evaluates notification rules
//! purger       purges tasks and history whose retention has expired
//! watchdog     redispatches attempts that no executor holds
//! recall       takes back attempts that a change has outdated
//! defer        takes back blocked attempts, so that other flows get their room
//! consistency  checks and repairs schedules, runs and tasks
//! ```
//!
//! The scheduler keeps nothing that a new leader would need. It reaches the state and the log only
//! through [`SchedulerContext`].

mod consistency;
mod defer;
mod notifier;
mod planner;
mod purger;
mod recall;
#[cfg(test)]
mod tests;
mod trigger;
mod watchdog;

use futures::FutureExt;
use futures::future::BoxFuture;
use std::sync::Arc;
use tokio::sync::Notify;

use crate::model::LogEvent;
use crate::raft::{
    Busy, CheckReport, LeaderTerm, MaintenanceCounts, Retention, SchedulerContext, SchedulerHooks,
    Watch,
};
use purger::Purger;
use watchdog::Watchdog;

pub(crate) use watchdog::CAUSE as WATCHDOG_CAUSE;

struct Scheduler {
    ctx: SchedulerContext,
    purger: Purger,
    watchdog: Watchdog,
}

/// Builds the scheduler, which the replication layer then drives.
pub(crate) fn new(
    ctx: SchedulerContext,
    retention: Retention,
    watch: Watch,
) -> Arc<dyn SchedulerHooks> {
    Arc::new(Scheduler {
        purger: Purger::new(ctx.clone(), retention),
        watchdog: Watchdog::new(ctx.clone(), watch),
        ctx,
    })
}

impl SchedulerHooks for Scheduler {
    fn lead<'a>(&'a self, term: &'a LeaderTerm, shards_settled: &'a Notify) -> BoxFuture<'a, ()> {
        let triggers = async {
            shards_settled.notified().await;
            trigger::run(&self.ctx, term).await;
        };
        // Run concurrently, so that a large purge does not delay triggers.
        Box::pin(async {
            tokio::select! {
                () = triggers => {}
                () = planner::run(&self.ctx, term) => {}
                () = notifier::run(&self.ctx, term) => {}
                () = consistency::check_once(&self.ctx) => {}
                () = self.purger.run() => {}
                () = self.watchdog.run() => {}
            }
        })
    }

    fn run_recalls(&self) -> BoxFuture<'_, ()> {
        let both = futures::future::join(recall::run(&self.ctx), defer::run(&self.ctx));
        both.map(drop).boxed()
    }

    fn plan_trigger(&self) -> Option<LogEvent> {
        trigger::plan(&self.ctx)
    }

    fn purge(&self) -> BoxFuture<'_, Result<MaintenanceCounts, Busy>> {
        self.purger.purge().boxed()
    }

    fn scan_cluster(&self) -> BoxFuture<'_, Result<MaintenanceCounts, Busy>> {
        self.watchdog.scan().boxed()
    }

    fn scan_local(&self) -> BoxFuture<'_, Result<MaintenanceCounts, Busy>> {
        self.watchdog.scan_local().boxed()
    }

    fn check(&self) -> BoxFuture<'_, Result<CheckReport, Busy>> {
        consistency::check(&self.ctx, None).boxed()
    }
}
