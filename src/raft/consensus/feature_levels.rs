//! A lock-free copy of the cluster's feature level, updated as entries are applied. The leader
//! raises the level.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};

use crate::model::Level;

/// The feature levels of this node and of the cluster.
pub(crate) struct FeatureLevels {
    /// The highest feature level that this node supports: that of its release, or a lower one if
    /// the configuration caps it.
    supported: Level,
    /// The cluster's feature level as of the last applied log entry; zero until the first leader
    /// sets it.
    current: AtomicU16,
    /// Set once every member signs the messages that it sends to peers. From then on, peers that do
    /// not sign are rejected.
    pub(crate) require_signing: Arc<AtomicBool>,
}

impl FeatureLevels {
    pub(crate) fn new(supported: Level) -> FeatureLevels {
        FeatureLevels {
            supported,
            current: AtomicU16::new(0),
            require_signing: Arc::default(),
        }
    }

    pub(crate) fn supported(&self) -> Level {
        self.supported
    }

    pub(crate) fn current(&self) -> Level {
        Level(self.current.load(Ordering::SeqCst))
    }

    /// Returns whether events that require the level `needs` may be written.
    pub(crate) fn allows(&self, needs: Level) -> bool {
        needs <= self.current().max(Level::TASKS)
    }

    /// Returns whether the cluster has no level yet, and would get at least `level` if this node
    /// became its first leader.
    pub(crate) fn will_start_at(&self, level: Level) -> bool {
        self.current() == Level::default() && self.supported >= level
    }

    /// Records the cluster's feature level after a log entry or a snapshot is applied.
    ///
    /// # Errors
    /// This node does not support the level and must stop.
    pub(crate) fn update(&self, current: Level) -> io::Result<()> {
        self.current.store(current.0, Ordering::SeqCst);
        let require_signing = current >= Level::GUARDED;
        self.require_signing
            .store(require_signing, Ordering::SeqCst);
        if current <= self.supported {
            return Ok(());
        }
        let remedy = if current <= Level::NEWEST {
            "remove `cluster.feature_level` from its settings"
        } else {
            "upgrade this node"
        };
        Err(io::Error::other(format!(
            "its cluster is at feature level {current}, but this node supports only level {}: \
             {remedy}; its data is unchanged",
            self.supported
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn features_are_gated_by_cluster_level() {
        let levels = FeatureLevels::new(Level(2));
        assert!(levels.allows(Level::TASKS) && !levels.allows(Level(2)));
        levels.update(Level(2)).unwrap();
        assert!(levels.allows(Level(2)) && !levels.allows(Level(3)));
        assert!(!levels.require_signing.load(Ordering::SeqCst));
        let message = levels.update(Level(3)).unwrap_err().to_string();
        assert!(
            message.contains("feature level 3") && message.contains("supports only level 2"),
            "{message}"
        );
        assert!(levels.require_signing.load(Ordering::SeqCst));
    }

    #[test]
    fn unsupported_level_names_the_remedy() {
        let message = |level| {
            let error = FeatureLevels::new(Level(2)).update(level).unwrap_err();
            error.to_string()
        };
        let pinned = message(Level::NEWEST);
        assert!(pinned.contains("`cluster.feature_level`") && !pinned.contains("upgrade"));
        assert!(message(Level(Level::NEWEST.0 + 1)).contains("upgrade this node"));
    }
}
