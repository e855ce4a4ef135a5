//! Reference implementation of a task's retry policy, with the documented defaults: attempts,
//! back-off, jitter and timeouts.

use serde_json::Value;

use super::json_helpers::{duration_ms, timestamp_ms};

/// Upper bound of a back-off delay: 100 years.
const DELAY_MAX_MS: u64 = 36_525 * 86_400_000;

/// The fields of a task's spec that determine its state transitions. Times are in milliseconds.
#[derive(Clone, Debug)]
pub struct TaskPolicy {
    pub attempts: u64,
    backoff: Value,
    /// Jitter multiplies a delay by a factor between 1 and `1 + jitter_milli / 1000`.
    jitter_milli: u64,
    pub max_age: Option<u64>,
    pub timeout: u64,
    pub accept_timeout: u64,
    pub expires_at: Option<u64>,
    /// The task's queue, if workers lease it.
    pub queue: Option<String>,
    /// The task's fairness key within its queue.
    pub queue_key: Option<String>,
    /// Empty for a queue task.
    pub url: String,
    pub labels: Value,
    /// For a notification, its rule and version.
    pub notification: Option<String>,
    /// What the receiver gets: the target without its timeout and priority.
    pub content: Value,
    pub on_success: Value,
    pub part_of: Option<String>,
}

impl TaskPolicy {
    /// Parses the `spec` of an exported event, using the documented default for each absent field.
    pub fn from_spec(spec: &Value) -> TaskPolicy {
        let retry = &spec["retry"];
        let queue_target = &spec["target"]["queue"];
        let mut content = spec["target"].clone();
        for target in content
            .as_object_mut()
            .into_iter()
            .flat_map(|kinds| kinds.values_mut())
        {
            (target["timeout"], target["priority"]) = (Value::Null, Value::Null);
        }
        TaskPolicy {
            content,
            part_of: spec["next"]["part_of"].as_str().map(str::to_owned),
            on_success: spec["next"]["on_success"].clone(),
            queue: queue_target["queue"].as_str().map(str::to_owned),
            queue_key: queue_target["key"].as_str().map(str::to_owned),
            url: spec["target"]["http"]["url"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            labels: spec["labels"].clone(),
            notification: spec["target"]["http"]["headers"]["horolog-notification"]
                .as_str()
                .map(str::to_owned),
            attempts: retry["attempts"].as_u64().unwrap_or(3),
            backoff: retry["backoff"].clone(),
            jitter_milli: retry["jitter_milli"].as_u64().unwrap_or(100),
            max_age: duration_ms(&retry["max_age"]),
            timeout: if queue_target.is_object() {
                duration_ms(&queue_target["timeout"]).unwrap_or(3_600_000)
            } else {
                duration_ms(&spec["target"]["http"]["timeout"]).unwrap_or(10_000)
            },
            accept_timeout: duration_ms(&spec["accept_timeout"]).unwrap_or(3_600_000),
            expires_at: timestamp_ms(&spec["expires_at"]),
        }
    }

    /// Returns the delay before jitter, after `failed` failed attempts (at least 1).
    pub fn base_delay(&self, failed: u64) -> u64 {
        let field = |kind: &str, name: &str| duration_ms(&self.backoff[kind][name]).unwrap_or(0);
        let steps = failed.saturating_sub(1);
        if let Some(fixed) = duration_ms(&self.backoff["fixed"]) {
            return fixed;
        }
        if let Some(list) = self.backoff["list"].as_array() {
            let nth = list.get(steps as usize).or(list.last());
            return nth.and_then(duration_ms).unwrap_or(0);
        }
        if self.backoff["linear"].is_object() {
            let step = field("linear", "step").saturating_mul(steps);
            let sum = field("linear", "first").saturating_add(step);
            return sum.min(field("linear", "max"));
        }
        let (first, factor_milli, max) = if self.backoff["exponential"].is_object() {
            (
                field("exponential", "first"),
                self.backoff["exponential"]["factor_milli"]
                    .as_u64()
                    .unwrap_or(2_000),
                field("exponential", "max"),
            )
        } else {
            (1_000, 2_000, 600_000)
        };
        let mut delay = first;
        // The loop ends as soon as the delay has reached its maximum or stopped growing.
        for _ in 0..steps.min(10_000) {
            let next = u128::from(delay) * u128::from(factor_milli) / 1_000;
            let next = next.min(u128::from(max)) as u64;
            if next == delay {
                break;
            }
            delay = next;
        }
        delay.min(max)
    }

    /// Returns the delay with jitter. The API only bounds the jitter; its exact value is, as in the
    /// product, a hash of the task's sequence number and the number of failed attempts.
    pub fn delay(&self, failed: u64, seq: u64) -> u64 {
        let base = u128::from(self.base_delay(failed));
        let draw = xxhash_rust::xxh3::xxh3_64_with_seed(&seq.to_le_bytes(), failed) % 1_001;
        let extra = base * u128::from(self.jitter_milli) * u128::from(draw) / 1_000_000;
        (base + extra).min(u128::from(DELAY_MAX_MS)) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn base_delays(retry: Value) -> Vec<u64> {
        let policy = TaskPolicy::from_spec(&json!({ "retry": retry }));
        (1..=5).map(|n| policy.base_delay(n)).collect()
    }

    #[test]
    fn backoff_matches_documented_delays() {
        assert_eq!(
            base_delays(json!(null)),
            [1_000, 2_000, 4_000, 8_000, 16_000]
        );
        assert_eq!(
            base_delays(json!({ "backoff": { "fixed": "5s" } })),
            [5_000; 5]
        );
        let listed = json!({ "backoff": { "list": ["1s", "1m", "1h"] } });
        assert_eq!(
            base_delays(listed),
            [1_000, 60_000, 3_600_000, 3_600_000, 3_600_000]
        );
        let linear = json!({ "first": "1s", "step": "2s", "max": "4s" });
        assert_eq!(
            base_delays(json!({ "backoff": { "linear": linear } })),
            [1_000, 3_000, 4_000, 4_000, 4_000]
        );
        let threefold = json!({ "first": "1s", "factor_milli": 3_000, "max": "10s" });
        assert_eq!(
            base_delays(json!({ "backoff": { "exponential": threefold } })),
            [1_000, 3_000, 9_000, 10_000, 10_000]
        );
    }

    #[test]
    fn jitter_stays_within_its_bounds() {
        let policy = TaskPolicy::from_spec(&json!({ "retry": { "backoff": { "fixed": "1s" } } }));
        assert!((0..200).all(|seq| (1_000..=1_100).contains(&policy.delay(1, seq))));
        let none = json!({ "retry": { "backoff": { "fixed": "1s" }, "jitter_milli": 0 } });
        assert!((0..200).all(|seq| TaskPolicy::from_spec(&none).delay(1, seq) == 1_000));
    }
}
