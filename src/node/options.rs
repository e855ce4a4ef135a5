//! Startup options that [`Config`](super::Config) has no field for.

use std::collections::BTreeMap;

use crate::bridge::SourceOptions;
use crate::raft::TimingProfile;

/// Further options for [`Node::start_with`](super::Node::start_with).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// The `raft.timing` setting: the cluster's initial timing. If it is `None` and `Config::timing`
    /// is not `Fast`, a new cluster starts with `Balanced` and an upgraded one with `Steady`.
    pub timing: Option<TimingProfile>,
    /// Further settings of the sources in `Config::sources`, by name.
    pub sources: BTreeMap<String, SourceOptions>,
}
