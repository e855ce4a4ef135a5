//! How nodes treat each kind of event on its way through the log.
//!
//! [`LogEvent::properties`] has no wildcard arm and no defaults, so a new event does not compile
//! until it states who may propose it and whether it may be repeated. Its kind number and feature
//! level are in the table in `mod.rs`.

use super::upsert::RequestId;
use super::{LogEvent, PutSchedule, Submit};
use crate::model::primitives::ids::{By, Key};
use crate::model::schedule::split_schedule_id;

/// A trigger with this many tasks takes milliseconds to apply.
const SLOW_TRIGGER_TASKS: usize = 512;
/// The same for the occurrences of this many schedules.
const SLOW_FIRE_SCHEDULES: usize = 64;

/// What the API, the forwarder and the leader need to know about an event. It borrows from the
/// event, so that reading it does not allocate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EventProperties<'a> {
    pub access: Access<'a>,
    pub repeat: Repeat,
    pub handling: Handling<'a>,
}

/// What a token must cover to propose an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access<'a> {
    /// The event names no principal. A route that proposes it must authorise the caller itself.
    Unchecked,
    /// The whole cluster.
    Cluster { by: &'a By },
    /// `app`, and the applications and queues that `spec` names.
    App {
        by: &'a By,
        app: &'a str,
        /// The encoded spec that the event writes, if any.
        spec: Option<&'a [u8]>,
    },
}

/// Whether an event may be proposed again after its outcome was unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// The state machine deduplicates a repeat, or ignores it as stale.
    Safe,
    /// A repeat could take effect twice, or undo what another client has done in between.
    Unsafe,
}

/// What a node does for an event besides proposing and applying it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handling<'a> {
    Plain,
    /// The event carries a client's new task, which its queue must admit. Implies `FairShare`.
    NewTask {
        submit: &'a Submit,
        may_replace: bool,
        request: Option<RequestId>,
    },
    /// Among submits, the event waits for the turn of its application.
    FairShare,
    /// If the task is already dispatched, its owner must first withdraw the attempt.
    Withdraw,
    /// No client waits for this report on an attempt, so it may linger to share a log entry.
    Report,
    /// The event may take long to apply even if it is small.
    Slow,
    /// The event may change the policy under which tasks are delivered.
    Policy,
}

