//! Classifies a delivery result (success, retry or permanent failure) and builds the outcome event.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::AttemptId;
use super::delivery::{DeliveryFailure, DeliveryResult, FailureKind};
use super::flow::TargetFeedback;
use super::metrics::{AttemptResult, Metrics};
use super::pushback::SNOOZE_STATUS;
use crate::model::limits::ERROR_BYTES_MAX;
use crate::model::{
    Accepted, AttemptEnd, Done, Failed, LogEvent, NodeId, Snooze, Span, StatusRules, Time, Verdict,
    Wait,
};
use crate::raft::TargetHealth;

/// Cap on `Retry-After` and `Horolog-Snooze`, so that a receiver cannot postpone a task indefinitely.
const RETRY_AFTER_MAX: Span = Span::days(31);

/// The years 2001 to 2286 as Unix times. No receiver asks for a delay of that many seconds.
const UNIX_SECONDS: Range<u64> = 1_000_000_000..10_000_000_000;

/// The classification of a delivery result.
#[derive(Debug, PartialEq, Eq)]
enum Classification {
    Done,
    Accepted,
    Failed {
        verdict: Verdict,
        result: AttemptResult,
        error: String,
    },
}

/// Classifies a delivery result as success, retryable failure or permanent failure. HTTP 410 and
/// the non-standard 489 mean permanent failure even if the rest of the response was cut off, but a
/// success requires the complete response. An endpoint's `rules` override the defaults.
fn classify(delivered: &DeliveryResult, rules: &StatusRules, now: Time) -> Classification {
    let status = delivered.status;
    let [is_success, is_permanent, is_uncounted] =
        [&rules.success, &rules.permanent, &rules.retry_uncounted].map(|s| s.contains(&status));
    let has_rule = is_success || is_permanent || is_uncounted;
    let honours_header = is_uncounted || matches!(status, 429 | 503);
    let header = delivered.retry_after.as_deref().filter(|_| honours_header);
    let delay = header.map_or(Some(Span::ZERO), |value| parse_retry_after(value, now));
    let snooze = snooze_delay(delivered).filter(|_| !is_permanent);
    let not_before = snooze.or(delay).unwrap_or_default();
    let kind = delivered.failure.as_ref().map(|failure| failure.kind);
    let verdict = match status {
        _ if is_permanent || kind == Some(FailureKind::AmbiguousPath) => Verdict::Final,
        410 | 489 if !has_rule => Verdict::Final,
        _ => Verdict::Retry { not_before },
    };
    let failed = |result, error| Classification::Failed {
        verdict,
        result,
        error,
    };
    match &delivered.failure {
        Some(DeliveryFailure { kind, text }) => failed(attempt_result(*kind), text.clone()),
        None if is_success => Classification::Done,
        None if !has_rule && status == 202 => Classification::Accepted,
        None if !has_rule && (200..300).contains(&status) => Classification::Done,
        // The attempt's owner turns this into a `Snooze` event if the feature level allows that.
        None if snooze.is_some() => failed(AttemptResult::Snoozed, Snooze::CAUSE.into()),
        None if delivered.snooze.is_some() && !is_permanent => failed(
            AttemptResult::FailedStatus,
            format!("HTTP {status}; Horolog-Snooze needs status 503 and a duration such as 30s"),
        ),
        None if delay.is_none() => failed(
            AttemptResult::FailedStatus,
            format!(
                "HTTP {status}; its Retry-After is neither seconds nor a date, and asks for nothing: {:?}",
                header.unwrap_or_default()
            ),
        ),
        None => {
            let error = match &delivered.location {
                Some(url) => format!("HTTP {status}, a redirect to {url}, which is not followed"),
                None => format!("HTTP {status}"),
            };
            failed(AttemptResult::FailedStatus, error)
        }
    }
}

/// Returns the delay if the response is a valid snooze.
fn snooze_delay(delivered: &DeliveryResult) -> Option<Span> {
    // A bare number would be milliseconds, although in `Retry-After` it is seconds.
    let has_unit = |value: &&str| value.contains(char::is_alphabetic);
    let delay = Span::parse(delivered.snooze.as_deref().filter(has_unit)?).ok()?;
    (delivered.status == SNOOZE_STATUS && delivered.failure.is_none())
        .then(|| delay.min(RETRY_AFTER_MAX))
}

