//! openraft's state machine: applies entries, forwards their effects to the executor, and builds
//! and installs snapshots.

use futures::{Stream, StreamExt};
use openraft::storage::{
    EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot, SnapshotMeta,
};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, StoredMembership};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use super::apply_context::ApplyContext;
use super::checkpoint_metadata::{CheckpointMetadata, decode_metadata};
use super::dirty_state::CheckpointGuard;
use super::log_storage::load_payload;
use super::preloader::Preloader;
use super::published_memos::PublishedMemos;
use super::snapshot::store::{SnapshotData, SnapshotStore};
use super::types::{Entry, EntryOutcomes, LogId, RaftMembership, Types};
use crate::bugs::{self, Bug};
use crate::log::LogStore;
use crate::model::{Boot, Change, Epoch, Handling, LogBatch, NodeId, encode};
use crate::raft::common::executor_hooks::{ExecutorHooks, NoopHooks};
use crate::raft::common::maintenance::MaintenanceJob;
use crate::raft::common::runner::{BlockingRunner, block_in_place, blocking};
use crate::state::{Checkpoint, SharedState, State};

type Meta = SnapshotMetaOf<Types>;

/// An entry of this size takes milliseconds to apply, so it does not run on a runtime worker.
const LARGE_ENTRY_BYTES: usize = 64 << 10;

fn has_event(batch: &LogBatch, handling: Handling<'_>) -> bool {
    let mut events = batch.events.iter();
    events.any(|event| event.properties().handling == handling)
}

/// The replicated state machine of one node.
pub(crate) struct StateMachine {
    log: LogStore,
    state: SharedState,
    snapshots: SnapshotStore,
    applied: Option<LogId>,
    members: RaftMembership,
    executor: Arc<dyn ExecutorHooks>,
    apply_ctx: Arc<ApplyContext>,
    runner: Arc<dyn BlockingRunner>,
    me: (NodeId, Boot),
    /// The epoch (version number of the shard assignment) in which this process first owned a
    /// shard. Attempts from older epochs were meant for this node before its restart, so log replay
    /// must not pass them to the executor.
    owner_since: Option<Epoch>,
    changes: Vec<Change>,
    /// The term of the last applied entry.
    term: u64,
    /// Last, so that it signals only once the other fields are dropped.
    _stopped: DropGuard,
}

impl StateMachine {
    /// Opens the store. openraft then replays the log from its checkpoint.
    pub(crate) fn open(
        log: LogStore,
        snapshots: SnapshotStore,
        apply_ctx: Arc<ApplyContext>,
        runner: Arc<dyn BlockingRunner>,
        me: (NodeId, Boot),
    ) -> io::Result<StateMachine> {
        let (mut state, metadata) = snapshots.open_state()?;
        apply_ctx.attach_feed(&mut state);
        apply_ctx.summary.update(&state);
        apply_ctx.memos.replace(&state);
        apply_ctx.levels.update(state.level())?;
        apply_ctx.applied.send_replace(state.applied());
        // The store does not record which log entry last assigned shards, so assume that it was the
        // last one applied.
        apply_ctx
            .last_assignment
            .store(state.applied(), Ordering::SeqCst);
        Ok(StateMachine {
            _stopped: apply_ctx.stopped.clone().drop_guard(),
            log,
            state: SharedState::with_long_wait(state, |wait| block_in_place(wait)),
            snapshots,
            applied: metadata.applied(),
            members: metadata.members(),
            executor: Arc::new(NoopHooks),
            apply_ctx,
            runner,
            me,
            owner_since: None,
            changes: Vec::new(),
            term: metadata
                .applied()
                .map_or(0, |id| id.committed_leader_id().term),
        })
    }

    /// Returns the last applied index, which after opening is the checkpoint's.
    pub(crate) fn applied_index(&self) -> u64 {
        self.applied.map_or(0, |id| id.index())
    }

    /// Attaches the executor and tells it the current term and the paused applications.
    pub(crate) fn set_executor(&mut self, executor: Arc<dyn ExecutorHooks>) {
        executor.on_new_term(self.term);
        executor.on_changes(&[self.state.read(|state| state.paused_change())]);
        self.executor = executor;
    }

    /// Returns whether no entry has ever been applied.
    pub(crate) fn is_new(&self) -> bool {
        self.applied.is_none()
    }

    pub(crate) fn state(&self) -> &SharedState {
        &self.state
    }

