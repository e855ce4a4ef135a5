//! Asks for one task per free slot, and starts the handlers.

use std::mem;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::LEASES_MAX;
use super::health::Status;
use super::runner::{Pending, REPORT_TRY_TIMEOUT, Runner, Timeouts};
use super::settlement::Settlement;
use super::settling::{Settled, is_refusal};
use crate::handler::LeasedTask;
use crate::model::wire;
use crate::timing::after;
use crate::transport::Response;
use crate::{Error, Job, StopReason, new_id};

/// How long the server may hold a poll.
const POLL_WAIT: Duration = Duration::from_secs(4);
/// Limits one try of a poll, including its wait, so that an unresponsive node delays a task by less
/// than ten seconds.
const POLL_TRY_TIMEOUT: Duration = Duration::from_secs(9);
/// How long settlements wait for the next poll, so that a slow server does not let leases expire.
const SETTLEMENT_WAIT: Duration = Duration::from_secs(1);

pub(super) struct Polling {
    pub request: Pending<Polled>,
    /// The settlements that the request carries.
    pub carried: Vec<Settlement>,
    /// Until this time, settlements wait for the next poll.
    pub next_expected: Instant,
    /// Repeating it after a lost response returns the same tasks.
    request_id: String,
    failures: u32,
    retry_at: Instant,
}

#[derive(Serialize)]
struct Poll<'a> {
    worker: &'a str,
    queues: Vec<&'a str>,
    max: usize,
    #[serde(with = "wire")]
    wait: Duration,
    request: &'a str,
    settle: &'a [Settlement],
}

#[derive(Deserialize)]
pub(super) struct Polled {
    tasks: Vec<LeasedTask>,
    #[serde(default)]
    settled: Vec<Settled>,
    #[serde(skip, default = "SystemTime::now")]
    server_time: SystemTime,
}

impl Polling {
    pub fn new() -> Self {
        Self {
            request: Pending::NONE,
            carried: Vec::new(),
            next_expected: Instant::now(),
            request_id: new_id(),
            failures: 0,
            retry_at: Instant::now(),
        }
    }
}

impl Runner<'_> {
    /// Starts a poll, or returns when to try again.
    pub fn poll_if_due(&mut self, now: Instant) -> Option<Instant> {
        if self.is_stopping || self.polling.request.is_in_flight() || self.free_slots() == 0 {
            return None;
        }
        if now < self.polling.retry_at {
            return Some(self.polling.retry_at);
        }
        let is_healthy = self.polling.failures == 0 && matches!(self.connection, Status::Healthy);
        if is_healthy && self.settlements.can_go_with_a_poll() {
            self.polling.carried = self.settlements.take_batch();
        }
        let count = self.polling.carried.len();
        // Settlements need a prompt confirmation, and an unhealthy worker a prompt response.
        let wait = if is_healthy && count == 0 {
            POLL_WAIT
        } else {
            Duration::ZERO
        };
        self.polling.next_expected = if wait.is_zero() {
            now + SETTLEMENT_WAIT
        } else {
            now
        };
        let poll = Poll {
            worker: &self.name,
            queues: self.worker.router.queues(),
            max: self.free_slots().min(LEASES_MAX),
            wait,
            request: &self.polling.request_id,
            settle: &self.polling.carried,
        };
        let timeouts = Timeouts::per_try(if count == 0 {
            POLL_TRY_TIMEOUT
        } else {
            REPORT_TRY_TIMEOUT
        });
        self.polling.request =
            self.post("/v1/leases", &poll, timeouts, move |it| decode(it, count));
        None
    }

    pub fn on_polled(&mut self, result: Result<Polled, Error>) {
        let carried = mem::take(&mut self.polling.carried);
        self.polling.next_expected = Instant::now();
        let error = match result {
            Ok(polled) => {
                self.connection = Status::Healthy;
                self.polling.request_id = new_id();
                self.polling.failures = 0;
                self.settlements.confirm(carried, polled.settled);
                for task in polled.tasks {
                    self.start(task, polled.server_time);
                }
                return;
            }
            Err(error) => error,
        };
        if !carried.is_empty() && is_refusal(&error) {
            // The next poll carries no settlements, and so shows whether it is at fault itself.
            return self.settlements.split(carried);
        }
        self.settlements.queue.extend(carried);
        if self.is_stopping {
            // Deregistering ends the last poll with an error.
        } else if self.worker.client.is_transient(&error) {
            self.on_outage("fetch tasks", &error);
            self.polling.failures = self.polling.failures.saturating_add(1);
            self.polling.retry_at = after(error.pause(self.polling.failures));
        } else {
            self.fail(error);
        }
    }

    /// Runs a task in a slot, or releases it if the worker is stopping.
    fn start(&mut self, task: LeasedTask, server_time: SystemTime) {
        if self.is_stopping {
            return self.settlements.add(task.lease, Settlement::release());
        }
        let job = Job::new(task, self.reported.clone());
        let running = self.worker.router.clone().run(job.clone());
        let own = job.clone();
        let handle = self.handlers.spawn(async move {
            let outcome = running.await;
            match own.stop_reason() {
                Some(StopReason::TimedOut) => Settlement::failure(&own.timeout_message()),
                Some(StopReason::LeaseLost | StopReason::Shutdown) => Settlement::release(),
                None => outcome
                    .inspect_err(|it| it.log(own.app(), own.id(), own.attempt()))
                    .into(),
            }
        });
        self.leases.hold(handle.id(), job, server_time);
    }
}

fn decode(response: &Response, settlements: usize) -> Result<Polled, String> {
    let mut polled: Polled = response.json()?;
    if polled.settled.len() != settlements {
        return Err("not one result per settlement".to_owned());
    }
    polled.server_time = response.server_time();
    Ok(polled)
}
