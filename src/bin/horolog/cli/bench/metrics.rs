//! Extracts values from a node's Prometheus metrics page.

/// Returns the value of a gauge that has no labels.
pub fn gauge(page: &str, name: &str) -> Option<u64> {
    let value = |line: &str| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok();
    page.lines().find_map(value)
}

/// Returns the number of observations above `bound` in a histogram without labels. `bound` must
/// match a bucket's `le` label exactly.
pub fn count_above(page: &str, name: &str, bound: &str) -> Option<u64> {
    let up_to = |bound: &str| gauge(page, &format!("{name}_bucket{{le=\"{bound}\"}}"));
    up_to("+Inf")?.checked_sub(up_to(bound)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_observations_above_a_bucket_bound() {
        let page =
            "# TYPE a histogram\na_bucket{le=\"0.005\"} 7\na_bucket{le=\"+Inf\"} 9\nb 3\nbc 4\n";
        assert_eq!(count_above(page, "a", "0.005"), Some(2));
        assert_eq!(count_above(page, "a", "0.05"), None);
        assert_eq!((gauge(page, "b"), gauge(page, "c")), (Some(3), None));
    }
}