    /// Applies one entry. `since` is when the entry started waiting.
    async fn apply_entry(&mut self, entry: Entry, since: Instant) -> io::Result<EntryOutcomes> {
        let index = entry.log_id.index();
        let term = entry.log_id.committed_leader_id().term;
        let new_term = std::mem::replace(&mut self.term, term) < term;
        if new_term {
            let node = entry.log_id.committed_leader_id().node_id;
            self.apply_ctx.history.record_term(node, term);
        }
        let mut reply = EntryOutcomes::default();
        let mut feed_events = Vec::new();
        match entry.payload {
            EntryPayload::Blank => self.advance(index),
            EntryPayload::Normal(payload) => {
                let batch = LogBatch::decode(&payload.0).map_err(io::Error::other)?;
                let preloader = Preloader {
                    control: &self.apply_ctx.preloads,
                    state: &self.state,
                    runner: &*self.runner,
                };
                let preloaded = preloader.load_for(&batch.events).await;
                preloaded.map_err(io::Error::other)?;
                self.apply_ctx.history.record_batch(&batch, || {
                    let owners = |state: &State| {
                        state
                            .shards()
                            .map(|(_, ownership)| ownership.node)
                            .collect()
                    };
                    self.state.read(owners)
                });
                let changed_memos = PublishedMemos::changed_by(&batch.events);
                let removes_memo = batch.removes_memo();
                let may_change_policy = has_event(&batch, Handling::Policy);
                let changes = &mut self.changes;
                let apply_ctx = &self.apply_ctx;
                let is_slow =
                    payload.0.len() >= LARGE_ENTRY_BYTES || has_event(&batch, Handling::Slow);
                let apply = |state: &mut State| {
                    let started = Instant::now();
                    apply_ctx
                        .wait_latency
                        .observe((started - since).as_secs_f64());
                    state.prepare(&batch).map_err(io::Error::other)?;
                    apply_ctx.preloads.note(state, &batch.events);
                    let outcomes = state.apply(index, batch, changes);
                    apply_ctx.memos.update(state, &changed_memos);
                    feed_events = state.take_feed_events();
                    apply_ctx.summary.update(state);
                    (apply_ctx.dirty).record_created_or_purged(state.created_or_purged());
                    apply_ctx
                        .apply_latency
                        .observe(started.elapsed().as_secs_f64());
                    let dirty = state.buffered_records();
                    let level = state.level();
                    if state.has_superseded_attempts() {
                        self.apply_ctx.may_need_recall.notify_one();
                    }
                    Ok::<_, io::Error>((outcomes, dirty, state.has_schedule_wakeups(), level))
                };
                let (dirty, wants_planner, level);
                (reply.0, dirty, wants_planner, level) = if is_slow {
                    block_in_place(|| self.state.write(apply))
                } else {
                    self.state.write(apply)
                }?;
                self.apply_ctx.levels.update(level)?;
                if removes_memo {
                    self.apply_ctx.memo_removals.notify_waiters();
                }
                if may_change_policy {
                    for app in self.state.write(State::take_reconfigured_apps) {
                        self.executor.on_reconfigured(Some(&app));
                    }
                    self.apply_ctx.may_need_recall.notify_one();
                }
                if wants_planner {
                    self.apply_ctx.plan.notify_one();
                }
                self.apply_ctx.dirty.record(dirty, payload.0.len());
            }
            EntryPayload::Membership(members) => {
                self.advance(index);
                let members = StoredMembership::new(Some(entry.log_id), members);
                self.apply_ctx
                    .removed
                    .record_change(&self.members, &members);
                self.members = members;
            }
        }
        self.applied = Some(entry.log_id);
        if let Some(feed) = &self.apply_ctx.feed {
            feed.append(index, feed_events);
        }
        if new_term {
            self.executor.on_new_term(term);
            self.apply_ctx.new_term.notify_one();
        }
        self.dispatch_changes();
        Ok(reply)
    }

    /// Applies an entry that has no events.
    fn advance(&self, index: u64) {
        self.state.write(|state| {
            state.advance(index);
            self.apply_ctx.summary.update(state);
        });
    }

