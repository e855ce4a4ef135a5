//! Logs one line when a member stops responding to heartbeats, and one when it recovers.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Peers;
use crate::model::NodeId;

/// Remembers whether each member was last logged as up or down, so that only changes are logged.
#[derive(Default)]
pub(crate) struct LivenessLog(BTreeMap<NodeId, Liveness>);

struct Liveness {
    /// For a member that has never responded, silence is counted from this time.
    known_since: Duration,
    is_down: bool,
}

impl LivenessLog {
    /// Logs each member whose liveness has changed.
    pub(crate) fn update(&mut self, peers: &Peers) {
        let now = peers.ctx.now();
        let members = peers.replica.members();
        self.0.retain(|id, _| members.contains_key(id));
        for (id, member) in members.iter().filter(|(id, _)| **id != peers.ctx.node) {
            let silent = peers.registry.time_since_report(*id, now);
            match self.changed(*id, silent, now, peers.ctx.timing.waits().owner_timeout()) {
                Some(true) => tracing::warn!("node {id} at {} is not responding", member.peer),
                Some(false) => tracing::info!("node {id} at {} is responding again", member.peer),
                None => {}
            }
        }
    }

    /// Returns whether the member is down, but only if that has changed since the last call.
    fn changed(
        &mut self,
        id: NodeId,
        silent: Option<Duration>,
        now: Duration,
        timeout: Duration,
    ) -> Option<bool> {
        let new = || Liveness {
            known_since: now,
            is_down: false,
        };
        let liveness = self.0.entry(id).or_insert_with(new);
        let silent = silent.unwrap_or(now.saturating_sub(liveness.known_since));
        let is_down = silent >= timeout;
        (std::mem::replace(&mut liveness.is_down, is_down) != is_down).then_some(is_down)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_each_change_once_after_grace_period() {
        const S: Duration = Duration::from_secs(1);
        let mut log = LivenessLog::default();
        let mut update =
            |silent: Option<u32>, now: u32| log.changed(2, silent.map(|s| S * s), S * now, S * 3);
        assert_eq!(update(None, 100), None, "a new member gets a grace period");
        assert_eq!(update(None, 102), None);
        assert_eq!(update(None, 103), Some(true));
        assert_eq!(update(None, 104), None);
        assert_eq!(update(Some(0), 105), Some(false));
        assert_eq!(update(Some(1), 106), None);
        assert_eq!(update(Some(3), 108), Some(true));
    }
}
