//! Generates random scripts of client, owner and leader actions.

use proptest::prelude::*;

use crate::model::*;
use crate::state::tests;

/// Retry back-off, in milliseconds, of every generated task.
pub(super) const BACKOFF: u64 = 200;

/// Number of distinct task keys that the generated actions use, not counting those reserved for the
/// task group.
pub(super) const KEYS: u8 = 12;
/// The number of the task key reserved for the group task (a task that waits for its members). The
/// members use `MEMBER_KEYS`, which are in the same application.
pub(super) const GROUP_KEY: u8 = 12;
pub(super) const MEMBER_KEYS: [u8; 3] = [14, 16, 18];
/// A generated submit with this `variant` creates a group task, which waits for its member tasks.
pub(super) const GROUP: u8 = 6;
/// A generated submit with this `variant` creates a member of the task group.
pub(super) const MEMBER: u8 = 7;
/// A generated submit with this `variant` puts its task in a worker queue.
pub(super) const QUEUED: u8 = 5;

/// One random action by a client, shard owner or leader. Its small integer fields pick which task
/// key or existing attempt it acts on.
#[derive(Clone, Debug)]
pub(super) enum ScriptAction {
    Submit {
        key: u8,
        due: i64,
        variant: u8,
    },
    /// Submits a group with its members, or finishes a member.
    Grouped {
        kind: u8,
    },
    Cancel {
        key: u8,
        variant: u8,
    },
    Change {
        key: u8,
        due: Option<i64>,
        variant: u8,
    },
    Run {
        key: u8,
        again: bool,
    },
    /// Retries a dead task, if there is one.
    RetryDead {
        pick: u8,
        due: i64,
        variant: u8,
    },
    PurgeTask {
        key: u8,
        variant: u8,
    },
    Complete {
        key: u8,
        ok: bool,
        variant: u8,
    },
    Pause {
        key: u8,
        paused: bool,
    },
    /// Acts on a shard set (a partitioning of tasks for external consumers): creates or deletes it,
    /// makes all its partitions available again, or takes the next one.
    Set {
        kind: u8,
        total: u16,
    },
    Trigger {
        ahead: u64,
        max: u32,
    },
    /// Raises the feature level to `Level::FLOWS` the first time, and later changes a policy or raises it further.
    Policy {
        kind: u8,
    },
    Started {
        pick: u8,
    },
    Report {
        pick: u8,
        kind: u8,
        delay: u64,
    },
    /// A report about an attempt that may already have finished or been superseded.
    LateReport {
        pick: u16,
        kind: u8,
    },
    Assign {
        node: u64,
        part: u8,
    },
    Purge {
        age: u64,
        /// Retention period for archived history.
        history: u64,
        max: u32,
    },
}

/// An action, the clock change before it, and whether it shares a log entry with the next action.
#[derive(Clone, Debug)]
pub(super) struct ScriptStep {
    pub(super) action: ScriptAction,
    pub(super) clock_delta: i64,
    pub(super) batch_with_next: bool,
}

fn action() -> impl Strategy<Value = ScriptAction> {
    let key = 0..KEYS;
    let due = || prop_oneof![4 => -500i64..3_000, 1 => Just(0), 1 => 0i64..20];
    prop_oneof![
        8 => (key.clone(), due(), 0u8..6).prop_map(|(key, due, variant)| ScriptAction::Submit { key, due, variant }),
        4 => (0u8..12).prop_map(|kind| ScriptAction::Grouped { kind }),
        3 => (key.clone(), 0u8..4).prop_map(|(key, variant)| ScriptAction::Cancel { key, variant }),
        3 => (key.clone(), prop::option::of(due()), 0u8..4)
            .prop_map(|(key, due, variant)| ScriptAction::Change { key, due, variant }),
        3 => (key.clone(), any::<bool>()).prop_map(|(key, again)| ScriptAction::Run { key, again }),
        3 => (key.clone(), any::<bool>(), 0u8..4)
            .prop_map(|(key, ok, variant)| ScriptAction::Complete { key, ok, variant }),
        2 => (any::<u8>(), due(), 0u8..6)
            .prop_map(|(pick, due, variant)| ScriptAction::RetryDead { pick, due, variant }),
        1 => (key.clone(), 0u8..4).prop_map(|(key, variant)| ScriptAction::PurgeTask { key, variant }),
        1 => (key, any::<bool>()).prop_map(|(key, paused)| ScriptAction::Pause { key, paused }),
        1 => (0u8..6, 0u16..4).prop_map(|(kind, total)| ScriptAction::Set { kind, total }),
        8 => (0u64..300, 0u32..6).prop_map(|(ahead, max)| ScriptAction::Trigger { ahead, max }),
        3 => any::<u8>().prop_map(|pick| ScriptAction::Started { pick }),
        8 => (any::<u8>(), 0u8..10, 0u64..600)
            .prop_map(|(pick, kind, delay)| ScriptAction::Report { pick, kind, delay }),
        2 => (any::<u16>(), 0u8..10).prop_map(|(pick, kind)| ScriptAction::LateReport { pick, kind }),
        1 => (1u64..4, any::<u8>()).prop_map(|(node, part)| ScriptAction::Assign { node, part }),
        2 => (0u64..40_000, 0u64..80_000, 0u32..4)
            .prop_map(|(age, history, max)| ScriptAction::Purge { age, history, max }),
    ]
}

