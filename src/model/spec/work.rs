//! Queue targets: tasks that workers fetch, instead of being delivered by the scheduler.

use bincode::{Decode, Encode};
use serde::Serialize;

use super::SpecError;
use super::invoke::Invoke;
use super::run_of::RunOf;
use crate::model::primitives::codec;
use crate::model::primitives::limits::{
    LABEL_BYTES_MAX, PRIORITY_DEFAULT, PRIORITY_MAX, WORK_TIMEOUT_DEFAULT, WORK_TIMEOUT_MAX,
};
use crate::model::primitives::name_kind::NameKind;
use crate::model::primitives::span::Span;

/// Flag in the last byte of an encoded spec: the target is a queue.
pub(super) const FLAG_QUEUE_TARGET: u8 = 4;

/// A queue target: the work item that a worker fetches.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Work {
    // `queue`, `key` and `priority` must be the first fields, so that [`Ticket`] can decode them
    // without decoding the rest.
    pub queue: String,
    /// The fairness key, such as a tenant. Keys are served round-robin and can have their own
    /// limits.
    pub key: Option<String>,
    /// From 0 to [`PRIORITY_MAX`]. Higher priorities are served first.
    pub priority: u8,
    /// Arbitrary JSON, stored verbatim.
    pub payload: Option<String>,
    /// A handler call such as `bean.method("a", 2L)`. If set, `payload` holds its parameter object.
    pub invoke: Option<String>,
    pub timeout: Option<Span>,
    /// The schedule occurrence that created this task, if any.
    pub run_of: Option<RunOf>,
    /// The `traceparent` header of the submit request.
    pub trace: Option<String>,
}

impl Default for Work {
    fn default() -> Work {
        Work {
            queue: String::new(),
            key: None,
            priority: PRIORITY_DEFAULT,
            payload: None,
            invoke: None,
            timeout: None,
            run_of: None,
            trace: None,
        }
    }
}

impl Work {
    /// Returns the timeout of one attempt.
    pub fn timeout(&self) -> Span {
        self.timeout.unwrap_or(WORK_TIMEOUT_DEFAULT)
    }

    pub(super) fn check(&self) -> Result<(), SpecError> {
        let invalid = |field: &str, reason: String| SpecError::new(field, reason);
        check_queue(&self.queue).map_err(|reason| invalid("target.queue", reason))?;
        if let Some(key) = &self.key {
            check_lane(key).map_err(|reason| invalid("target.key", reason))?;
        }
        if self.priority > PRIORITY_MAX {
            let reason = format!("{} is not between 0 and {PRIORITY_MAX}", self.priority);
            return Err(invalid("target.priority", reason));
        }
        if let Some(invoke) = &self.invoke {
            let parsed = invoke.parse::<Invoke>();
            parsed.map_err(|e| invalid("target.invoke", e.to_string()))?;
        }
        let in_range = |timeout: &Span| (Span(1)..=WORK_TIMEOUT_MAX).contains(timeout);
        match self.timeout.filter(|timeout| !in_range(timeout)) {
            Some(timeout) => {
                let reason = format!("{timeout} is not between 1ms and {WORK_TIMEOUT_MAX}");
                Err(invalid("target.timeout", reason))
            }
            None => Ok(()),
        }
    }
}

/// Validates a queue name. The rules for application names apply, because queue names also appear
/// in URL paths and metric labels.
pub fn check_queue(name: &str) -> Result<(), String> {
    NameKind::Queue
        .check(name)
        .map_err(|error| error.to_string())
}

/// Validates the fairness key of a queue task.
pub fn check_lane(key: &str) -> Result<(), String> {
    match key.len() {
        0 => Err("is empty; omit it instead".into()),
        n if n > LABEL_BYTES_MAX => Err(format!(
            "has {n} bytes, at most {LABEL_BYTES_MAX} are allowed"
        )),
        _ => Ok(()),
    }
}

/// A queued task's queue name, fairness key and priority, which determine when a worker gets it.
/// Borrowed from the encoded spec, to avoid decoding all of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket<'a> {
    pub queue: &'a str,
    pub key: Option<&'a str>,
    pub priority: u8,
}

impl<'a> Ticket<'a> {
    /// Decodes the queue name, fairness key and priority from an encoded spec. Returns `None` if
    /// the target is not a queue.
    pub fn of(encoded: &'a [u8]) -> Option<Ticket<'a>> {
        if !is_fetched(encoded) {
            return None;
        }
        // Mirrors the start of an encoded spec: labels, the target's variant tag, queue name,
        // fairness key and priority.
        type SpecPrefix<'a> = (Vec<(&'a str, &'a str)>, u32, &'a str, Option<&'a str>, u8);
        let (_, _, queue, key, priority) =
            codec::decode_prefix_borrowed::<SpecPrefix<'a>>(encoded)?;
        Some(Ticket {
            queue,
            key,
            priority,
        })
    }

    /// Returns the hash of the queue's name. It maps the queue to a shard, and the node that owns
    /// this shard leases the queue's tasks to workers.
    pub fn hash(&self) -> u64 {
        queue_hash(self.queue)
    }
}

/// Returns whether an encoded spec has a queue target. Reads only the last byte.
pub fn is_fetched(encoded: &[u8]) -> bool {
    encoded
        .last()
        .is_some_and(|bits| bits & FLAG_QUEUE_TARGET != 0)
}

/// Returns a hash of a queue name that is stable across nodes and releases.
pub fn queue_hash(queue: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(queue.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Http, Next, Spec, Target};

    fn spec(target: Target) -> Spec {
        Spec {
            labels: [("order".to_owned(), "17".to_owned())].into(),
            target,
            retry: None,
            accept_timeout: None,
            expires_at: None,
            placement: None,
            next: Next::new(None, None).grouped(Some("g".into()), Some(2)),
        }
    }

    #[test]
    fn reads_ticket_without_decoding_spec() {
        let work = Work {
            queue: "mail".into(),
            key: Some("ä".into()),
            priority: 7,
            payload: Some("{}".into()),
            ..Work::default()
        };
        let queue_spec = spec(Target::Queue(work));
        let encoded = queue_spec.encode();
        let ticket = Ticket::of(&encoded).unwrap();
        assert_eq!(
            (ticket.queue, ticket.key, ticket.priority),
            ("mail", Some("ä"), 7)
        );
        assert!(Spec::concerns_others(&encoded) && Spec::waits(&encoded));
        assert_eq!(Spec::decode(&encoded), Ok(queue_spec));
        let http_spec = spec(Target::Http(Http::default()));
        assert_eq!(Ticket::of(&http_spec.encode()), None);
        assert_eq!(Ticket::of(&[]), None);
        assert_eq!(Ticket::of(&[255; 40]), None);
    }

    #[test]
    fn validation_errors_name_the_field() {
        let error_after = |change: fn(&mut Work)| {
            let mut work = Work {
                queue: "mail".into(),
                ..Work::default()
            };
            assert_eq!(work.check(), Ok(()));
            change(&mut work);
            work.check().unwrap_err().to_string()
        };
        for (change, prefix) in [
            (
                (|w| w.queue = "a b".into()) as fn(&mut Work),
                "`target.queue`: ",
            ),
            (|w| w.key = Some(String::new()), "`target.key`: is empty"),
            (|w| w.priority = 10, "`target.priority`: 10"),
            (|w| w.invoke = Some("run".into()), "`target.invoke`: "),
            (|w| w.timeout = Some(Span::days(8)), "`target.timeout`: 8d"),
        ] {
            let text = error_after(change);
            assert!(text.starts_with(prefix), "{text}");
        }
    }
}
