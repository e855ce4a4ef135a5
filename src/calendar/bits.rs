//! Iterates over a bit set.

/// Iterates over the positions of the set bits, lowest first.
pub(crate) fn set_bits(mut set: u32) -> impl Iterator<Item = u32> {
    std::iter::from_fn(move || {
        let lowest = (set != 0).then(|| set.trailing_zeros());
        set &= set.wrapping_sub(1);
        lowest
    })
}
