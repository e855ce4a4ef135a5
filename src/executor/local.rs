//! Executes an attempt on this node and converts the result into an outcome event.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt;

use super::context::ExecutorContext;
use super::delivery::{DeliveryFailure, DeliveryRequest, DeliveryResult, FailureKind, RouteError};
use super::flow::{AttemptRef, FlowKey, TargetFeedback};
use super::handlers::HandlerContext;
use super::metrics::AttemptResult;
use super::prepared_attempt::PreparedAttempt;
#[cfg(feature = "otlp")]
use super::spans::AttemptSpan;
use super::{AttemptId, outcome};
use crate::model::{Again, CodecError, LogEvent, Span, StatusRules, Target, Time, Wait};

/// The cause recorded when an attempt is redispatched because its node could not send the request.
/// The value is stored in the log.
pub(crate) const UNSENT_CAUSE: &str = "route";

/// Delay before retrying an attempt that could not start for lack of local resources. Short,
/// because the end of another delivery often frees them.
const RESOURCE_RETRY_DELAY: Duration = Duration::from_millis(250);

/// Error text for an attempt that was blocked by an open circuit breaker until its `max_age`.
const BREAKER_OPEN_ERROR: &str =
    "the circuit breaker of its target was open until its max_age had passed";

/// Why the executor cannot run a task's target. The message is stored in the outcome event.
#[derive(Debug, thiserror::Error)]
enum UnusableTarget {
    #[error(transparent)]
    Spec(#[from] CodecError),
    #[error("a worker is to fetch it")]
    Queue,
}

/// What a node's try to reach the receiver ends with.
type TryResult = Result<DeliveryResult, RouteError>;

/// A delivery in flight.
struct InFlightDelivery<F> {
    future: F,
    timeout: Span,
    #[cfg(feature = "otlp")]
    span: Option<AttemptSpan>,
}

impl ExecutorContext {
    /// Returns an `Expired` outcome if the attempt starts at or after the task's `expires_at`.
    pub fn expired_outcome(
        &self,
        prepared: &PreparedAttempt,
        start: (Time, Wait),
    ) -> Option<LogEvent> {
        let dispatch = &prepared.dispatch;
        let spec = prepared.spec.as_ref().ok()?;
        let due = |at: &Time| dispatch.may_expire && start.0 >= *at;
        let at = spec.expires_at.filter(due)?;
        let report = self.outcome_builder(prepared.reference, start);
        Some(report.expired(at, &self.metrics))
    }

    pub fn outcome_builder(
        &self,
        reference: AttemptRef,
        (started, waited_for): (Time, Wait),
    ) -> outcome::OutcomeBuilder {
        outcome::OutcomeBuilder {
            id: reference.id,
            node: self.settings.node,
            started,
            // An attempt that passes through the timer again gets a new `released_at`, so measure
            // its wait from the due time instead.
            queued: if reference.is_requeued || waited_for == Wait::Paused {
                started.since(reference.at)
            } else {
                started.since(reference.at.max(reference.released_at))
            },
            waited_for,
        }
    }

    /// Executes the attempt and returns its outcome event and the feedback on the target's health.
    ///
    /// An error names what is missing: a local resource, or the endpoint's credentials. The
    /// receiver has not acted on the attempt then, and it does not count as started. Without a
    /// `connect_timeout`, connecting may take as long as the task allows.
    pub async fn execute(
        &self,
        prepared: Box<PreparedAttempt>,
        start: (Time, Wait),
        connect_timeout: Option<Duration>,
    ) -> Result<(LogEvent, TargetFeedback), DeliveryFailure> {
        if let Some(expired) = self.expired_outcome(&prepared, start) {
            return Ok((expired, TargetFeedback::NONE));
        }
        let report = self.outcome_builder(prepared.reference, start);
        if prepared.reference.overdue && prepared.spec.is_ok() {
            let given_up = report.overdue(BREAKER_OPEN_ERROR, &self.metrics);
            return Ok((given_up, TargetFeedback::NONE));
        }
        let endpoint = prepared.dispatch.endpoint.clone();
        let is_202_final = prepared.spec.as_ref().is_ok_and(|spec| {
            spec.accept_timeout
                .map_or(prepared.dispatch.done_on_202, |timeout| {
                    timeout == Span::ZERO
                })
        });
        let in_flight = match self.start_delivery(*prepared, start.0, connect_timeout) {
            Ok(in_flight) => in_flight,
            Err(reason) => {
                return Ok((
                    report.unreadable(&reason.to_string(), &self.metrics),
                    TargetFeedback::NONE,
                ));
            }
        };
        let sent_at = self.clock.steady();
        // Catch a panic in the delivery. Otherwise the attempt would never get an outcome.
        let delivered = AssertUnwindSafe(in_flight.future).catch_unwind().await;
        let lost = matches!(
            delivered,
            Ok(Err(RouteError::Unacknowledged | RouteError::Severed))
        );
        let delivered = delivered.map(|sent| sent.unwrap_or_else(DeliveryResult::from));
        let delivered = delivered.unwrap_or_else(|_| {
            DeliveryResult::failed(
                FailureKind::Broken,
                "the delivery has a defect; see the log",
            )
        });
        if let Some(failure) = &delivered.failure
            && failure.kind.is_deferral()
        {
            return Err(failure.clone());
        }
        #[cfg(feature = "otlp")]
        if let Some((spans, span)) = self.settings.spans.as_ref().zip(in_flight.span) {
            spans.end_span(span, &delivered, self.clock.wall_us());
        }
        let no_rules = StatusRules::default();
        let rules = endpoint.as_ref().map_or(&no_rules, |e| &e.policy.statuses);
        let took = self.clock.steady().saturating_sub(sent_at);
        let feedback = TargetFeedback {
            lost,
            timeout: in_flight.timeout.std(),
            ..outcome::feedback(&delivered, rules, took)
        };
        let event = report.delivered(
            delivered,
            rules,
            is_202_final,
            self.clock.wall(),
            &self.metrics,
        );
        Ok((event, feedback))
    }

