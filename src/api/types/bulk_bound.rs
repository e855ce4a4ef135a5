//! The `as_of` value with which a bulk request is limited to what its dry run has counted.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use utoipa::ToSchema;
use xxhash_rust::xxh3::xxh3_64;

use super::problem::Problem;
use crate::model::{By, Seq, Time};
use crate::state::{DryRunSpan, State};

/// The reason for skipping an item that was created, or began to match, after the dry run.
pub const SKIPPED_NEWER: &str = "newer";

/// When a dry run has read the state. Opaque to clients, and valid on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct BulkBound {
    pub span: DryRunSpan,
    /// The time of the dry run's first request.
    pub time: Time,
    request: BulkDigest,
}

/// A hash of everything in a bulk request that decides which items it affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BulkDigest(u64);

impl BulkDigest {
    /// `selection` holds the filter and the action. The caller is included because a dry run does
    /// not count what its token may not change.
    pub fn new(selection: &Value, change: Option<&RawValue>, by: &By) -> BulkDigest {
        let change = change.map_or("null", RawValue::get);
        let change = serde_json::from_str::<Value>(change).unwrap_or_else(|_| change.into());
        BulkDigest(xxh3_64(format!("{selection} {change} {by}").as_bytes()))
    }
}

impl BulkBound {
    /// Returns the bound of a dry run that starts now.
    pub fn begin(state: &State, time: Time, request: BulkDigest) -> BulkBound {
        let span = state.begin_dry_run();
        BulkBound {
            span,
            time,
            request,
        }
    }

    /// Extends the bound over everything that has been read from `state` so far.
    pub fn extended(mut self, state: &State) -> BulkBound {
        self.span.last = state.applied();
        self
    }

    /// Rejects a bound that this cluster cannot have issued for `request`. Call it after a read
    /// barrier.
    pub fn check(&self, state: &State, request: BulkDigest) -> Result<(), Problem> {
        if self.request != request {
            return Err(Problem::invalid(
                "`as_of` is from a dry run with a different filter, action, change or token; use \
                 the same ones, or repeat the dry run",
            ));
        }
        if self.span.first <= state.applied() {
            Ok(())
        } else {
            Err(Problem::invalid(
                "`as_of` is not from this cluster; repeat the dry run",
            ))
        }
    }
}

impl From<BulkBound> for String {
    fn from(
        BulkBound {
            span,
            time,
            request,
        }: BulkBound,
    ) -> String {
        let (at, seq) = span.watermark;
        let numbers = [span.first, span.last, at.0, seq.0, time.0, request.0];
        numbers.map(|number| format!("{number:x}")).join("-")
    }
}

impl TryFrom<String> for BulkBound {
    type Error = &'static str;

    fn try_from(text: String) -> Result<BulkBound, Self::Error> {
        let numbers = text.split('-').map(|part| u64::from_str_radix(part, 16));
        match numbers.collect::<Result<Vec<_>, _>>().as_deref() {
            Ok(&[first, last, at, seq, time, request]) if first <= last => Ok(BulkBound {
                span: DryRunSpan {
                    first,
                    last,
                    watermark: (Time(at), Seq(seq)),
                },
                time: Time(time),
                request: BulkDigest(request),
            }),
            _ => Err("pass the `as_of` value of the dry run unchanged"),
        }
    }
}

/// A bulk action. Tasks allow `cancel`, `run`, `change`, `done`, `retry` and `purge`. Schedules allow
/// `pause`, `resume`, `run`, `change` and `delete`.
#[derive(ToSchema)]
#[schema(as = Action, rename_all = "snake_case")]
#[expect(
    dead_code,
    reason = "only describes both routes' actions in the OpenAPI document"
)]
pub enum BulkActionSchema {
    Pause,
    Resume,
    Run,
    Change,
    Delete,
    Cancel,
    Done,
    Retry,
    Purge,
}
