//! The event loop of a running worker.
//!
//! One loop owns all state, so nothing is locked. At most one poll, one settlement and one
//! extension are in flight. Each step starts the requests that are due and handles one event.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::Method;
use serde::Serialize;
use tokio::sync::Notify;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep_until};

use super::Shared;
use super::health::Status;
use super::leases::Leases;
use super::polling::Polling;
use super::settlement::Settlement;
use super::settling::Settlements;
use crate::timing::{DELAY_MAX, after};
use crate::transport::{Request, Response};
use crate::{BoxFuture, Error, lock, log, new_id};

/// The shortest time between two warnings about failed requests.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

pub(super) struct Runner<'a> {
    pub worker: &'a Shared,
    /// The name under which the server knows this run of the worker.
    pub name: String,
    pub polling: Polling,
    pub leases: Leases,
    pub settlements: Settlements,
    pub handlers: JoinSet<Settlement>,
    pub applies: JoinSet<Result<(), Error>>,
    /// Signals a progress report.
    pub reported: Arc<Notify>,
    /// `Connecting`, or else `Healthy` or `Outage` by the latest request.
    pub connection: Status,
    pub is_stopping: bool,
    failure: Option<Error>,
    next_warning: Instant,
}

/// A request that may be in flight.
pub(super) struct Pending<T>(Option<BoxFuture<Result<T, Error>>>);

impl<T> Pending<T> {
    pub const NONE: Self = Self(None);

    pub fn is_in_flight(&self) -> bool {
        self.0.is_some()
    }

    /// Waits for the response, or forever if there is no request. Cancelling this keeps the request.
    async fn response(&mut self) -> Result<T, Error> {
        let Some(request) = &mut self.0 else {
            return pending().await;
        };
        let result = request.await;
        self.0 = None;
        result
    }
}

impl<'a> Runner<'a> {
    pub fn new(worker: &'a Shared) -> Self {
        let mut applies = JoinSet::new();
        for schedules in &worker.declared {
            applies.spawn(
                schedules
                    .clone()
                    .apply_when_reachable(worker.client.clone()),
            );
        }
        Self {
            worker,
            name: new_id(),
            polling: Polling::new(),
            leases: Leases::new(),
            settlements: Settlements::new(),
            handlers: JoinSet::new(),
            applies,
            reported: Arc::default(),
            connection: Status::Connecting,
            is_stopping: false,
            failure: None,
            next_warning: Instant::now(),
        }
    }

    /// Runs until `shutdown` completes or the worker fails.
    pub async fn work(&mut self, shutdown: impl Future) -> Result<(), Error> {
        let mut shutdown = pin!(shutdown);
        let never = after(DELAY_MAX);
        while self.failure.is_none() {
            tokio::select! {
                biased;
                _ = &mut shutdown => return Ok(()),
                () = self.step(never) => {}
            }
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Returns after one event, or at `deadline`. It is safe to cancel.
    pub async fn step(&mut self, deadline: Instant) {
        let now = Instant::now();
        // Polls go first, because they can carry settlements.
        let timers = [
            self.poll_if_due(now),
            self.settle_if_due(now),
            self.maintain_leases(now),
        ];
        let wake_at = timers.into_iter().flatten().fold(deadline, Instant::min);
        self.publish_health();
        tokio::select! {
            result = self.polling.request.response() => self.on_polled(result),
            result = self.settlements.request.response() => self.on_settled(result),
            result = self.leases.request.response() => self.on_extended(result),
            Some(joined) = self.handlers.join_next_with_id() => {
                self.on_joined(joined);
                // Handlers that have finished together are settled together.
                while let Some(joined) = self.handlers.try_join_next_with_id() {
                    self.on_joined(joined);
                }
            }
            Some(Ok(applied)) = self.applies.join_next() => {
                applied.unwrap_or_else(|error| self.fail(error));
            }
            () = self.reported.notified() => self.leases.review_now(),
            () = sleep_until(wake_at) => {}
        }
    }

    fn on_joined(&mut self, joined: Result<(Id, Settlement), JoinError>) {
        match joined {
            Ok((id, settlement)) => self.on_returned(id, settlement),
            // Handlers' panics are caught, but that of a destructor or a logger can get here.
            Err(error) => self.on_returned(
                error.id(),
                Settlement::failure("the handler's task was lost"),
            ),
        }
    }

    pub fn free_slots(&self) -> usize {
        self.worker.slots.saturating_sub(self.leases.held.len())
    }

    /// Prepares a request that tries each node once.
    pub fn post<T: Send + 'static>(
        &self,
        path: &'static str,
        body: &impl Serialize,
        Timeouts { each_try, total }: Timeouts,
        decode: impl Fn(&Response) -> Result<T, String> + Send + Sync + 'static,
    ) -> Pending<T> {
        let request = Request::new(Method::POST, path).json(body);
        let client = self.worker.client.with_timeout(total);
        Pending(Some(Box::pin(async move {
            let request = Request {
                try_timeout: each_try,
                is_single_round: true,
                ..request?
            };
            client.send(&request, decode).await
        })))
    }

    /// Makes the worker stop with this error, unless it is stopping already.
    pub fn fail(&mut self, error: Error) {
        if !self.is_stopping {
            self.failure = Some(error);
        }
    }

    /// Records that a request has failed, which makes the worker unhealthy until one succeeds.
    pub fn on_outage(&mut self, action: &str, error: &Error) {
        if Instant::now() >= self.next_warning {
            self.next_warning = after(WARNING_INTERVAL);
            log::warn(format_args!(
                "the worker cannot {action}, and keeps trying: {error}"
            ));
        }
        self.connection = Status::Outage(error.clone());
    }

    pub fn publish_health(&self) {
        let mut jobs = self.leases.held.values().map(|held| &held.job);
        let status = match (&self.failure, &self.connection) {
            (Some(error), _) => Status::Failed(error.clone()),
            _ if self.is_stopping => Status::Stopping,
            (_, Status::Healthy)
                if self.free_slots() == 0 && jobs.all(|job| job.stop_reason().is_some()) =>
            {
                Status::Stuck
            }
            (_, connection) => connection.clone(),
        };
        let mut state = lock(&self.worker.state);
        state.status = status;
        state.slots_in_use = self.leases.held.len();
    }
}

/// Limits one try to report outcomes or to deregister, so that unresponsive nodes do not let the
/// leases expire.
pub(super) const REPORT_TRY_TIMEOUT: Duration = Duration::from_secs(3);

/// The time limits of one of the worker's requests.
pub(super) struct Timeouts {
    pub each_try: Duration,
    pub total: Duration,
}

impl Timeouts {
    /// One try per node bounds the total.
    pub fn per_try(each_try: Duration) -> Self {
        Self {
            each_try,
            total: DELAY_MAX,
        }
    }
}
