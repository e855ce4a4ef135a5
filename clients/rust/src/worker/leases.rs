//! Keeps the leases of running handlers: extends them, sends progress, and signals timeouts.

use std::collections::HashMap;
use std::mem;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use tokio::task::Id;
use tokio::time::Instant;

use super::health::Status;
use super::runner::{Pending, Runner, Timeouts};
use super::settlement::Settlement;
use super::settling::decode_leases;
use super::{LEASE_BYTES_MAX, LEASE_OVERHEAD_BYTES, LEASES_MAX};
use crate::model::wire;
use crate::timing::{DELAY_MAX, after};
use crate::transport::{Response, TRY_TIMEOUT};
use crate::{Error, Job, Json, StopReason, log};

/// The shortest time between two progress reports of one task.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// The delay after a failed extension, and the shortest time that one may take.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Paces the extensions of a lease that cannot grow any more, because its task has timed out.
const EXTENSION_INTERVAL_MIN: Duration = Duration::from_millis(250);

pub(super) struct Leases {
    /// One entry per occupied slot, by the id of the handler's tokio task.
    pub held: HashMap<Id, Held>,
    pub request: Pending<(Vec<Extended>, SystemTime)>,
    /// The leases in `request`, each with the number of progress reports that it covers.
    sent: Vec<(Id, u64)>,
    /// The most in one request. It is halved whenever a gateway finds a request too large.
    batch_max: usize,
    /// No lease needs attention before this time.
    review_at: Instant,
}

/// A lease. All times are by the local clock.
pub(super) struct Held {
    pub job: Job,
    /// When the progress may be sent again.
    pub report_at: Instant,
    pub has_returned: bool,
    is_lost: bool,
    /// The lease is lost, but counts against the queue's limits until it is released.
    is_revoked: bool,
    times_out_at: Instant,
    expires_at: Instant,
    extend_at: Instant,
    confirmed_reports: u64,
}

#[derive(Serialize)]
struct Extension<'a> {
    lease: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    progress: Option<Json>,
}

#[derive(Deserialize)]
pub(super) struct Extended {
    #[serde(default, with = "wire")]
    until: Option<SystemTime>,
    lost: Option<String>,
    revoked: Option<bool>,
}

impl Held {
    pub fn has_unsent_progress(&self) -> bool {
        !self.is_lost && self.confirmed_reports < self.job.report_count()
    }

    /// Plans the next extension for when a third of the lease has passed.
    fn renew(&mut self, until: SystemTime, server_time: SystemTime) {
        let left = until.duration_since(server_time).unwrap_or_default();
        self.expires_at = after(left);
        self.extend_at = after(EXTENSION_INTERVAL_MIN.max(left / 3));
    }

    fn lose(&mut self, reason: &str) {
        let (app, id) = (self.job.app(), self.job.id());
        log::warn(format_args!(
            "the lease of the task {app}/{id} is lost: {reason}"
        ));
        self.is_lost = true;
        self.job.stop(StopReason::LeaseLost);
    }

    /// Signals the timeout if it has passed, or else returns when it will.
    fn check_timeout(&self, now: Instant) -> Option<Instant> {
        let job = &self.job;
        if job.stop_reason().is_some() {
            return None;
        }
        if now < self.times_out_at {
            return Some(self.times_out_at);
        }
        job.stop(StopReason::TimedOut);
        let (app, id, attempt) = (job.app(), job.id(), job.attempt());
        log::error(format_args!(
            "attempt {attempt} of the task {app}/{id} {}",
            job.timeout_message()
        ));
        None
    }
}

impl Leases {
    pub fn new() -> Self {
        Self {
            held: HashMap::new(),
            request: Pending::NONE,
            sent: Vec::new(),
            batch_max: LEASES_MAX,
            review_at: Instant::now(),
        }
    }

    pub fn hold(&mut self, id: Id, job: Job, server_time: SystemTime) {
        let now = Instant::now();
        let mut held = Held {
            report_at: now,
            has_returned: false,
            is_lost: false,
            is_revoked: false,
            times_out_at: after(job.task().timeout.unwrap_or(DELAY_MAX)),
            expires_at: now,
            extend_at: now,
            confirmed_reports: 0,
            job,
        };
        held.renew(held.job.task().until, server_time);
        self.review_at = self.review_at.min(held.extend_at).min(held.times_out_at);
        self.held.insert(id, held);
    }

    pub fn review_now(&mut self) {
        self.review_at = Instant::now();
    }
}