impl LogEvent {
    /// Inlined, so that a caller computes only the property that it reads.
    #[inline(always)]
    pub(crate) fn properties(&self) -> EventProperties<'_> {
        use Access::{Cluster, Unchecked};
        use Handling::{FairShare, Plain, Policy, Report, Slow, Withdraw};
        use Repeat::{Safe, Unsafe};
        let of = EventProperties::new;
        match self {
            // `LogEvent::into_repeat` keeps a repeated submit from creating a second task.
            LogEvent::Submit(e) => new_task(e, Safe, false, None),
            LogEvent::Replace(e) => new_task(&e.submit, Unsafe, true, None),
            LogEvent::Upsert(e) => {
                // Without a request id, a repeat is new work.
                let repeat = Repeat::safe_if(e.request.is_some());
                new_task(&e.submit, repeat, true, e.request)
            }
            LogEvent::SubmitIf(e) => new_task(&e.submit, Unsafe, true, e.request),

            LogEvent::Cancel(e) => of(task(&e.by, &e.key, None), Unsafe, Withdraw),
            LogEvent::Change(e) => of(task(&e.by, &e.key, e.spec.as_deref()), Unsafe, Withdraw),
            LogEvent::Complete(e) => {
                // A task that awaits its retry keeps its fencing token, so a repeated failure would
                // be accepted too, and would end the task. A repeated success without a fencing
                // token could complete a later run.
                let repeat = Repeat::safe_if(e.ok && e.fence.is_some());
                of(task(&e.by, &e.key, None), repeat, Withdraw)
            }
            LogEvent::Run(e) => of(task(&e.by, &e.key, None), Unsafe, FairShare),
            LogEvent::RetryDead(e) => of(task(&e.by, &e.key, e.spec.as_deref()), Unsafe, FairShare),
            LogEvent::PurgeTask(e) => of(task(&e.by, &e.key, None), Unsafe, Plain),

            LogEvent::Pause(e) => of(app(&e.by, &e.app, None), Unsafe, Plain),
            LogEvent::Resume(e) => of(app(&e.by, &e.app, None), Unsafe, Plain),

            LogEvent::PutSchedule(e) => of(definition(e), Unsafe, FairShare),
            LogEvent::CreateSchedule(e) => of(definition(&e.put), Unsafe, FairShare),
            LogEvent::PauseSchedule(e) => of(schedule(&e.by, &e.id), Unsafe, Plain),
            LogEvent::DeleteSchedule(e) => of(schedule(&e.by, &e.id), Unsafe, Plain),
            LogEvent::StopSchedule(e) => of(schedule(&e.by, &e.id), Unsafe, Plain),
            LogEvent::RunSchedule(e) => of(schedule(&e.by, &e.id), Unsafe, Plain),
            LogEvent::RunWithInput(e) => of(schedule(&e.run.by, &e.run.id), Unsafe, Plain),

            LogEvent::MakeSet(e) => of(Cluster { by: &e.by }, Unsafe, Plain),
            // A repeat would dispatch tasks that no consumer receives, or that one already holds.
            LogEvent::FillSets(e) => of(Cluster { by: &e.by }, Unsafe, Plain),
            LogEvent::PopShard(e) => of(Cluster { by: &e.by }, Unsafe, Plain),

            LogEvent::Started(_)
            | LogEvent::Accepted(_)
            | LogEvent::Done(_)
            | LogEvent::Failed(_)
            | LogEvent::RetryUncounted(_)
            | LogEvent::CrowdedOut(_)
            | LogEvent::Snooze(_) => of(Unchecked, Safe, Report),
            LogEvent::Lease(_) | LogEvent::Progress(_) => of(Unchecked, Safe, Plain),

            LogEvent::KeepMemo(_) => of(Unchecked, Unsafe, Policy),
            LogEvent::Raise(_) => of(Unchecked, Safe, Policy),

            LogEvent::TriggerFlows(e) => leader_batch(e.tasks.len(), SLOW_TRIGGER_TASKS),
            LogEvent::Fire(e) => leader_batch(e.stretches.len(), SLOW_FIRE_SCHEDULES),
            LogEvent::FireObserved(e) => leader_batch(e.stretches.len(), SLOW_FIRE_SCHEDULES),
            LogEvent::Assign(_)
            | LogEvent::Again(_)
            | LogEvent::Recall(_)
            | LogEvent::Defer(_)
            | LogEvent::Retire(_) => of(Unchecked, Safe, Slow),
            LogEvent::Trigger(_)
            | LogEvent::Mend(_)
            | LogEvent::Rewind(_)
            | LogEvent::Demand(_)
            | LogEvent::Notify(_) => of(Unchecked, Safe, Plain),
        }
    }
}

impl<'a> EventProperties<'a> {
    fn new(access: Access<'a>, repeat: Repeat, handling: Handling<'a>) -> EventProperties<'a> {
        EventProperties {
            access,
            repeat,
            handling,
        }
    }

    /// Returns the application whose turn the event waits for, if it has one.
    pub fn fair_share_app(self) -> Option<&'a str> {
        match (self.access, self.handling) {
            (Access::App { app, .. }, Handling::NewTask { .. } | Handling::FairShare) => Some(app),
            _ => None,
        }
    }
}

impl Repeat {
    fn safe_if(is_safe: bool) -> Repeat {
        if is_safe {
            Repeat::Safe
        } else {
            Repeat::Unsafe
        }
    }
}

fn new_task(
    submit: &Submit,
    repeat: Repeat,
    may_replace: bool,
    request: Option<RequestId>,
) -> EventProperties<'_> {
    let access = task(&submit.by, &submit.key, Some(&submit.spec));
    let handling = Handling::NewTask {
        submit,
        may_replace,
        request,
    };
    EventProperties::new(access, repeat, handling)
}

/// Describes work that the leader has planned for `count` tasks or schedules.
fn leader_batch(count: usize, slow_from: usize) -> EventProperties<'static> {
    let handling = if count >= slow_from {
        Handling::Slow
    } else {
        Handling::Plain
    };
    EventProperties::new(Access::Unchecked, Repeat::Safe, handling)
}

fn app<'a>(by: &'a By, app: &'a str, spec: Option<&'a [u8]>) -> Access<'a> {
    Access::App { by, app, spec }
}

fn task<'a>(by: &'a By, key: &'a Key, spec: Option<&'a [u8]>) -> Access<'a> {
    app(by, &key.app, spec)
}

/// A schedule's group is its application.
fn schedule<'a>(by: &'a By, id: &'a str) -> Access<'a> {
    app(by, split_schedule_id(id).0, None)
}

fn definition(put: &PutSchedule) -> Access<'_> {
    let group = split_schedule_id(&put.id).0;
    app(&put.by, group, Some(&put.definition.task))
}
