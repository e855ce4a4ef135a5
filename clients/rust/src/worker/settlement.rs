//! The end of an attempt, in the form that the server is told.

use std::time::Duration;

use serde::Serialize;

use super::LEASE_OVERHEAD_BYTES;
use crate::handler::stored_result;
use crate::model::wire;
use crate::{FailureKind, Json, Outcome};

/// Without any field but `lease`, it is a success.
#[derive(Default, Serialize)]
pub(super) struct Settlement {
    pub lease: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    ok: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<Json>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none", with = "wire")]
    retry_after: Option<Duration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    r#final: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    release: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none", with = "wire")]
    snooze: Option<Duration>,
    /// Passed to the next attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub progress: Option<Json>,
    /// The lease is known to be lost. The settlement only frees the key of a cancelled task.
    #[serde(skip)]
    pub expects_loss: bool,
    /// The plain failure that replaces a rejected settlement.
    #[serde(skip)]
    pub is_last_resort: bool,
}

impl Settlement {
    pub fn failure(message: &str) -> Self {
        Self {
            ok: Some(false),
            error: Some(message.to_owned()),
            ..Self::default()
        }
    }

    pub fn release() -> Self {
        Self {
            release: Some(true),
            ..Self::default()
        }
    }

    pub fn is_release(&self) -> bool {
        self.release.is_some()
    }

    pub fn is_success(&self) -> bool {
        self.ok.is_none() && self.snooze.is_none() && !self.is_release()
    }

    /// An upper bound of the encoded size.
    pub fn bytes_max(&self) -> usize {
        let json = [&self.result, &self.progress].into_iter().flatten();
        let error = self.error.as_ref().map_or(0, String::len) * r"\u0000".len();
        LEASE_OVERHEAD_BYTES + json.map(|it| it.as_str().len()).sum::<usize>() + error
    }

    /// What to send after the server has rejected this settlement.
    pub fn replacement(self, reason: &str) -> Self {
        match self.snooze {
            Some(delay) => Self {
                lease: self.lease,
                retry_after: Some(delay),
                progress: self.progress,
                ..Self::failure("snoozed, which this cluster counts as a retry")
            },
            None => Self {
                lease: self.lease,
                is_last_resort: true,
                ..Self::failure(&format!("the server rejected the outcome: {reason}"))
            },
        }
    }
}

impl From<Outcome> for Settlement {
    fn from(outcome: Outcome) -> Self {
        let mut settlement = Self::default();
        let failure = match outcome {
            Ok(result) => {
                // Middleware may have replaced the handler's result with one that is too large.
                settlement.result = result.and_then(|result| stored_result(&result));
                return settlement;
            }
            Err(failure) => failure,
        };
        let mut failed = Self::failure(failure.stored_message());
        match failure.kind() {
            FailureKind::Error => {}
            FailureKind::Retry(delay) => failed.retry_after = Some(delay),
            FailureKind::Permanent => failed.r#final = Some(true),
            FailureKind::Snooze(delay) => {
                settlement.snooze = Some(delay);
                return settlement;
            }
        }
        failed
    }
}