    /// Starts the HTTP delivery or handler call. Fails if the task has no executable target.
    fn start_delivery(
        &self,
        prepared: PreparedAttempt,
        started: Time,
        connect_timeout: Option<Duration>,
    ) -> Result<InFlightDelivery<impl Future<Output = TryResult> + Send + '_>, UnusableTarget> {
        let dispatch = prepared.dispatch;
        let spec = prepared.spec?;
        #[cfg(feature = "otlp")]
        let (spec, span) = match &self.settings.spans {
            Some(spans) => {
                let at = (self.settings.node, self.clock.wall_us());
                spans.start_span(spec, &dispatch, at)
            }
            None => (spec, None),
        };
        let timeout = spec.timeout();
        let node = self.settings.node;
        let due = dispatch.due;
        let key = dispatch.key;
        let fence = dispatch.fence;
        let group = dispatch.group;
        let future = match spec.target {
            Target::Http(http) => {
                let request = DeliveryRequest {
                    seq: dispatch.seq,
                    work: dispatch.work,
                    fence,
                    key,
                    due,
                    group,
                    started,
                    node,
                    http,
                    endpoint: dispatch.endpoint,
                    timeout,
                };
                match connect_timeout {
                    Some(limit) => self
                        .delivery
                        .deliver_or_give_up(request, limit)
                        .left_future(),
                    None => self.delivery.deliver(request).map(Ok).right_future(),
                }
            }
            Target::Handler(handled) => {
                let attempt = HandlerContext {
                    key,
                    fence,
                    due,
                    group,
                    started,
                    node,
                    timeout,
                };
                self.settings
                    .handlers
                    .call(handled, attempt)
                    .map(Ok)
                    .boxed()
                    .left_future()
            }
            // This should not happen: tasks in a queue are leased by workers, and are never handed
            // to the executor.
            Target::Queue(_) => return Err(UnusableTarget::Queue),
        };
        Ok(InFlightDelivery {
            future,
            timeout,
            #[cfg(feature = "otlp")]
            span,
        })
    }

    /// Schedules another try for an attempt that lacks local resources or credentials.
    ///
    /// If this node has already reported the attempt as started, it cannot hold it back. In that
    /// case, returns an event that asks the cluster to dispatch the attempt again.
    pub fn defer_start(
        &self,
        key: &FlowKey,
        reference: AttemptRef,
        failure: &DeliveryFailure,
    ) -> Option<LogEvent> {
        let (result, delay) = match failure.kind {
            // The credential cache logs each new cause once.
            FailureKind::AwaitingCredentials { retry_in, .. } => {
                (AttemptResult::AwaitingCredentials, retry_in)
            }
            _ => {
                let reason = &failure.text;
                tracing::warn!(
                    "deliveries are delayed because this node is out of resources: {reason}; no \
                     retry is used up"
                );
                (AttemptResult::ResourceExhausted, RESOURCE_RETRY_DELAY)
            }
        };
        self.metrics.count(result);
        self.start_again_after(key, reference, delay)
    }

    /// Puts back a started attempt that was not sent. Returns an event as [`ExecutorContext::defer_start`]
    /// does.
    pub fn start_again_after(
        &self,
        key: &FlowKey,
        reference: AttemptRef,
        delay: Duration,
    ) -> Option<LogEvent> {
        let until = self.clock.wall().plus(delay.into());
        let requeued = self.lock().revert_start(key, reference, Some(until));
        self.timer.wake();
        (!requeued).then(|| redispatch(reference.id, UNSENT_CAUSE))
    }
}

/// Returns the event that opens a new attempt in place of this one, without spending a retry.
pub(super) fn redispatch(id: AttemptId, cause: &str) -> LogEvent {
    Again {
        attempts: vec![id],
        cause: cause.into(),
    }
    .into()
}
