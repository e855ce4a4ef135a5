//! Schedule definitions and their versions.

use bincode::{Decode, Encode};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

use crate::model::primitives::codec::encode;
use crate::model::primitives::ids::{By, Digest};
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;

/// How to handle an occurrence while the previous run is still in progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OverlapPolicy {
    /// Run concurrently.
    #[default]
    Allow,
    /// Skip the occurrence.
    Skip,
    /// Queue the occurrence. Further occurrences are coalesced with the queued one.
    QueueOne,
    /// Queue every occurrence up to a limit, and skip those beyond it.
    QueueAll,
    /// Cancel the previous run and ignore its outcome.
    CancelRunning,
}

/// How to handle occurrences that could not start on time (misfires).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum CatchUp {
    /// Skip all missed occurrences.
    Skip,
    /// Coalesce the missed occurrences into one run.
    #[default]
    Once,
    /// Run the missed occurrences one by one, `pace` apart. Only the newest `max` are run, and only
    /// those that are at most `window` old.
    All { window: Span, max: u32, pace: Span },
}

/// The user-defined part of a schedule: when it fires and what it runs.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode, Serialize)]
pub struct Definition {
    /// When the schedule runs, as the JSON of a `calendar::PlanSpec`. The state machine does not
    /// interpret the timing rules.
    pub plan: Arc<str>,
    /// The encoded `Spec` of the task that each run creates.
    #[serde(serialize_with = "crate::model::spec::redaction::spec")]
    pub task: Arc<[u8]>,
    /// The handler call that each run makes, such as `bean.method("a", 2L)`, exactly as the user
    /// submitted it. `None` if the schedule has no such call.
    pub invoke: Option<Arc<str>>,
    /// The parameters for the schedule's runs, as the JSON object that the user submitted.
    pub params: Option<Arc<str>>,
    pub overlap: OverlapPolicy,
    /// Maximum number of queued occurrences under [`OverlapPolicy::QueueAll`].
    pub queue_max: u32,
    pub catch_up: CatchUp,
    /// An occurrence that is overdue by more than this counts as missed (a misfire), and `catch_up`
    /// decides whether it runs.
    pub misfire: Span,
    /// Maximum number of runs.
    pub max_runs: Option<u64>,
}

impl Definition {
    /// Returns a hash of all fields.
    pub fn digest(&self) -> Digest {
        let mut digest = Digest::default();
        digest.copy_from_slice(&blake3::hash(&encode(self)).as_bytes()[..16]);
        digest
    }

    /// Returns the approximate size in bytes.
    pub fn bytes(&self) -> usize {
        let texts = [&self.invoke, &self.params];
        let texts = texts.into_iter().flatten().map(|text| text.len());
        self.plan.len() + self.task.len() + texts.sum::<usize>()
    }
}

/// One version of a schedule: a definition and the period in which it applies.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub struct Version {
    pub number: u32,
    pub definition: Definition,
    /// The digest of `definition`.
    pub digest: Digest,
    /// The exclusive start of the period in which this version applies.
    pub from: Time,
    /// The inclusive end of the period in which this version of the schedule applies. Set when a
    /// newer version is added, or when the last run allowed by `max_runs` starts.
    pub until: Option<Time>,
    /// The time at which this version was created.
    pub at: Time,
    /// The log index at which this version was created.
    pub index: u64,
    /// The principal that created this version.
    pub by: By,
    /// Why this version exists, for example `created`, `changed` or `reverted to 3`.
    pub why: Arc<str>,
    /// The number of occurrences processed under this version.
    pub taken: u64,
    /// A checksum of the occurrences processed under this version: the sum of the hashes of their
    /// times. Together with the count `taken`, it lets an audit verify that each occurrence was
    /// processed exactly once, even after old run history entries are evicted.
    pub proof: u64,
    /// The number of runs under this version that count towards `max_runs`.
    pub runs: u64,
}

impl Version {
    /// The `why` of a version that creates its schedule.
    pub(crate) const CREATED: &str = "created";
}

/// Returns the checksum `proof` with the occurrence at time `planned` added to it. The checksum is
/// the sum of the hashes of all processed occurrences; see [`Version::proof`].
pub fn proof_with(proof: u64, planned: Time) -> u64 {
    proof.wrapping_add(xxhash_rust::xxh3::xxh3_64(&planned.0.to_le_bytes()))
}
