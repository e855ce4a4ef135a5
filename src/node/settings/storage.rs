//! Settings for data on disk: log, store, retention, history, backups, change feed and free space.

use serde::{Deserialize, Serialize};

use super::error::InvalidSetting;
use crate::feed;
use crate::log::EngineKind;
use crate::model::Span;
use crate::node::backups::Backups;
use crate::raft::{Cadence, Watermark};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Log {
    pub engine: EngineKind,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Store {
    pub checkpoint_tasks: u64,
    pub checkpoint_bytes: u64,
    pub checkpoint_age: Span,
    pub window: Span,
    pub window_bytes: u64,
    pub load_period: Span,
}

impl Default for Store {
    fn default() -> Store {
        let cadence = Cadence::default();
        Store {
            checkpoint_tasks: cadence.tasks,
            checkpoint_bytes: cadence.bytes,
            checkpoint_age: cadence.age,
            window: cadence.window,
            window_bytes: cadence.window_bytes,
            load_period: cadence.load_period,
        }
    }
}

/// Free-space settings for the disk that holds the data directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Disk {
    pub refuse_below: String,
}

impl Disk {
    /// Returns the free space below which submits are rejected.
    ///
    /// # Errors
    /// The error describes the expected format.
    pub(in crate::node) fn watermark(&self) -> Result<Watermark, InvalidSetting> {
        Watermark::parse(&self.refuse_below).map_err(|reason| InvalidSetting::Watermark { reason })
    }
}

impl Default for Disk {
    fn default() -> Disk {
        Disk {
            refuse_below: "256MiB".into(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Retention {
    pub done: Span,
    pub dead: Span,
    pub keep: Keep,
    pub period: Span,
}

impl Default for Retention {
    fn default() -> Retention {
        Retention {
            done: Span::days(7),
            dead: Span::days(30),
            keep: Keep::default(),
            period: Span::seconds(5),
        }
    }
}

/// Which finished tasks the node retains: all of them, or only failures.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Keep {
    #[default]
    All,
    Failures,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct History {
    pub retention: Span,
    pub max_bytes: u64,
}

impl Default for History {
    fn default() -> History {
        History {
            retention: Span::days(7),
            max_bytes: 1 << 30,
        }
    }
}

/// Settings for scheduled backups.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Backup {
    /// A directory, or `s3://BUCKET/PREFIX`.
    pub dir: Option<String>,
    pub every: Span,
    pub keep: u32,
}

impl Backup {
    /// Returns the backup schedule, or `None` if this node makes no backups.
    ///
    /// # Errors
    /// Fails if `backup.dir` is not a valid location.
    pub(in crate::node) fn backups(&self) -> Result<Option<Backups>, InvalidSetting> {
        let new = |to| Backups::new(to, self.every, self.keep as usize);
        let to = self.dir.as_ref().map(|dir| dir.parse()).transpose();
        Ok(to
            .map_err(|reason| InvalidSetting::BackupLocation { reason })?
            .map(new))
    }
}

impl Default for Backup {
    fn default() -> Backup {
        Backup {
            dir: None,
            every: Span::days(1),
            keep: 7,
        }
    }
}

/// Retention settings of the change feed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Feed {
    pub keep: Span,
    pub max_bytes: u64,
}

impl Feed {
    /// Returns the feed's retention, or `None` if the feed is disabled.
    pub(in crate::node) fn keep(&self) -> Option<feed::Keep> {
        let age = self.keep;
        let bytes = self.max_bytes;
        (age != Span::ZERO).then_some(feed::Keep { age, bytes })
    }
}

impl Default for Feed {
    fn default() -> Feed {
        Feed {
            keep: Span::ZERO,
            max_bytes: 1 << 30,
        }
    }
}