    /// Passes the changes produced by applied log entries to the task executor, in log order. Skips
    /// replayed changes that were addressed to this node before it restarted.
    fn dispatch_changes(&mut self) {
        for change in &self.changes {
            match *change {
                Change::Assigned { node, boot, epoch } => {
                    let index = self.applied.map_or(0, |id| id.index());
                    self.apply_ctx
                        .last_assignment
                        .store(index, Ordering::SeqCst);
                    // Shard ownership also decides which node serves each job queue, so wake the
                    // code that serves workers: this node may have gained queues.
                    self.apply_ctx.fetchable.notify_one();
                    if (node, boot) == self.me {
                        let since = *self.owner_since.get_or_insert(epoch);
                        let since = u64::from(since.0);
                        self.apply_ctx.owner_since.store(since, Ordering::SeqCst);
                    }
                }
                Change::Finished { seq, .. } => {
                    // Sending fails only if nobody is waiting for a task to finish, so the error is
                    // ignored.
                    let _ = self.apply_ctx.finished.send(seq);
                }
                Change::Fetchable => self.apply_ctx.fetchable.notify_one(),
                _ => {}
            }
        }
        let me = self.me;
        let since = self.owner_since;
        self.changes.retain(|change| match change {
            Change::Triggered { fence, owner, .. } => {
                *owner == me.0
                    && (since.is_some_and(|epoch| fence.epoch >= epoch)
                        || bugs::on(Bug::ReplayFires))
            }
            Change::Assigned { node, boot, .. } => (*node, *boot) == me,
            Change::Fetchable => false,
            _ => true,
        });
        if !self.changes.is_empty() {
            self.executor.on_changes(&self.changes);
            self.changes.clear();
        }
    }

    /// Passes all of this node's open attempts to the executor. Needed after a snapshot is
    /// installed, because the entries that dispatched them were never applied here.
    fn dispatch_open_attempts(&mut self) {
        let me = self.me;
        let (paused, open, assigned) = self.state.read(|state| {
            let mine = state.shards().map(|(_, ownership)| ownership);
            let mine = mine.filter(|ownership| (ownership.node, ownership.boot) == me);
            (
                state.paused_change(),
                state.open_after(me.0, None, usize::MAX),
                mine.map(|ownership| ownership.epoch).min(),
            )
        });
        self.changes.push(paused);
        // Tell the executor about the shard assignment too, because the log entry that made it may
        // also have been skipped by installing the snapshot.
        self.changes.extend(assigned.map(|epoch| Change::Assigned {
            node: me.0,
            boot: me.1,
            epoch,
        }));
        self.changes
            .extend(open.into_iter().map(|open| Change::Triggered {
                seq: open.seq,
                fence: open.fence,
                at: open.at,
                owner: me.0,
                hash: open.hash,
            }));
        self.dispatch_changes();
        let index = self.applied.map_or(0, |id| id.index());
        self.apply_ctx
            .last_assignment
            .store(index, Ordering::SeqCst);
    }

