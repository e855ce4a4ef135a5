//! A regular duty, run by hand: here, or on the leader when it is the leader's.

use bincode::{Decode, Encode};
use openraft::async_runtime::WatchReceiver;
use std::time::Duration;
use tokio::time::Instant;

use super::base::patience::{LEADER_WITHIN, Patience};
use super::base::tallies::{Duty, Handled};
use super::cluster::{Cluster, Rooms};
use super::entry::result::{Busy, heard};
use super::peer::kinds;
use crate::bugs::{self, Bug};
use crate::model::NodeId;
use crate::state::Backup;

/// A run by hand is awaited so long; it goes on when nobody waits any more.
const RUN_WITHIN: Duration = Duration::from_secs(120);

/// What a run by hand did, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Ran {
    /// The node that did it.
    pub node: NodeId,
    /// The log index it had folded, or, for a checkpoint, up to which the store holds everything.
    pub index: u64,
    /// Tasks that were looked at.
    pub examined: u64,
    /// Tasks that were moved into the wheel, handed out again, dropped, or written to the store.
    pub handled: u64,
    pub took_us: u64,
}

impl Cluster {
    /// Does a duty at once: here, or on the leader when it is the leader's.
    ///
    /// # Errors
    /// [`Busy::NoLeader`] when there is none; [`Busy::Unknown`] when it did not end in time.
    pub async fn run_duty(&self, duty: Duty) -> Result<Ran, Busy> {
        let patience = Patience::begin();
        loop {
            let ran = self.run_once(duty).await;
            let again = matches!(ran, Err(Busy::NoLeader));
            if !again || !patience.again(LEADER_WITHIN).await {
                return ran;
            }
        }
    }

    /// Everything that was acknowledged by now, as a backup. It is read from this node's disk, on a thread
    /// that may wait for it.
    ///
    /// # Errors
    /// [`Busy::NoLeader`] when nobody can say what was acknowledged; [`Busy::Unknown`] when it takes too
    /// long to write it to the store.
    pub async fn backup(&self, version: &str) -> Result<Backup, Busy> {
        self.barrier().await?;
        if !(bugs::on(Bug::BackupStale) && self.read(|state| state.image())?.is_some()) {
            self.run_duty(Duty::Checkpoint).await?;
        }
        let cluster = format!("{:032x}", self.id());
        let backup = self.read(|state| match state.image()? {
            Some((image, ..)) => Backup::new(image, version, cluster),
            None => Ok(None),
        })?;
        backup.ok_or(Busy::Unknown)
    }

    async fn run_once(&self, duty: Duty) -> Result<Ran, Busy> {
        let replica = &self.0.replica;
        let leader = replica.leader();
        if !duty.is_the_leaders() || leader == Some(self.node()) {
            return self.run_to_its_end(duty).await;
        }
        let leader = leader.ok_or(Busy::NoLeader)?;
        let asked = replica.ask(leader, kinds::DUTY, &duty, RUN_WITHIN);
        heard(asked.await)
    }

    /// Also when the one who asked has gone.
    pub(super) async fn run_to_its_end(&self, duty: Duty) -> Result<Ran, Busy> {
        let cluster = self.clone();
        let ran = tokio::spawn(async move {
            tokio::select! {
                () = cluster.0.replica.here.stop.cancelled() => Err(Busy::Unknown),
                ran = cluster.run_here(duty) => ran,
            }
        });
        ran.await.unwrap_or(Err(Busy::Unknown))
    }

    async fn run_here(&self, duty: Duty) -> Result<Ran, Busy> {
        let Rooms {
            replica,
            proposer,
            disk,
            leader,
            ..
        } = &*self.0;
        if duty.is_the_leaders() && !proposer.is_open() {
            return Err(Busy::NoLeader);
        }
        let began = Instant::now();
        let Handled { examined, handled } = match duty {
            Duty::Load => disk.load().await?,
            Duty::Watchdog => leader.watchdog.look().await?,
            Duty::Retire => leader.retiring.retire().await?,
            Duty::Checkpoint => disk.checkpoint().await?,
        };
        let index = match duty {
            Duty::Checkpoint => replica.raft().and_then(|raft| {
                let snapshot = raft.metrics().borrow_watched().snapshot;
                snapshot.map(|id| id.index())
            }),
            _ => Some(replica.applied()),
        };
        Ok(Ran {
            node: self.node(),
            index: index.unwrap_or_default(),
            examined,
            handled,
            took_us: began.elapsed().as_micros() as u64,
        })
    }
}
