//! Where a bridge begins to read, and under which consumer group.

use serde::{Deserialize, Serialize};

/// The initial position of a bridge that has no saved offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Begin {
    Oldest,
    #[default]
    Newest,
}

/// The default consumer group of a Kafka or Redis source.
pub(super) fn group() -> String {
    "horolog".to_owned()
}
