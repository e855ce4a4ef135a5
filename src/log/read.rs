//! Reads log entries, and validates the log at startup. Recent entries come from an in-memory
//! cache, and older ones from disk with checksum verification.

use std::ops::Range;
use std::sync::Arc;

use super::engine::Engine;
use super::error::LogFault;
use super::format::{Entry, LogHead, LogPosition};
use super::shared_state::SharedLogState;
use super::state::LogState;
use super::tail_cache::ReadBudget;

/// Reads and validates the log's metadata when the log is opened. Returns it with the index of the
/// first live entry.
///
/// # Errors
/// The metadata and the stored entries are inconsistent.
pub(crate) fn recover(engine: &dyn Engine) -> Result<(LogHead, u64), LogFault> {
    let ends = engine.index_range()?;
    let head = match engine.head()? {
        Some(head) => LogHead::decode(&head)?,
        None if ends.is_none() => LogHead::default(),
        None => {
            return Err(LogFault::corrupt(
                "the log's head",
                "there are entries but no head",
            ));
        }
    };
    let first = match head.bounds.purged {
        Some(purged) => purged.index + 1,
        None => head.swept,
    };
    let end = head.bounds.next_index().unwrap_or(0);
    if let Some((lowest, highest)) = ends
        && (lowest < head.swept || highest >= end)
    {
        let reason =
            format!("it contains entries {lowest} to {highest}, which contradicts its head");
        return Err(LogFault::corrupt("the log", reason));
    }
    if !head.bounds.is_empty() {
        read_entry(engine, first)?;
        read_entry(engine, end - 1)?;
    }
    Ok((head, first))
}

/// Reads and verifies one entry from disk.
pub(super) fn read_entry(engine: &dyn Engine, index: u64) -> Result<Entry, LogFault> {
    let mut rows = engine.read(index..index + 1, 0)?.into_iter();
    let (_, bytes) = rows.next().ok_or(LogFault::Missing { index })?;
    decode_row(index, &bytes)
}

/// Decodes a stored entry, and verifies its checksum and that its index is `index`.
pub(crate) fn decode_row(index: u64, bytes: &bytes::Bytes) -> Result<Entry, LogFault> {
    let relabel = |fault| match fault {
        LogFault::Corrupt { reason, .. } => LogFault::corrupt(format!("entry {index}"), reason),
        other => other,
    };
    let entry = Entry::decode(bytes).map_err(relabel)?;
    if entry.at.index != index {
        let reason = format!("its row contains entry {}", entry.at.index);
        return Err(LogFault::corrupt(format!("entry {index}"), reason));
    }
    Ok(entry)
}

/// Returns the log's last position after a truncation that keeps entries up to `last_kept`.
pub(crate) fn last_position_after_truncation(
    state: &LogState,
    last_kept: Option<u64>,
) -> Result<Option<LogPosition>, LogFault> {
    let Some(index) = last_kept else {
        return Ok(None);
    };
    if state.bounds.last.is_none_or(|last| last.index <= index) {
        return Ok(state.bounds.last);
    }
    if state.bounds.is_empty() || index < state.first {
        return Ok(state.bounds.purged);
    }
    match state.tail.get(index) {
        Some(entry) => Ok(Some(entry.at)),
        None => Ok(Some(read_entry(&**state.active_engine()?, index)?.at)),
    }
}

/// Reads the entries of `range` from the tail cache or from disk. See
/// [`LogStore::read`](super::LogStore::read).
pub(crate) fn read(
    shared: &SharedLogState,
    range: Range<u64>,
    max_bytes: usize,
) -> Result<Vec<Entry>, LogFault> {
    loop {
        let mut out = Vec::new();
        let mut budget = ReadBudget::new(max_bytes);
        let (engine, disk_range, removal_count) = {
            let state = shared.lock();
            let engine = state.active_engine()?;
            let range = clamp_to_live(&state, &range);
            let disk_range = range.start..state.tail.start().unwrap_or(u64::MAX).min(range.end);
            if disk_range.is_empty() {
                state.tail.read_into(range, &mut budget, &mut out);
                return Ok(out);
            }
            (Arc::clone(engine), disk_range, state.removal_count)
        };
        read_disk(&*engine, disk_range.clone(), &mut budget, &mut out).or_else(|fault| {
            if shared.lock().removal_count == removal_count {
                Err(fault)
            } else {
                Ok(())
            }
        })?;
        let state = shared.lock();
        if state.removal_count != removal_count {
            // A concurrent truncation or purge may have made the result inconsistent, so read
            // again.
            continue;
        }
        let next = disk_range.start + out.len() as u64;
        if next == disk_range.end {
            let rest = next..clamp_to_live(&state, &range).end;
            state.tail.read_into(rest, &mut budget, &mut out);
        }
        return Ok(out);
    }
}

/// Narrows `range` to the indexes that are currently in the log.
fn clamp_to_live(state: &LogState, range: &Range<u64>) -> Range<u64> {
    let end = match state.bounds.next_index() {
        Some(next) if !state.bounds.is_empty() => next.min(range.end),
        _ => range.start,
    };
    range.start.max(state.first)..end
}

/// Reads entries of `range` from disk until the byte budget is used up. A gap is an error.
fn read_disk(
    engine: &dyn Engine,
    range: Range<u64>,
    budget: &mut ReadBudget,
    out: &mut Vec<Entry>,
) -> Result<(), LogFault> {
    let is_unlimited = budget.remaining == usize::MAX;
    let mut index = range.start;
    for (key, bytes) in engine.read(range.clone(), budget.remaining)? {
        if key != index {
            return Err(LogFault::Missing { index });
        }
        if !budget.try_consume(bytes.len()) {
            return Ok(());
        }
        out.push(decode_row(index, &bytes)?);
        index += 1;
    }
    // The engine returned fewer entries than requested. That proves an entry is missing only if the
    // read had no size limit or returned nothing. Otherwise the limit may be the cause, and the
    // next read will start at any gap and report it.
    if index < range.end && (is_unlimited || index == range.start) {
        return Err(LogFault::Missing { index });
    }
    Ok(())
}
