//! The data types of the state: task records, the core state, and the layers that buffer changes.

pub mod archive;
pub mod catalog_balance;
pub mod catalog_changes;
pub mod catalog_key;
mod completion_mark;
mod core_state;
pub mod delay_stats;
mod entry_context;
pub mod flow_descriptor;
pub mod flow_index;
pub mod flow_row;
pub mod flow_scope;
mod key_filter;
pub mod known_gaps;
pub mod label_index;
pub mod layer;
mod memo;
pub mod memo_table;
mod ownership;
pub mod progress;
pub mod purged_ids;
mod retention_class;
pub mod revoked_lease;
pub mod rule_table;
pub mod schedule_hash;
pub mod schedule_index;
pub mod schedule_stats;
pub mod state_hash;
pub mod task;
pub mod upsert;
pub mod work_item;

use crate::model::{Level, encode};
use state_hash::StateHash;

pub use completion_mark::CompletionMark;
pub(crate) use core_state::CoreState;
pub(crate) use entry_context::EntryContext;
pub use memo::Memo;
pub(crate) use memo::Memos;
pub use ownership::Ownership;
pub use retention_class::RetentionClass;

/// Combines the summed record hashes `rows` with the flows, core state and memos. The
/// applied index is included, so hashes can match only at the same log position.
pub(crate) fn full_state_hash(
    rows: StateHash,
    flows: StateHash,
    core: &CoreState,
    (memos, memos_hash): (&Memos, StateHash),
) -> StateHash {
    let mut sum = rows;
    sum.add(StateHash::of(&encode(core)));
    if core.level >= Level::FLOWS {
        sum.add(flows);
        sum.add(memos_hash);
    } else if !memos.is_empty() {
        // Without memos, the hash must equal that of versions that do not support them.
        sum.add(StateHash::of(&encode(memos)));
    }
    sum
}
