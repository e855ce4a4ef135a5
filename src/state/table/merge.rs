//! Finds how far a merge of size-limited batches from several sorted sources is complete.

/// Returns the item up to which the merged `sources` are known to have no gaps.
///
/// Each source is a sorted batch of at most `batch_size` items. A full batch may be followed by
/// unread items, so the merge is complete only up to the smallest last item of a full batch.
/// Returns `None` if no batch is full.
pub(crate) fn complete_until<T: Ord>(sources: &[Vec<T>], batch_size: usize) -> Option<&T> {
    let full = sources.iter().filter(|source| source.len() == batch_size);
    full.filter_map(|source| source.last()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_ends_at_lowest_truncated_source() {
        let sources = [vec![1, 5, 9], vec![2, 3, 4], vec![0, 1]];
        assert_eq!(complete_until(&sources, 3), Some(&4));
        assert_eq!(complete_until(&sources, 4), None);
        assert_eq!(complete_until::<u8>(&[], 1), None);
    }
}
