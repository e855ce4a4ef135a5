//! What the `keys` benchmark creates very many of.

use clap::ValueEnum;

/// How the tasks are spread over keys, queues and applications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum KeyShape {
    /// Keys of one ordered queue, with a task each.
    Ordered,
    /// Queues, with a task each.
    Queues,
    /// Applications, with a webhook each, all due at once. They submit as the operator.
    Apps,
    /// Keys of one ordered queue that wait for a retry, beside a healthy key.
    Blocked,
}

impl KeyShape {
    pub const fn name(self) -> &'static str {
        match self {
            KeyShape::Ordered => "ordered",
            KeyShape::Queues => "queues",
            KeyShape::Apps => "apps",
            KeyShape::Blocked => "blocked",
        }
    }

    /// Returns the plural noun for what is counted.
    pub const fn description(self) -> &'static str {
        match self {
            KeyShape::Ordered => "ordered keys",
            KeyShape::Queues => "queues",
            KeyShape::Apps => "applications",
            KeyShape::Blocked => "blocked keys",
        }
    }

    pub const fn default_count(self) -> u64 {
        match self {
            KeyShape::Ordered => 5_000_000,
            KeyShape::Queues | KeyShape::Apps | KeyShape::Blocked => 1_000_000,
        }
    }
}
