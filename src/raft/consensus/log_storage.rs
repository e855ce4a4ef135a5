//! openraft's log storage traits, implemented for `LogStore`.

use bytes::Bytes;
use futures::{Stream, TryStreamExt, stream};
use openraft::EntryPayload;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use tokio::sync::{oneshot, watch};

use super::election_backoff::ElectionBackoff;
use super::types::{
    Entry, LogId, Payload, Types, Vote, VoteBytes, from_log, log_id, position, to_log,
};
use crate::bugs::{self, Bug};
use crate::log::LogStore;
use crate::model::{decode, encode};

/// Maximum bytes read at once for a lagging follower: enough to keep a connection busy without
/// starving heartbeats of memory bandwidth.
const READ_BYTES_MAX: usize = 1 << 20;

/// Adapts `LogStore` to openraft.
#[derive(Clone)]
pub(crate) struct LogStorage {
    log: LogStore,
    /// The index of the most recently appended entry.
    appended: watch::Sender<u64>,
    election: Arc<ElectionBackoff>,
}

impl RaftLogReader<Types> for LogStorage {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        read_entries(&self.log, indexes(range), usize::MAX)
    }

    /// Returns entries for the state machine, without their payloads. openraft reads over a thousand
    /// entries ahead whatever their size, which on a node that lags would take gigabytes of memory.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        let log = &self.log;
        let chunks = stream::try_unfold(indexes(range), move |range| async move {
            if range.is_empty() {
                return Ok::<_, io::Error>(None);
            }
            tokio::task::coop::consume_budget().await;
            let entries = read_entries(log, range.clone(), READ_BYTES_MAX)?;
            let rest = entries
                .last()
                .map(|last| last.log_id.index() + 1..range.end);
            let entries = stream::iter(entries.into_iter().map(unload_payload).map(Ok));
            Ok(rest.map(|rest| (entries, rest)))
        });
        chunks.try_flatten()
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        saved_vote(&self.log)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        read_entries(&self.log, start..end, READ_BYTES_MAX)
    }
}

impl LogStorage {
    pub(crate) fn new(log: LogStore, election: Arc<ElectionBackoff>) -> LogStorage {
        let appended = watch::Sender::new(0);
        LogStorage {
            log,
            appended,
            election,
        }
    }

    /// Subscribes to the index of the most recently appended entry.
    pub(crate) fn appended(&self) -> watch::Receiver<u64> {
        self.appended.subscribe()
    }

    /// Writes an empty record to a new log, so that a log file that is later wiped can be told
    /// apart from one that has no entries yet.
    pub(crate) async fn mark_used(&self) -> io::Result<()> {
        self.write_and_wait(|done| self.log.append(Vec::new(), done))
            .await
    }

    async fn write_and_wait(
        &self,
        submit: impl FnOnce(crate::log::WriteCallback),
    ) -> io::Result<()> {
        let (tx, rx) = oneshot::channel();
        submit(Box::new(move |result| {
            // Ignore a send error: the receiver is gone only if Raft is shutting down.
            let _ = tx.send(result);
        }));
        rx.await
            .map_err(|_| io::Error::other("the log writer has stopped"))?
    }
}

impl RaftLogStorage<Types> for LogStorage {
    type LogReader = LogStorage;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let bounds = self.log.bounds();
        Ok(LogState {
            last_purged_log_id: bounds.purged.map(log_id),
            last_log_id: bounds.last.map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> LogStorage {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        if bugs::on(Bug::VoteNotSaved) {
            return Ok(());
        }
        let bytes = Bytes::from(encode(&VoteBytes::from(vote)));
        let saved = saved_vote(&self.log)?;
        if saved.is_some_and(|saved| saved.leader_id() == vote.leader_id()) {
            // The durable vote already excludes every earlier leader. This one only adds that its
            // candidate has won, which a restarted node learns again.
            self.log.save_vote_status(bytes, in_background());
            return Ok(());
        }
        let save = self.write_and_wait(|done| self.log.save_vote(bytes, done));
        self.election.while_saving_vote(save).await
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.log.set_committed(committed.as_ref().map(position));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.log.committed().map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<_> = entries.into_iter().map(|entry| to_log(&entry)).collect();
        let last = entries.last().map(|entry| entry.at.index);
        self.log.append(
            entries,
            Box::new(move |result| callback.io_completed(result)),
        );
        if let Some(last) = last {
            self.appended.send_replace(last);
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let last = last.map(|id| id.index());
        self.write_and_wait(|done| self.log.truncate_after(last, done))
            .await
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        let upto = if bugs::on(Bug::PurgeBeyondCheckpoint) {
            self.log.bounds().last.unwrap_or(position(&upto))
        } else {
            position(&upto)
        };
        // A durable checkpoint covers these entries, so a purge that a crash undoes is just repeated.
        self.log.purge(upto, in_background());
        Ok(())
    }
}

fn indexes(range: impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(index) => *index,
        Bound::Excluded(index) => index + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(index) => index + 1,
        Bound::Excluded(index) => *index,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

fn read_entries(log: &LogStore, range: Range<u64>, max_bytes: usize) -> io::Result<Vec<Entry>> {
    let entries = log.read(range, max_bytes).map_err(io::Error::other)?;
    entries
        .into_iter()
        .map(|entry| from_log(entry).map_err(io::Error::other))
        .collect()
}

fn unload_payload(mut entry: Entry) -> Entry {
    if let EntryPayload::Normal(payload) = &mut entry.payload {
        *payload = Payload::UNLOADED;
    }
    entry
}

/// Completes an entry from [`LogStorage::entries_stream`] with its payload.
pub(super) fn load_payload(log: &LogStore, entry: Entry) -> io::Result<Entry> {
    if entry.payload != EntryPayload::Normal(Payload::UNLOADED) {
        return Ok(entry);
    }
    let index = entry.log_id.index();
    let loaded = read_entries(log, index..index + 1, usize::MAX)?.pop();
    loaded
        .filter(|loaded| loaded.log_id == entry.log_id)
        .ok_or_else(|| {
            io::Error::other(format!("entry {index} left the log before it was applied"))
        })
}

/// Returns the callback of a write that Raft does not wait for, since it handles no heartbeats while
/// it waits. The log keeps writes in order, and stops the node if one fails.
fn in_background() -> crate::log::WriteCallback {
    Box::new(drop)
}

/// Returns the node's latest vote. Raft saves a vote before it acts on it, so this is never behind.
pub(crate) fn saved_vote(log: &LogStore) -> io::Result<Option<Vote>> {
    let Some(bytes) = log.vote() else {
        return Ok(None);
    };
    let vote: VoteBytes = decode(&bytes).map_err(io::Error::other)?;
    Ok(Some(vote.into()))
}