/// Like [`step`], but with flows.
pub(super) fn flow_step() -> impl Strategy<Value = ScriptStep> {
    (step(), 0u8..100).prop_map(|(step, kind)| match kind {
        0..=12 => ScriptStep {
            action: ScriptAction::Policy { kind },
            ..step
        },
        _ => step,
    })
}

pub(super) fn step() -> impl Strategy<Value = ScriptStep> {
    let clock_delta = prop_oneof![
        6 => 0i64..100,
        6 => 0i64..1_500,
        1 => 20_000i64..45_000,
        1 => -6_000i64..0,
    ];
    (action(), clock_delta, prop::bool::weighted(0.3)).prop_map(
        |(action, clock_delta, batch_with_next)| ScriptStep {
            action,
            clock_delta,
            batch_with_next,
        },
    )
}

/// Returns the maximum number of attempts for the task with `key`. It depends only on the key, so
/// the checker knows the limit whatever else a test changes.
pub(super) fn attempts_of(key: &Key) -> u32 {
    1 + key.id.as_bytes()[0] as u32 % 3
}

pub(super) fn key(n: u8) -> Key {
    let id = char::from(b'a' + n / 2).to_string();
    Key::new(["shop", "bank"][usize::from(n % 2)], &id).unwrap()
}

/// Returns every task key that the generated actions can create, including the keys of follow-up
/// tasks such as `a:done`.
pub(super) fn keys() -> impl Iterator<Item = Key> {
    let ends = ["", ":done", ":dead", ":dead:done"];
    let all = (0..=MEMBER_KEYS[2]).map(key);
    all.flat_map(move |key| {
        ends.map(|end| Key::new(&key.app, &format!("{}{end}", key.id)).unwrap())
    })
}

/// Builds the part of a test task's spec that links it to other tasks. Depending on `variant`, the
/// task gets follow-up tasks (with explicit ids, ids derived from `of`, or follow-ups of their own)
/// or belongs to a group.
fn next(of: &Key, variant: u8) -> Next {
    let template = |id: Option<&Key>, delay, next| {
        let key = id.unwrap_or(of);
        Some(Template {
            app: id.map(|key| key.app.to_string()),
            id: id.map(|key| key.id.to_string()),
            delay: Span(delay),
            spec: Spec {
                next,
                ..spec(key, 0)
            }
            .encode(),
        })
    };
    let other = key((of.id.as_bytes()[0] + 5) % KEYS);
    match variant {
        2 => Next::new(template(None, 0, Next::default()), None),
        4 => {
            let last = Next::new(template(None, 70, Next::default()), None);
            Next::new(
                template(Some(&other), 0, Next::default()),
                template(None, 30, last),
            )
        }
        GROUP => Next::default().grouped(None, Some(2)),
        MEMBER => Next::default().grouped(Some(key(GROUP_KEY).id.to_string()), None),
        _ => Next::default(),
    }
}

pub(super) fn spec(key: &Key, variant: u8) -> Spec {
    let max_age = (variant == 3).then_some(Span(700));
    let retry = Retry {
        attempts: Some(attempts_of(key)),
        backoff: Some(Backoff::Fixed(Span(BACKOFF))),
        jitter_milli: None,
        max_age,
    };
    let spec = tests::with_retry(retry);
    let work = Work {
        queue: key.id.to_string(),
        key: (key.id.len() == 1).then(|| key.app.to_string()),
        priority: key.id.as_bytes()[0] % 10,
        timeout: Some(Span(900)),
        ..Work::default()
    };
    Spec {
        target: match variant {
            QUEUED => Target::Queue(work),
            _ if key.id.len() == 1 => spec.target.clone(),
            // URLs with ids reach the buckets of their path class.
            _ => Target::Http(Http {
                url: format!("http://shop.example/hook/1000{}", variant % 2),
                ..Http::default()
            }),
        },
        accept_timeout: Some(Span(400)),
        labels: [("how".to_string(), variant.to_string())].into(),
        next: next(key, variant),
        ..spec
    }
}