/// Derives the feedback for flow control. A 4xx or a snooze
/// concerns only this request, so the target counts as healthy. A request that was never sent gives no signal.
pub(super) fn feedback(
    delivered: &DeliveryResult,
    rules: &StatusRules,
    took: Duration,
) -> TargetFeedback {
    let kind = delivered.failure.as_ref().map(|failure| failure.kind);
    let (healthy, has_capacity) = match (kind, delivered.status) {
        (None, status) if rules.success.contains(&status) => (Some(true), Some(true)),
        _ if snooze_delay(delivered).is_some() => (Some(true), Some(true)),
        (Some(FailureKind::Denied | FailureKind::AmbiguousPath), _) => (None, None),
        (Some(kind), _) if kind.is_deferral() => (None, None),
        (Some(FailureKind::Handler), 500..) => (Some(false), None),
        (Some(FailureKind::Handler), _) => (Some(true), Some(true)),
        (Some(_), _) | (None, 502..=504) => (Some(false), Some(false)),
        (None, 429) => (Some(true), Some(false)),
        (None, 500..) => (Some(false), None),
        (None, _) => (Some(true), Some(true)),
    };
    let health = TargetHealth {
        succeeded: healthy,
        has_capacity,
    };
    TargetFeedback {
        status: delivered.status,
        connection: delivered.connection,
        unreachable: kind == Some(FailureKind::Connect),
        timed_out: kind == Some(FailureKind::Timeout),
        ..TargetFeedback::new(health, took)
    }
}

fn attempt_result(kind: FailureKind) -> AttemptResult {
    match kind {
        FailureKind::Timeout => AttemptResult::Timeout,
        FailureKind::Connect => AttemptResult::Connect,
        FailureKind::ResourceExhausted => AttemptResult::ResourceExhausted,
        FailureKind::AwaitingCredentials { .. } => AttemptResult::AwaitingCredentials,
        FailureKind::Denied | FailureKind::AmbiguousPath => AttemptResult::Denied,
        FailureKind::Broken => AttemptResult::Broken,
        FailureKind::Handler => AttemptResult::FailedStatus,
    }
}

/// Parses `Retry-After`: seconds, or a date in any of the three HTTP formats (RFC 9110, 5.6.7).
/// Some servers send a Unix time in seconds or milliseconds instead. Returns `None` for anything else.
pub(super) fn parse_retry_after(value: &str, now: Time) -> Option<Span> {
    let value = value.trim();
    let delay = if value.bytes().all(|byte| byte.is_ascii_digit()) && !value.is_empty() {
        // A number that overflows `u64` is capped as well.
        value.parse().map_or(RETRY_AFTER_MAX, |number: u64| {
            if UNIX_SECONDS.contains(&number) {
                Time(number * 1000).since(now)
            } else if UNIX_SECONDS.contains(&(number / 1000)) {
                Time(number).since(now)
            } else {
                Span(number.saturating_mul(1000))
            }
        })
    } else {
        parse_date(value)?.since(now)
    };
    Some(delay.min(RETRY_AFTER_MAX))
}

pub(super) fn parse_date(value: &str) -> Option<Time> {
    if let Ok(date) = httpdate::parse_http_date(value) {
        let since = date.duration_since(SystemTime::UNIX_EPOCH).ok()?;
        return Some(Time(Span::from(since).0));
    }
    // Fall back to RFC 2822 dates, which may have a UTC offset.
    let date = jiff::fmt::rfc2822::parse(value).ok()?;
    u64::try_from(date.timestamp().as_millisecond())
        .ok()
        .map(Time)
}

/// Builds an attempt's outcome event from the details known at its start.
pub(super) struct OutcomeBuilder {
    pub id: AttemptId,
    pub node: NodeId,
    pub started: Time,
    pub queued: Span,
    pub waited_for: Wait,
}

