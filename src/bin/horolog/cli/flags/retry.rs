//! The flags that describe the retry policy of a task or a schedule.

use clap::Args;
use serde_json::{Map, Value, json};

use horolog::model::Span;

#[derive(Debug, Args)]
pub struct RetryFlags {
    /// Maximum number of attempts, including the first.
    #[arg(long, value_name = "N")]
    attempts: Option<u32>,
    /// Delays between attempts, such as 10s,1m,5m; the last one repeats. Default: 1s, doubling up
    /// to 10m.
    #[arg(long, value_name = "DURATION,…", value_delimiter = ',', value_parser = Span::parse)]
    backoff: Vec<Span>,
    /// Start no attempt later than this after the due time.
    #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
    max_age: Option<Span>,
}

impl RetryFlags {
    /// Returns the fields of `retry` that the flags set.
    pub fn fields(&self) -> Map<String, Value> {
        let backoff = match self.backoff.as_slice() {
            [] => Value::Null,
            [delay] => json!({ "fixed": delay }),
            delays => json!({ "list": delays }),
        };
        let fields = [
            ("attempts", json!(self.attempts)),
            ("backoff", backoff),
            ("max_age", json!(self.max_age)),
        ];
        let given = fields.into_iter().filter(|(_, value)| !value.is_null());
        given
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }
}
