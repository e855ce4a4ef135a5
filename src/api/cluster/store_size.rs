//! The current and the projected size of a node's store, as part of the cluster's status.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::model::NodeId;
use crate::raft::Cluster;

/// The size of the responding node's store. Every node stores the same tasks, but has its own disk.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[schema(as = StoreSize)]
pub struct StoreSizeDto {
    pub node: NodeId,
    /// The size on disk, including free pages.
    pub bytes: u64,
    /// The size at which the store levels off if the submit rate and the retention stay as they
    /// are. It equals `bytes` without sustained submits.
    pub projected_bytes: u64,
    /// The size to which the store can grow before the disk is so full that submits are rejected.
    pub capacity_bytes: u64,
    /// The sustained submit rate over up to five days, without one-off bursts. Null if finished
    /// tasks are retained for less than an hour.
    pub submits_per_second: Option<f64>,
    /// True from when `projected_bytes` exceeds `capacity_bytes` until it is a tenth below.
    pub outgrows_disk: bool,
}

impl StoreSizeDto {
    pub(super) fn of(cluster: &Cluster) -> StoreSizeDto {
        let size = cluster.store_size();
        StoreSizeDto {
            node: cluster.node(),
            bytes: size.bytes,
            projected_bytes: size.projected_bytes,
            capacity_bytes: size.capacity_bytes,
            submits_per_second: size.submits_per_second,
            outgrows_disk: size.outgrows_disk,
        }
    }

    /// Formats the three sizes for the command line and the console.
    pub fn summary(&self) -> String {
        let bytes = format_bytes(self.bytes);
        let projected = format_bytes(self.projected_bytes);
        let capacity = format_bytes(self.capacity_bytes);
        format!("{bytes}, projected {projected}, room for {capacity}")
    }
}

fn format_bytes(bytes: u64) -> String {
    let (unit, size) = match bytes {
        ..1_000_000_000 => ("MB", 1e6),
        1_000_000_000..1_000_000_000_000 => ("GB", 1e9),
        _ => ("TB", 1e12),
    };
    format!("{:.1} {unit}", bytes as f64 / size)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_sizes_in_decimal_units() {
        let sizes = [0, 1_260_000, 29_000_000_000, 1 << 41].map(format_bytes);
        assert_eq!(sizes, ["0.0 MB", "1.3 MB", "29.0 GB", "2.2 TB"]);
    }
}
