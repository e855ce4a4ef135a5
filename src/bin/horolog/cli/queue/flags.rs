//! The flags of `horolog queue update`, and how they change a queue's settings.

use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};

use crate::cli::flags::clear::Clearing::Remove;
use crate::cli::flags::clear::{CLEAR_HELP, Clearable, Cleared, clear_value};
use horolog::model::Span;

const CLEARABLE: Clearable = Clearable(&[
    ("concurrency", Remove(&["concurrency"])),
    ("rate", Remove(&["rate"])),
    ("waiting", Remove(&["waiting"])),
    ("key-concurrency", Remove(&["per_key.concurrency"])),
    ("key-rate", Remove(&["per_key.rate"])),
    ("key-waiting", Remove(&["per_key.waiting"])),
    (
        "key-ordered",
        Remove(&["per_key.ordered", "per_key.block_on_dead"]),
    ),
    ("key-block-on-dead", Remove(&["per_key.block_on_dead"])),
    ("lease", Remove(&["lease"])),
    ("weight", Remove(&["weight"])),
]);

#[derive(Debug, Args)]
pub struct QueueFlags {
    /// Maximum number of tasks leased to workers at the same time.
    #[arg(long, value_name = "N")]
    concurrency: Option<String>,
    /// Maximum rate at which tasks are leased to workers, such as 500/s, 30/m or 10/h.
    #[arg(long)]
    rate: Option<String>,
    /// Maximum number of due tasks waiting for a worker.
    #[arg(long, value_name = "N")]
    waiting: Option<String>,
    /// Maximum number of concurrent leases per fairness key (such as a tenant).
    #[arg(long, value_name = "N")]
    key_concurrency: Option<String>,
    /// Maximum rate at which tasks are leased to workers, per fairness key (such as a tenant).
    #[arg(long, value_name = "RATE")]
    key_rate: Option<String>,
    /// Maximum number of due tasks waiting per fairness key.
    #[arg(long, value_name = "N")]
    key_waiting: Option<String>,
    /// Whether the tasks of each fairness key run one at a time and in order, across retries.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    key_ordered: Option<bool>,
    /// Whether a task that dies blocks its ordered key until it is retried, replaced or purged.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    key_block_on_dead: Option<bool>,
    /// How long a worker may hold a task before its lease expires, unless the worker extends
    /// it.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    lease: Option<Span>,
    /// Relative weight: how often this queue is tried first when a worker polls several queues.
    #[arg(long, value_name = "N")]
    weight: Option<u32>,
    #[arg(long, value_name = "FLAG,…", value_delimiter = ',', value_parser = CLEARABLE, help = CLEAR_HELP)]
    clear: Vec<Cleared>,
}

impl QueueFlags {
    pub fn apply(&self, settings: &mut Value) -> Result<()> {
        clear_value(&self.clear, settings)?;
        for (name, value) in [
            ("concurrency", limit(&self.concurrency)),
            ("rate", limit(&self.rate)),
            ("waiting", limit(&self.waiting)),
            ("lease", self.lease.map(|lease| json!(lease))),
            ("weight", self.weight.map(Value::from)),
        ] {
            if let Some(value) = value {
                settings[name] = value;
            }
        }
        for (name, value) in [
            ("concurrency", limit(&self.key_concurrency)),
            ("rate", limit(&self.key_rate)),
            ("waiting", limit(&self.key_waiting)),
            ("ordered", self.key_ordered.map(Value::from)),
            ("block_on_dead", self.key_block_on_dead.map(Value::from)),
        ] {
            if let Some(value) = value {
                settings["per_key"][name] = value;
            }
        }
        Ok(())
    }
}

/// Converts a limit flag to JSON: a number, a rate, or null for `none`.
fn limit(flag: &Option<String>) -> Option<Value> {
    let text = flag.as_deref()?;
    Some(match (text, text.parse::<u64>()) {
        ("none", _) => Value::Null,
        (_, Ok(number)) => number.into(),
        (text, _) => text.into(),
    })
}
