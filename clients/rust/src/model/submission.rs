//! What a task is submitted with.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};

use super::{Json, Secret, wire};

type FollowUp = Box<Submission>;

settings! {
    /// A task to run at `due_at`, after `delay`, or at once.
    pub struct Submission {
        required {
            /// The application. If it is empty in a follow-up task, it is that of the task before.
            #[serde(default, skip_serializing_if = "String::is_empty")]
            app: String,
            /// Where the task runs.
            target: Target,
        }
        optional {
            /// Makes a repeated submit idempotent. The default is a new UUID.
            id: Option<String>,
            /// When the task is due.
            due_at: Option<SystemTime> as "wire",
            /// How long after the submit the task is due.
            delay: Option<Duration> as "wire",
            /// The retry policy.
            retry: Option<Retry>,
            /// Labels by which to find the task.
            labels: BTreeMap<String, String>,
            /// Makes the task dead if no attempt has started by then.
            expires_at: Option<SystemTime> as "wire",
            /// How long the server waits for [`done`](crate::Client::done) after a 202 response.
            accept_timeout: Option<Duration> as "wire",
            /// Which node delivers the task.
            placement: Option<Placement>,
            /// The task that starts when this one is done.
            on_success: Option<FollowUp>,
            /// The task that starts when this one is dead.
            on_failure: Option<FollowUp>,
            /// Makes the task a group, which is due once this many members have finished.
            waits_for: Option<u32>,
            /// The id of the group that the task is a member of.
            part_of: Option<String>,
            /// Whether the task replaces one with the same id.
            replace: Option<Replace>,
            /// With [`Replace::Always`], how long repeated submits may postpone the task.
            max_delay: Option<Duration> as "wire",
        }
    }
}

/// When a submit replaces the task that has its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Replace {
    /// Only if that has finished.
    Final,
    /// In any stage. A running attempt finishes first.
    Always,
}

settings! {
    /// Where a task runs: in a worker, as a webhook, or in a program that embeds a node.
    #[derive(Default)]
    pub struct Target {
        optional {
            /// The webhook request.
            http: Option<Http>,
            /// The queue from which a worker leases the task.
            queue: Option<String>,
            /// What the worker's handler gets.
            payload: Option<Json>,
            /// The fairness key, such as a tenant.
            key: Option<String>,
            /// From 0 to 9, and 5 by default. Higher priorities are leased first.
            priority: Option<u8>,
            /// A method call, such as `stock.take("a", 2L)`.
            invoke: Option<String>,
            /// A JSON object that the method gets.
            params: Option<Json>,
            /// Limits one attempt of a queue task or a method. A webhook has its own timeout.
            timeout: Option<Duration> as "wire",
            /// For a schedule only: the URL to which `invoke` is sent as JSON.
            url: Option<String>,
            /// For a schedule only: the headers of the request to `url`.
            headers: BTreeMap<String, Secret>,
        }
    }
}

impl Target {
    /// Returns the target for the workers of a queue.
    pub fn for_queue(queue: impl Into<String>) -> Self {
        Self::new().queue(queue)
    }
}

impl From<Http> for Target {
    fn from(http: Http) -> Self {
        Self::new().http(http)
    }
}

settings! {
    /// A webhook request. It converts into a [`Target`].
    pub struct Http {
        required {
            /// The receiver's URL.
            url: String,
        }
        optional {
            /// `POST` by default.
            method: Option<String>,
            /// The request's headers. Responses mask those that look like credentials.
            headers: BTreeMap<String, Secret>,
            /// A string is sent as text, and any other value as JSON.
            body: Option<Json>,
            /// A binary body in base64. See [`bytes`](Self::bytes).
            body_base64: Option<String>,
            /// Limits one attempt.
            timeout: Option<Duration> as "wire",
        }
    }
}

impl Http {
    /// Sets a binary body.
    #[must_use]
    pub fn bytes(self, body: impl AsRef<[u8]>) -> Self {
        self.body_base64(BASE64_STANDARD.encode(body))
    }
}

settings! {
    /// A retry policy.
    #[derive(Default)]
    pub struct Retry {
        optional {
            /// The most attempts, including the first.
            attempts: Option<u32>,
            /// The delay before each retry.
            backoff: Option<Backoff>,
            /// Each delay is multiplied by a random factor from 1 to 1 + `jitter`.
            jitter: Option<f64>,
            /// The age of the task after which it is not retried.
            max_age: Option<Duration> as "wire",
        }
    }
}

/// The delay before each retry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Backoff {
    /// Always the same.
    Fixed(#[serde(with = "wire")] Duration),
    /// Grows by a step.
    Linear {
        /// The first delay.
        #[serde(with = "wire")]
        first: Duration,
        /// What each retry adds.
        #[serde(with = "wire")]
        step: Duration,
        /// The longest delay.
        #[serde(with = "wire")]
        max: Duration,
    },
    /// Grows by a factor.
    Exponential {
        /// The first delay.
        #[serde(with = "wire")]
        first: Duration,
        /// What each retry multiplies it by.
        factor: f64,
        /// The longest delay.
        #[serde(with = "wire")]
        max: Duration,
    },
    /// One delay per retry.
    List(#[serde(with = "wire")] Vec<Duration>),
}

/// Which node delivers a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Placement {
    /// The owner of the task's shard, unless it is overloaded. This is the default.
    Owner,
    /// Each live node in turn.
    RoundRobin,
    /// A random node.
    Random,
    /// Always the same node for the same task.
    Hash,
    /// The leader.
    Leader,
    /// Every live node.
    Broadcast,
    /// A node with this label, such as `gpu=yes`.
    Label(String),
}
