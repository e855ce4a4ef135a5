//! Deterministic hashing of schedule names, which chooses each schedule's jitter and the value of
//! cron fields written as `H`. Results must be the same on every node and in every release.

use xxhash_rust::xxh3::xxh3_64;

/// Returns a number in `0..bound` derived from `schedule_name` and `purpose`. A `bound` of 0 is
/// treated as 1.
///
/// Computes xxh3 of the name, a zero byte and the purpose. Names never contain a zero byte, so
/// different pairs always give different inputs.
pub(super) fn hash_below(schedule_name: &str, purpose: &str, bound: u64) -> u64 {
    let text = [schedule_name.as_bytes(), &[0], purpose.as_bytes()].concat();
    xxh3_64(&text) % bound.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes must never change: that would shift the fire times of every schedule that uses
    /// jitter or a hashed (`H`) cron field.
    #[test]
    fn hash_values_are_stable() {
        let values = ["minute", "hour", "second"].map(|field| hash_below("shop.report", field, 60));
        assert_eq!(values, [39, 26, 1]);
    }

    #[test]
    fn hash_spreads_names_evenly() {
        let mut hits = [0u32; 60];
        for n in 0..6_000 {
            hits[hash_below(&format!("group.name-{n}"), "minute", 60) as usize] += 1;
        }
        assert!(hits.iter().all(|hits| (60..150).contains(hits)), "{hits:?}");
    }
}
