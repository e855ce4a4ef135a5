//! The log of a simulated node.

use std::sync::Arc;

use horolog::log::{LogFault, LogStore, Step, Writer};
use tokio::sync::Notify;

use super::Shared;
use crate::disk::{Book, Disks, Scribe};

/// Opens the log, with a task that steps its writer.
pub fn open_log(
    shared: &Arc<Shared>,
    book: &Arc<Book>,
    disks: &Arc<Disks>,
) -> Result<LogStore, LogFault> {
    let (shared, disks) = (shared.clone(), disks.clone());
    let engine = disks.engine()?;
    if shared.site.disks_lie {
        disks.each().iter().for_each(|disk| disk.sync_is_noop());
    }
    let for_engine = shared.clone();
    let told = move |step: &'static str| for_engine.begins(step, &disks);
    let scribe = Scribe {
        engine,
        book: book.clone(),
        told: Box::new(told),
    };
    let (log, writer) = LogStore::stepped(Box::new(scribe))?;
    let bounds = log.bounds();
    let first = bounds.purged.map_or(0, |purged| purged.index + 1);
    let next = bounds.last.map_or(0, |last| last.index + 1);
    book.found(log.read(first..next, usize::MAX)?, next);
    let work = Arc::new(Notify::new());
    let bell = work.clone();
    log.on_work(move || bell.notify_one());
    tokio::spawn(write(shared, writer, work));
    Ok(log)
}

/// The writer's thread, as a task.
async fn write(shared: Arc<Shared>, mut writer: Writer, work: Arc<Notify>) {
    loop {
        shared.wait_for_space().await;
        match writer.step() {
            Step::Wrote => {}
            Step::Idle => {
                work.notified().await;
                #[allow(clippy::disallowed_methods)] // What a sync takes.
                tokio::time::sleep(shared.takes(2_000)).await;
            }
            Step::Over => return,
        }
    }
}
