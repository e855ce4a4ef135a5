//! Opens the log of a simulated node, and runs its writer as a task instead of a thread.

use std::sync::Arc;

use futures::FutureExt;
use horolog::log::{LogFault, LogStore, LogWriter, WriterStep};
use tokio::sync::Notify;

use super::MachineState;
use crate::disk::{Disks, LogArchive, RecordingEngine};

/// Opens the log, and spawns a task that drives its writer.
pub fn open_log(
    shared: &Arc<MachineState>,
    archive: &Arc<LogArchive>,
    disks: &Arc<Disks>,
) -> Result<LogStore, LogFault> {
    let shared = shared.clone();
    let disks = disks.clone();
    let engine = disks.engine()?;
    if shared.context.ignore_fsync {
        disks.all().iter().for_each(|disk| disk.ignore_syncs());
    }
    let for_engine = shared.clone();
    let on_step = move |step: &'static str| for_engine.begin_step(step, &disks);
    let recording = RecordingEngine {
        engine,
        archive: archive.clone(),
        on_step: Box::new(on_step),
    };
    let (log, writer) = LogStore::stepped(Box::new(recording))?;
    let bounds = log.bounds();
    let first = bounds.purged.map_or(0, |purged| purged.index + 1);
    let next = bounds.last.map_or(0, |last| last.index + 1);
    archive.record_recovered(log.read(first..next, usize::MAX)?, next);
    let work = Arc::new(Notify::new());
    let notify = work.clone();
    log.on_work(move || notify.notify_one());
    tokio::spawn(run_writer(shared, writer, work));
    Ok(log)
}

/// Performs the Raft log's disk writes in an async task. In production a dedicated thread does
/// this.
async fn run_writer(shared: Arc<MachineState>, mut writer: LogWriter, work: Arc<Notify>) {
    loop {
        shared.wait_for_space().await;
        match writer.step() {
            WriterStep::Wrote => {}
            WriterStep::Idle => {
                work.notified().await;
                #[allow(clippy::disallowed_methods)] // Simulates the duration of an fsync.
                tokio::time::sleep(shared.blocking_delay(2_000)).await;
                shared.wait_for_slow_sync().await;
                // The next step also writes what was queued in the meantime.
                work.notified().now_or_never();
            }
            WriterStep::Stopped => return,
        }
    }
}
