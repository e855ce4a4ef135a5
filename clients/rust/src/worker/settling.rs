//! Reports how attempts have ended. A report is kept until horolog itself has answered it.

use std::collections::VecDeque;
use std::mem;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::health::Status;
use super::runner::{Pending, REPORT_TRY_TIMEOUT, Runner, Timeouts};
use super::settlement::Settlement;
use super::{LEASE_BYTES_MAX, LEASES_MAX};
use crate::timing::after;
use crate::transport::Response;
use crate::{Error, ErrorKind, log};

/// The server's answer to one settlement.
#[derive(Deserialize)]
pub(super) struct Settled {
    lease: String,
    lost: Option<String>,
    error: Option<String>,
}

pub(super) struct Settlements {
    pub request: Pending<Vec<Settled>>,
    pub queue: VecDeque<Settlement>,
    /// Those in `request`.
    sent: Vec<Settlement>,
    /// The most in one request. It is halved when a request is refused, until the queue is empty.
    batch_max: usize,
    failures: u32,
    retry_at: Instant,
}

impl Settlements {
    pub fn new() -> Self {
        Self {
            request: Pending::NONE,
            queue: VecDeque::new(),
            sent: Vec::new(),
            batch_max: LEASES_MAX,
            failures: 0,
            retry_at: Instant::now(),
        }
    }

    pub fn add(&mut self, lease: String, mut settlement: Settlement) {
        settlement.lease = lease;
        self.queue.push_back(settlement);
    }

    /// The number of settlements that are queued, or in a request of their own.
    pub fn unconfirmed(&self) -> usize {
        self.queue.len() + self.sent.len()
    }

    /// After a failure, settlements go separately, so that they cannot hold up the polls.
    pub fn can_go_with_a_poll(&self) -> bool {
        self.batch_max == LEASES_MAX && self.failures == 0
    }

    pub fn take_batch(&mut self) -> Vec<Settlement> {
        let mut bytes = 0;
        let fitting = self.queue.iter().take(self.batch_max).take_while(|next| {
            bytes += next.bytes_max();
            bytes <= LEASE_BYTES_MAX
        });
        let count = fitting.count();
        self.queue.drain(..count).collect()
    }

    /// Queues a refused batch again, for smaller requests.
    pub fn split(&mut self, batch: Vec<Settlement>) {
        self.batch_max = batch.len().div_ceil(2);
        self.queue.extend(batch);
    }

    /// Handles the server's answers, and queues a replacement for each that it has rejected.
    pub fn confirm(&mut self, sent: Vec<Settlement>, answers: Vec<Settled>) {
        for (settlement, Settled { lease, lost, error }) in sent.into_iter().zip(answers) {
            if settlement.expects_loss {
                continue;
            }
            if let Some(reason) = lost {
                log::warn(format_args!(
                    "the outcome of the lease {lease} arrived too late: {reason}"
                ));
            } else if let Some(reason) = error {
                log::warn(format_args!(
                    "the server rejected the outcome of the lease {lease}: {reason}"
                ));
                if !settlement.is_last_resort {
                    self.queue.push_back(settlement.replacement(&reason));
                }
            }
        }
        if self.unconfirmed() == 0 {
            self.batch_max = LEASES_MAX;
        }
    }
}

impl Runner<'_> {
    /// Sends the settlements that no poll will carry soon, or returns when to try again.
    pub fn settle_if_due(&mut self, now: Instant) -> Option<Instant> {
        #[derive(Serialize)]
        struct Body<'a> {
            leases: &'a [Settlement],
        }
        if self.settlements.queue.is_empty() || self.settlements.request.is_in_flight() {
            return None;
        }
        let mut due = self.settlements.retry_at;
        if !self.is_stopping && self.settlements.can_go_with_a_poll() {
            due = due.max(self.polling.next_expected);
        }
        if now < due {
            return Some(due);
        }
        let sent = self.settlements.take_batch();
        let count = sent.len();
        let timeouts = Timeouts::per_try(REPORT_TRY_TIMEOUT);
        let decode = move |response: &Response| decode_leases(response, count);
        self.settlements.request = self.post(
            "/v1/leases/settle",
            &Body { leases: &sent },
            timeouts,
            decode,
        );
        self.settlements.sent = sent;
        None
    }

    pub fn on_settled(&mut self, result: Result<Vec<Settled>, Error>) {
        let sent = mem::take(&mut self.settlements.sent);
        let answers = match result {
            Ok(answers) => {
                self.connection = Status::Healthy;
                answers
            }
            Err(error) if sent.len() > 1 && is_refusal(&error) => {
                return self.settlements.split(sent);
            }
            Err(error) if self.worker.client.is_transient(&error) => {
                self.on_outage("report outcomes", &error);
                let settlements = &mut self.settlements;
                settlements.failures = settlements.failures.saturating_add(1);
                settlements.retry_at = after(error.pause(settlements.failures));
                return settlements.queue.extend(sent);
            }
            Err(error) if is_refusal(&error) => vec![Settled {
                lease: sent[0].lease.clone(),
                lost: None,
                error: Some(error.to_string()),
            }],
            Err(error) => {
                log::warn(format_args!(
                    "cannot report {} outcomes: {error}",
                    sent.len()
                ));
                self.fail(error);
                Vec::new()
            }
        };
        self.settlements.failures = 0;
        self.settlements.confirm(sent, answers);
    }
}

/// Whether the content of a request, or its size, is at fault.
pub(super) fn is_refusal(error: &Error) -> bool {
    error.is_too_large() || error.needs_upgrade() || error.is_own(ErrorKind::Invalid)
}

/// Decodes a response that has one answer for each of `count` leases.
pub(super) fn decode_leases<T: DeserializeOwned>(
    response: &Response,
    count: usize,
) -> Result<Vec<T>, String> {
    #[derive(Deserialize)]
    struct Answers<T> {
        leases: Vec<T>,
    }
    let Answers { leases } = response.json()?;
    if leases.len() != count {
        return Err("not one result per lease".to_owned());
    }
    Ok(leases)
}
