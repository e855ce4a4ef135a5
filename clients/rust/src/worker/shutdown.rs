//! Stops a worker without losing results or spending attempts.

use std::time::Duration;

use http::Method;
use serde::Deserialize;
use tokio::time::Instant;

use super::leases::Held;
use super::runner::{REPORT_TRY_TIMEOUT, Runner};
use super::settlement::Settlement;
use crate::timing::after;
use crate::transport::{Request, escape};
use crate::{StopReason, log};

/// How long handlers may clean up after the grace period. It also bounds each later stage.
const STAGE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Deserialize)]
struct Farewell {
    #[expect(dead_code, reason = "the field shows that horolog has answered")]
    released: u64,
}

impl Runner<'_> {
    pub async fn shut_down(mut self) {
        self.is_stopping = true;
        self.applies.abort_all();
        self.publish_health();
        let is_idle = |it: &Self| it.leases.held.is_empty() && it.unreported() == 0;
        self.run_until(self.worker.grace, is_idle).await;
        self.stop_handlers().await;
        self.deregister().await;
        // Deregistering ends the open poll. Any tasks that it still returns are released.
        let is_finished = |it: &Self| !it.polling.request.is_in_flight() && it.unreported() == 0;
        self.run_until(STAGE_TIMEOUT, is_finished).await;
        if self.unreported() > 0 {
            log::warn(format_args!(
                "the worker stops with {} outcomes unreported",
                self.unreported()
            ));
        }
    }

    /// Tells the handlers to stop, and sends what they report. Deregistering releases the rest.
    async fn stop_handlers(&mut self) {
        for held in self.leases.held.values() {
            held.job.stop(StopReason::Shutdown);
        }
        let have_returned = |it: &Self| it.leases.held.values().all(|held| held.has_returned);
        self.run_until(STAGE_TIMEOUT, have_returned).await;

        let mut timed_out = Vec::new();
        for (id, held) in &mut self.leases.held {
            held.report_at = Instant::now();
            if held.job.stop_reason() == Some(StopReason::TimedOut) {
                timed_out.push((*id, held.job.timeout_message()));
            }
        }
        // A timeout spends the attempt even if the handler never returns.
        for (id, message) in timed_out {
            self.on_returned(id, Settlement::failure(&message));
        }
        self.leases.review_now();
        let is_reported = |it: &Self| {
            it.unreported() == 0 && !it.leases.held.values().any(Held::has_unsent_progress)
        };
        self.run_until(STAGE_TIMEOUT, is_reported).await;
        // A handler must not go on once its task is released.
        self.handlers.abort_all();
        self.leases.held.clear();
    }

    async fn deregister(&mut self) {
        // Without any response, there is nothing to release unless the first poll is still open.
        if !self.worker.client.was_reached() && !self.polling.request.is_in_flight() {
            return;
        }
        let client = self.worker.client.with_timeout(STAGE_TIMEOUT);
        let path = format!("/v1/workers/{}", escape(&self.name));
        let request = Request {
            try_timeout: REPORT_TRY_TIMEOUT,
            ..Request::new(Method::DELETE, path)
        };
        if let Err(error) = client.send(&request, |it| it.json::<Farewell>()).await {
            log::warn(format_args!("cannot deregister the worker: {error}"));
        }
    }

    fn unreported(&self) -> usize {
        self.settlements.unconfirmed() + self.polling.carried.len()
    }

    async fn run_until(&mut self, timeout: Duration, condition: impl Fn(&Self) -> bool) {
        let deadline = after(timeout);
        while !condition(self) && Instant::now() < deadline {
            self.step(deadline).await;
        }
    }
}