    fn meta(&self) -> Meta {
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.members.clone(),
        }
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = CheckpointBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, RaftMembership)> {
        Ok((self.applied, self.members.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let index = entry.log_id.index();
            let since = Instant::now();
            let has_capacity = async {
                self.apply_ctx.dirty.wait_to_apply().await;
                if let Some(feed) = &self.apply_ctx.feed {
                    feed.wait_for_capacity().await;
                }
            };
            if self
                .apply_ctx
                .stop
                .run_until_cancelled(has_capacity)
                .await
                .is_none()
            {
                // openraft expects the stream to be consumed.
                continue;
            }
            let entry = load_payload(&self.log, entry)?;
            let reply = self.apply_entry(entry, since).await?;
            self.apply_ctx.applied.send_replace(index);
            if let Some(responder) = responder {
                responder.send(reply);
            }
            // A long run of small entries must not occupy a runtime worker either.
            tokio::task::coop::consume_budget().await;
        }
        let soonest = self.state.read(State::next_trigger_in_memory);
        if soonest.is_some_and(|at| at.0 < self.apply_ctx.trigger_wakeup.load(Ordering::SeqCst)) {
            self.apply_ctx.due.notify_one();
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<CheckpointBuilder> {
        let builder = self.get_snapshot_builder().await;
        builder.checkpoint.is_some().then_some(builder)
    }

    /// Freezes the changes held in memory so that a checkpoint can write them to disk. Changes from
    /// later log entries are collected separately.
    async fn get_snapshot_builder(&mut self) -> CheckpointBuilder {
        let metadata = encode(&CheckpointMetadata::new(
            self.applied.as_ref(),
            &self.members,
        ));
        let checkpoint = self.state.write(|state| state.begin_checkpoint(metadata));
        let guard = checkpoint
            .as_ref()
            .map(|_| self.apply_ctx.dirty.begin_checkpoint());
        CheckpointBuilder {
            checkpoint,
            guard,
            meta: self.meta(),
            state: self.state.clone(),
            apply_ctx: self.apply_ctx.clone(),
            runner: self.runner.clone(),
        }
    }

    async fn install_snapshot(&mut self, _meta: &Meta, snapshot: SnapshotData) -> io::Result<()> {
        let snapshots = self.snapshots.clone();
        let apply_ctx = self.apply_ctx.clone();
        let rewrite = self.state.read(State::store_rewrite);
        let install = move || {
            rewrite.close();
            let (mut state, metadata) = match snapshot {
                SnapshotData::Received(received) => snapshots.install(&received)?,
                SnapshotData::Local { image, .. } => snapshots.install(&snapshots.copy(image)?)?,
            };
            apply_ctx.attach_feed(&mut state);
            Ok::<_, io::Error>((state, metadata))
        };
        let installed = blocking(&*self.runner, "installing a snapshot", install);
        let (state, metadata) = installed.await.map_err(io::Error::other)??;
        self.applied = metadata.applied();
        let members = metadata.members();
        self.apply_ctx
            .removed
            .record_change(&self.members, &members);
        self.members = members;
        let term = self.applied.map_or(0, |id| id.committed_leader_id().term);
        if std::mem::replace(&mut self.term, term) < term {
            self.executor.on_new_term(term);
            self.apply_ctx.new_term.notify_one();
        }
        let index = state.applied();
        self.apply_ctx.summary.update(&state);
        self.apply_ctx.levels.update(state.level())?;
        tracing::info!(index, "installed a snapshot");
        let old = self.state.write(|live| {
            self.apply_ctx.memos.replace(&state);
            std::mem::replace(live, state)
        });
        self.apply_ctx.dirty.clear();
        self.apply_ctx.memo_removals.notify_waiters();
        self.apply_ctx.history.reset();
        let drop_old = Box::new(move || drop(old));
        self.runner.run("dropping the replaced state", drop_old);
        self.apply_ctx.applied.send_replace(index);
        self.executor.on_reconfigured(None);
        self.dispatch_open_attempts();
        self.apply_ctx.may_need_recall.notify_one();
        self.apply_ctx.due.notify_one();
        self.apply_ctx.fetchable.notify_one();
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> io::Result<Option<SnapshotOf<Types, SnapshotData>>> {
        let image = self
            .state
            .read(|state| state.image())
            .map_err(io::Error::other)?;
        let Some((image, bytes, index)) = image else {
            return Ok(None);
        };
        let metadata = decode_metadata(&bytes)?;
        let meta = SnapshotMeta {
            last_log_id: metadata.applied(),
            last_membership: metadata.members(),
        };
        Ok(Some(Snapshot {
            meta,
            snapshot: SnapshotData::Local { image, index },
        }))
    }
}

/// Writes a checkpoint to the store while the state machine keeps applying entries.
pub(crate) struct CheckpointBuilder {
    checkpoint: Option<Checkpoint>,
    guard: Option<CheckpointGuard>,
    meta: Meta,
    state: SharedState,
    apply_ctx: Arc<ApplyContext>,
    runner: Arc<dyn BlockingRunner>,
}

impl RaftSnapshotBuilder<Types> for CheckpointBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, SnapshotData>> {
        let busy = || io::Error::other("a checkpoint is already in progress");
        let checkpoint = self.checkpoint.take().ok_or_else(busy)?;
        let guard = self.guard.take();
        let state = self.state.clone();
        let index = checkpoint.index();
        let started = Instant::now();
        let tasks = checkpoint.tasks();
        let feed = self.apply_ctx.feed.clone();
        let write = move || {
            // Fsync the change feed first: entries covered by the checkpoint are never replayed, so
            // their feed events could not be recreated.
            if let Some(feed) = feed {
                feed.sync();
            }
            checkpoint.write()?;
            let old = state.write(|state| state.end_checkpoint())?;
            // Freeing the checkpointed in-memory changes is slow, so do it outside the state lock.
            drop((old, checkpoint, guard));
            state.read(|state| state.image())
        };
        let image = blocking(&*self.runner, "writing a checkpoint", write)
            .await
            .map_err(io::Error::other)?
            .map_err(io::Error::other)?;
        let (image, ..) = image.ok_or_else(busy)?;
        let jobs = &self.apply_ctx.jobs;
        jobs.record(MaintenanceJob::Checkpoint, started, tasks as u64);
        let snapshot = SnapshotData::Local { image, index };
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot,
        })
    }
}