impl OutcomeBuilder {
    /// Builds the outcome of an attempted delivery.
    pub fn delivered(
        self,
        delivery: DeliveryResult,
        rules: &StatusRules,
        is_202_final: bool,
        now: Time,
        metrics: &Metrics,
    ) -> LogEvent {
        let classification = match classify(&delivery, rules, now) {
            Classification::Accepted if is_202_final => Classification::Done,
            other => other,
        };
        let mut end = self.end(now);
        end.status = delivery.status;
        end.answer = delivery.body;
        let (seq, fence) = self.id;
        let node = self.node;
        match classification {
            Classification::Done => {
                metrics.count(AttemptResult::Done);
                let done = Done {
                    seq,
                    fence,
                    node,
                    end,
                };
                done.into()
            }
            Classification::Accepted => {
                metrics.count(AttemptResult::Accepted);
                let accepted = Accepted {
                    seq,
                    fence,
                    node,
                    end,
                };
                accepted.into()
            }
            Classification::Failed {
                verdict,
                result,
                error,
            } => {
                metrics.count(result);
                self.failed(verdict, end, &error)
            }
        }
    }

    /// Builds the outcome of an attempt that did not start before `expires_at`.
    pub fn expired(self, at: Time, metrics: &Metrics) -> LogEvent {
        metrics.count(AttemptResult::Expired);
        let end = self.end(self.started);
        self.failed(Verdict::Expired, end, &format!("not started by {at}"))
    }

    /// Builds the failure event for an attempt that could not start within the retry policy's
    /// `max_age`. No retry is allowed that late, so the task then ends.
    pub fn overdue(self, reason: &str, metrics: &Metrics) -> LogEvent {
        metrics.count(AttemptResult::Expired);
        let end = self.end(self.started);
        let verdict = Verdict::Retry {
            not_before: Span::ZERO,
        };
        self.failed(verdict, end, reason)
    }

    /// Builds the outcome of an attempt whose spec this version cannot decode or execute.
    pub fn unreadable(self, reason: &str, metrics: &Metrics) -> LogEvent {
        metrics.count(AttemptResult::Broken);
        let end = self.end(self.started);
        let verdict = Verdict::Retry {
            not_before: Span::ZERO,
        };
        self.failed(verdict, end, &format!("the task cannot be read: {reason}"))
    }

    fn end(&self, now: Time) -> AttemptEnd {
        AttemptEnd {
            started: self.started,
            ended: now.max(self.started),
            queued: self.queued,
            waited_for: self.waited_for,
            ..AttemptEnd::default()
        }
    }

    fn failed(self, verdict: Verdict, mut end: AttemptEnd, error: &str) -> LogEvent {
        end.error = Some(truncate(error, ERROR_BYTES_MAX));
        let failed = Failed {
            seq: self.id.0,
            fence: self.id.1,
            node: self.node,
            verdict,
            end,
        };
        failed.into()
    }
}

