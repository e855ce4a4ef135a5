//! Helper for merging batches read from several sorted sources.

/// Returns the last item up to which a merge of `sources` is complete, given that up to
/// `batch_size` items were read from each. A full batch may have been cut short, so nothing after
/// its last item is reliable. Returns `None` if no batch is full.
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