impl Runner<'_> {
    /// Signals timeouts and sends the extensions that are due. Returns when to look again.
    pub fn maintain_leases(&mut self, now: Instant) -> Option<Instant> {
        #[derive(Serialize)]
        struct Body<'a> {
            worker: &'a str,
            leases: &'a [Extension<'a>],
        }
        let leases = &mut self.leases;
        if now < leases.review_at {
            return Some(leases.review_at);
        }
        leases.review_at = now + DELAY_MAX;
        let mut extensions = Vec::new();
        let mut bytes = 0;
        let mut first_expiry = now + DELAY_MAX;
        for (id, held) in &mut leases.held {
            let timeout = held.check_timeout(now);
            leases.review_at = timeout.into_iter().fold(leases.review_at, Instant::min);
            // The response to a request causes another review, which finds what is skipped here.
            if held.is_lost
                || leases.request.is_in_flight()
                || extensions.len() == leases.batch_max
                || bytes > LEASE_BYTES_MAX
            {
                continue;
            }
            let reports = held.job.report_count();
            let has_progress = held.confirmed_reports < reports;
            let due = if has_progress {
                held.extend_at.min(held.report_at)
            } else {
                held.extend_at
            };
            if now < due {
                leases.review_at = leases.review_at.min(due);
                continue;
            }
            let progress = has_progress.then(|| held.job.progress()).flatten();
            if has_progress {
                held.report_at = now + PROGRESS_INTERVAL;
            }
            bytes += LEASE_OVERHEAD_BYTES + progress.as_ref().map_or(0, |it| it.as_str().len());
            first_expiry = first_expiry.min(held.expires_at);
            leases.sent.push((*id, reports));
            extensions.push((held.job.clone(), progress));
        }
        if !extensions.is_empty() {
            let extensions = extensions.iter_mut().map(|(job, progress)| Extension {
                lease: &job.task().lease,
                progress: progress.take(),
            });
            let extensions: Vec<_> = extensions.collect();
            let count = extensions.len();
            // An unresponsive node must leave time to try another before a lease expires.
            let left = first_expiry - now;
            let timeouts = Timeouts {
                each_try: (left / 3).clamp(RETRY_DELAY, TRY_TIMEOUT),
                total: left.max(RETRY_DELAY),
            };
            let body = Body {
                worker: &self.name,
                leases: &extensions,
            };
            let decode = move |it: &Response| Ok((decode_leases(it, count)?, it.server_time()));
            self.leases.request = self.post("/v1/leases/extend", &body, timeouts, decode);
        }
        Some(self.leases.review_at)
    }

    pub fn on_extended(&mut self, result: Result<(Vec<Extended>, SystemTime), Error>) {
        let sent = mem::take(&mut self.leases.sent);
        self.leases.review_now();
        let (answers, server_time) = match result {
            Ok(response) => {
                self.connection = Status::Healthy;
                response
            }
            Err(error) if sent.len() > 1 && error.is_too_large() => {
                self.leases.batch_max = sent.len().div_ceil(2);
                return;
            }
            Err(error) => {
                self.on_outage("extend leases", &error);
                (Vec::new(), SystemTime::now())
            }
        };
        let mut answers = answers.into_iter();
        for (id, reports) in sent {
            let answer = answers.next();
            let Some(held) = self.leases.held.get_mut(&id) else {
                continue;
            };
            match answer {
                Some(Extended {
                    lost: Some(reason),
                    revoked,
                    ..
                }) => {
                    held.is_revoked = revoked == Some(true);
                    held.lose(&reason);
                }
                Some(Extended {
                    until: Some(until), ..
                }) => {
                    held.renew(until, server_time);
                    held.confirmed_reports = reports;
                }
                _ => {
                    held.extend_at = after(RETRY_DELAY);
                    if held.extend_at > held.expires_at {
                        held.lose("it could not be extended in time");
                    }
                }
            }
        }
    }

    /// Frees the slot of a handler that has returned, and queues its settlement.
    pub fn on_returned(&mut self, id: Id, mut settlement: Settlement) {
        // A shutdown may have given up on the handler.
        let Some(mut held) = self.leases.held.remove(&id) else {
            return;
        };
        if held.is_lost {
            if !held.is_revoked {
                return;
            }
            settlement = Settlement::release();
            settlement.expects_loss = true;
        } else if settlement.is_release() && self.polling.request.is_in_flight() {
            // That poll would lease the task again. Deregistering ends it, and then releases the task.
            held.has_returned = true;
            self.leases.held.insert(id, held);
            return;
        } else if !settlement.is_success() {
            // An extension with this progress may arrive after the settlement.
            settlement.progress = held.job.progress();
        }
        self.settlements
            .add(held.job.task().lease.clone(), settlement);
    }
}