/// Truncates `text` to at most `bytes` bytes, at a character boundary.
pub(super) fn truncate(text: &str, bytes: usize) -> Arc<str> {
    let mut end = text.len().min(bytes);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify(delivered: &DeliveryResult, now: Time) -> Classification {
        super::classify(delivered, &StatusRules::default(), now)
    }

    fn verdict(status: u16, retry_after: Option<&str>) -> Option<Verdict> {
        let delivered = DeliveryResult {
            retry_after: retry_after.map(Into::into),
            ..DeliveryResult::status(status)
        };
        // The current time passed here is 1994-11-06T08:49:37Z.
        match classify(&delivered, Time(784_111_777_000)) {
            Classification::Failed { verdict, .. } => Some(verdict),
            _ => None,
        }
    }

    fn retry(millis: u64) -> Option<Verdict> {
        let not_before = Span(millis);
        Some(Verdict::Retry { not_before })
    }

    #[test]
    fn classifies_status_codes() {
        for ok in [200, 201, 204, 299] {
            assert_eq!(
                classify(&DeliveryResult::status(ok), Time(0)),
                Classification::Done
            );
        }
        assert_eq!(
            classify(&DeliveryResult::status(202), Time(0)),
            Classification::Accepted
        );
        for last in [410, 489] {
            assert_eq!(verdict(last, None), Some(Verdict::Final));
        }
        for again in [301, 302, 307, 400, 401, 404, 408, 429, 500, 502, 503, 599] {
            assert_eq!(verdict(again, None), retry(0), "{again}");
        }
    }

    #[test]
    fn honours_retry_after_on_429_and_503() {
        assert_eq!(verdict(429, Some("7")), retry(7_000));
        assert_eq!(verdict(503, Some(" 120 ")), retry(120_000));
        assert_eq!(verdict(500, Some("7")), retry(0));
        for date in [
            "Sun, 06 Nov 1994 08:50:37 GMT",
            "Sunday, 06-Nov-94 08:50:37 GMT",
            "Sun Nov  6 08:50:37 1994",
            "Sun, 06 Nov 1994 09:50:37 +0100",
        ] {
            assert_eq!(verdict(503, Some(date)), retry(60_000), "{date}");
        }
        assert_eq!(
            verdict(503, Some("Sun, 06 Nov 1994 08:00:00 GMT")),
            retry(0)
        );
        assert_eq!(verdict(503, Some("soon")), retry(0));
        assert_eq!(verdict(503, Some("-5")), retry(0));
        assert_eq!(
            verdict(429, Some("99999999999999")),
            retry(RETRY_AFTER_MAX.0)
        );
    }

    #[test]
    fn snooze_needs_status_503_and_a_duration() {
        let classified = |status, value: &str| {
            let delivered = DeliveryResult {
                retry_after: Some("2".into()),
                snooze: Some(value.into()),
                ..DeliveryResult::status(status)
            };
            let health = feedback(&delivered, &StatusRules::default(), Duration::ZERO).health;
            match classify(&delivered, Time(0)) {
                Classification::Failed { verdict, error, .. } => {
                    (Some(verdict), error, health.succeeded)
                }
                other => panic!("{other:?}"),
            }
        };
        for (value, millis) in [("1500ms", 1500), ("365d", RETRY_AFTER_MAX.0)] {
            let snoozed = (retry(millis), Snooze::CAUSE.into(), Some(true));
            assert_eq!(classified(503, value), snoozed);
        }
        for (status, value, millis) in [(503, "soon", 2000), (503, "30", 2000), (500, "1s", 0)] {
            let (verdict, error, succeeded) = classified(status, value);
            assert_eq!((verdict, succeeded), (retry(millis), Some(false)));
            assert!(error.contains("Horolog-Snooze needs"), "{error}");
        }
    }

    #[test]
    fn reports_invalid_retry_after() {
        let error = |status, value: &str| {
            let delivered = DeliveryResult {
                retry_after: Some(value.into()),
                ..DeliveryResult::status(status)
            };
            match classify(&delivered, Time(0)) {
                Classification::Failed { error, .. } => error,
                other => panic!("{other:?}"),
            }
        };
        for invalid in ["soon", "-5", "1.5", ""] {
            let message = error(503, invalid);
            assert!(
                message.ends_with(&format!("asks for nothing: {invalid:?}")),
                "{message}"
            );
        }
        assert_eq!(error(503, "5"), "HTTP 503");
        assert_eq!(error(500, "soon"), "HTTP 500");
    }

    #[test]
    fn truncated_response_voids_success_but_not_final_status() {
        let half = |status| DeliveryResult {
            status,
            ..DeliveryResult::failed(FailureKind::Broken, "the answer broke off")
        };
        assert!(matches!(
            classify(&half(200), Time(0)),
            Classification::Failed {
                verdict: Verdict::Retry { .. },
                ..
            }
        ));
        assert!(matches!(
            classify(&half(410), Time(0)),
            Classification::Failed {
                verdict: Verdict::Final,
                ..
            }
        ));
    }

    #[test]
    fn truncates_at_char_boundary() {
        assert_eq!(&*truncate("añb", 2), "a");
        assert_eq!(&*truncate("añb", 3), "añ");
        assert_eq!(&*truncate("a", 9), "a");
    }

    #[test]
    fn retry_after_may_be_a_unix_time() {
        let now = Time(1_800_000_000_000);
        for (value, delay) in [
            ("1800000030", 30_000),
            ("1800000000250", 250),
            ("1799999999", 0),
        ] {
            assert_eq!(parse_retry_after(value, now), Some(Span(delay)), "{value}");
        }
    }
}
