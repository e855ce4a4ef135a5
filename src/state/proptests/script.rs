//! Turns a random sequence of test actions into encoded log entries for the state machine.

use super::checker::InvariantChecker;
use super::generators::{
    GROUP, GROUP_KEY, KEYS, MEMBER, MEMBER_KEYS, ScriptAction, ScriptStep, key, spec,
};
use super::{State, empty};
use crate::model::*;
use crate::state::tests::{self, assign_all, flows};

/// Converts a sequence of test actions into encoded log entries.
pub(super) fn log(steps: &[ScriptStep]) -> Vec<Vec<u8>> {
    let mut builder = LogBuilder::new();
    steps.iter().for_each(|step| builder.run_step(step));
    builder.commit_entry();
    builder.log
}

/// Turns a submit into one that replaces its task, with options that depend on `choice`.
fn upsert(submit: Submit, choice: i64) -> Upsert {
    Upsert {
        submit,
        mode: match choice % 5 {
            0 => UpsertMode::Final,
            n => UpsertMode::Always {
                max_delay: (n == 1).then_some(Span(500)),
            },
        },
        request: (choice % 7 < 3).then_some(RequestId(choice.unsigned_abs() % 7)),
    }
}

/// Builds a log, applying and checking each entry as it is added.
pub(super) struct LogBuilder {
    pub(super) state: State,
    pub(super) log: Vec<Vec<u8>>,
    pub(super) checker: InvariantChecker,
    pending: Vec<LogEvent>,
    now: u64,
    stamp: u64,
    boot: u64,
    /// Every attempt ever triggered.
    triggered: Vec<(Seq, Fence)>,
}

impl LogBuilder {
    pub(super) fn new() -> LogBuilder {
        let mut builder = LogBuilder {
            state: empty(),
            log: Vec::new(),
            checker: InvariantChecker::default(),
            pending: vec![assign_all(1, 1).into()],
            now: 10_000,
            stamp: 0,
            boot: 1,
            triggered: Vec::new(),
        };
        builder.commit_entry();
        builder
    }

    pub(super) fn run_step(&mut self, step: &ScriptStep) {
        self.now = self.now.saturating_add_signed(step.clock_delta);
        let events = match step.action {
            ScriptAction::Trigger { max, .. } if self.state.has_flows() => Vec::from_iter(
                flows::next_leader_event(&mut self.state, self.now, max as usize + 1),
            ),
            ScriptAction::Grouped { kind } => self.grouped(kind),
            _ => self.event(&step.action).into_iter().collect(),
        };
        self.pending.extend(events);
        if !step.batch_with_next {
            self.commit_entry();
        }
    }

    /// Applies the pending events as one log entry.
    pub(super) fn commit_entry(&mut self) {
        self.stamp = self.stamp.max(self.now);
        let batch = LogBatch {
            stamp: Time(self.stamp),
            now: Time(self.now),
            events: std::mem::take(&mut self.pending),
        };
        self.log.push(batch.encode());
        let index = self.log.len() as u64;
        let triggered_until = self.state.triggered_until();
        self.state.prepare(&batch).unwrap();
        let mut changes = Vec::new();
        let outcomes = self.state.apply(index, batch.clone(), &mut changes);
        for change in &changes {
            if let Change::Triggered { seq, fence, .. } = change {
                self.triggered.push((*seq, *fence));
            }
        }
        self.state.audit();
        // The checker models triggers in one global order.
        if !self.state.has_flows() {
            self.checker
                .check_entry(&self.state, triggered_until, &batch, &outcomes, &changes);
        }
    }

    /// Acts as the leader, the receivers and the workers until all tasks have finished.
    pub(super) fn drain(&mut self) {
        self.commit_entry();
        self.pending = ["shop", "bank"].map(|app| tests::resume(app).into()).into();
        self.pending.extend(self.policy(4));
        self.pending.extend(self.policy(5));
        for _ in 0..1_000 {
            self.commit_entry();
            if let Some(task) = self.pick_open(0) {
                self.pending.push(tests::done(&task).into());
            } else if let Some(event) = flows::next_leader_event(&mut self.state, self.now, 4) {
                self.pending.push(event);
            } else if let Some(at) = self.state.next_trigger_at()
                && self.state.backlog_and_flows().1 > 0
            {
                self.now = at.0;
            } else {
                break;
            }
        }
        let counts = self.state.total_stats();
        let unfinished = Stage::ALL.into_iter().filter(|stage| !stage.is_final());
        assert_eq!(
            unfinished.map(|stage| counts[stage as usize]).sum::<u64>(),
            0,
            "{counts:?}"
        );
        assert_eq!(self.state.backlog_and_flows(), (0, 0));
    }

    fn policy(&self, kind: u8) -> Option<LogEvent> {
        if !self.state.has_flows() {
            return Some(flows::raise().into());
        }
        let origin = Endpoint::memo_name("shop", "origin");
        let hook = Endpoint::memo_name("shop", "hook");
        let (name, text) = match kind {
            0 => (
                &*origin,
                Some(r#"{"url":"http://shop.example","concurrency":1}"#),
            ),
            1 | 2 => (
                &*origin,
                Some(r#"{"url":"http://shop.example","per_key":{"label":"how","ordered":true}}"#),
            ),
            3 => (
                &*hook,
                Some(
                    r#"{"url":"http://shop.example/hook","paused":{"since":"2026-01-01T00:00:00Z","by":"me"}}"#,
                ),
            ),
            4 => (&*hook, None),
            5 => (&*origin, None),
            6 => (&*hook, Some(r#"{"url":"http://shop.example/other"}"#)),
            7 | 8 => ("queue.a", Some(r#"{"per_key":{"ordered":true}}"#)),
            9 => ("queue.a", None),
            10 if self.state.level() >= Level::WORK_ITEMS => (
                &*origin,
                Some(
                    r#"{"url":"http://shop.example","per_key":{"label":"how","ordered":true,"block_on_dead":true}}"#,
                ),
            ),
            11 if self.state.level() >= Level::WORK_ITEMS => {
                let queues = vec![("a".into(), None), ("b".into(), Some("shop".into()))];
                return Some(Demand { queues }.into());
            }
            _ => {
                let level = Level::NEWEST;
                return Some(Raise { level }.into());
            }
        };
        Some(flows::put_memo(&self.state, name, text).into())
    }

    fn event(&mut self, action: &ScriptAction) -> Option<LogEvent> {
        let by = tests::by();
        Some(match *action {
            ScriptAction::Submit {
                key: n,
                due,
                variant,
            } => match self.submit(key(n), due, variant) {
                LogEvent::Submit(submit) if self.state.has_flows() && due % 2 == 1 => {
                    upsert(submit, due).into()
                }
                event if self.state.level() >= Level::WORK_ITEMS && due % 4 == 0 => {
                    event.into_repeat(self.state.applied().saturating_sub(variant.into()))
                }
                event => event,
            },
            ScriptAction::Grouped { .. } => return None,
            ScriptAction::Policy { kind } => self.policy(kind)?,
            ScriptAction::Cancel { key: n, variant } => LogEvent::from(Cancel {
                key: key(n),
                if_match: self.if_match(n, variant),
                withdrawn: self.withdrawn(n, variant),
                by,
            }),
            ScriptAction::Change {
                key: n,
                due,
                variant,
            } => LogEvent::from(ChangeTask {
                key: key(n),
                if_match: self.if_match(n, variant),
                withdrawn: self.withdrawn(n, variant),
                when: due.map(|due| self.when(due, variant)),
                spec: (variant > 1).then(|| spec(&key(n), variant).encode()),
                by,
            }),
            ScriptAction::Run { key: n, again } => LogEvent::from(Run {
                key: key(n),
                if_match: None,
                again,
                by,
            }),
            ScriptAction::RetryDead { pick, due, variant } => {
                let n = self.pick_dead(pick).unwrap_or(pick % KEYS);
                LogEvent::from(RetryDead {
                    key: key(n),
                    if_match: self.if_match(n, variant),
                    when: self.when(due, variant),
                    spec: (variant > 1).then(|| spec(&key(n), variant).encode()),
                    by,
                })
            }
            ScriptAction::PurgeTask { key: n, variant } => LogEvent::from(PurgeTask {
                key: key(n),
                if_match: self.if_match(n, variant),
                by,
            }),
            ScriptAction::Complete {
                key: n,
                ok,
                variant,
            } => self.complete(n, ok, variant),
            ScriptAction::Pause { key: n, paused } => {
                if paused {
                    tests::pause(&key(n).app).into()
                } else {
                    tests::resume(&key(n).app).into()
                }
            }
            ScriptAction::Set { kind, total } => {
                let name = "eu".into();
                match kind {
                    0 => LogEvent::from(MakeSet {
                        name,
                        total: (total > 0).then_some(total),
                        by,
                    }),
                    2 if total % 3 == 0 => LogEvent::from(Raise {
                        level: Level(total),
                    }),
                    1 | 2 => LogEvent::from(FillSets {
                        name: (kind == 1).then_some(name),
                        window: Span(u64::from(total) * 1_000),
                        by,
                    }),
                    _ => LogEvent::from(PopShard { name, by }),
                }
            }
            ScriptAction::Trigger { ahead, max } => tests::trigger(self.now + ahead, max).into(),
            ScriptAction::Started { pick } => match self.pick_open(pick)? {
                task if is_fetched(&task.spec) => self.lease(&task, pick).into(),
                task => tests::started(&task).into(),
            },
            ScriptAction::Report { pick, kind, delay } => {
                self.report(&self.pick_open(pick)?, kind, delay)
            }
            ScriptAction::LateReport { pick, kind } => {
                self.report(&self.pick_any_attempt(pick)?, kind, 0)
            }
            ScriptAction::Assign { node, part } => self.assign(node, part),
            ScriptAction::Purge { age, history, max } => {
                let mut event = tests::retire(self.now.saturating_sub(age), self.now / 2, max);
                event.history_up_to = Time(self.now.saturating_sub(history));
                event.into()
            }
        })
    }

    fn when(&self, due: i64, variant: u8) -> When {
        match variant {
            0 => When::After(Span(due.unsigned_abs())),
            1 if due < 0 => When::Now,
            // Round the due time to 50 ms, so that several tasks often share one.
            _ => When::At(Time(self.now.saturating_add_signed(due) / 50 * 50)),
        }
    }

    fn submit(&self, key: Key, due: i64, variant: u8) -> LogEvent {
        // Derive the spec from the key and `variant` alone, so that some submits exactly repeat an
        // earlier one. Copying the earlier submit is not an option, because the state does not
        // return its original content.
        let mut spec = spec(&key, variant);
        if self.state.has_flows() && due % 3 == 0 {
            spec.expires_at = Some(Time(self.now + 2_000));
        }
        let when = match variant {
            5 => When::Now,
            // This task waits for a task group. Delay it, so that some of the group's members
            // finish before it is due.
            _ if spec.next.waits_for.is_some() => When::After(Span::seconds(15)),
            _ => self.when(due, variant),
        };
        let encoded = spec.encode();
        let digest = Spec::digest(&encoded, when);
        LogEvent::from(Submit {
            key,
            when,
            spec: encoded,
            digest,
            by: tests::by(),
        })
    }

    fn grouped(&self, kind: u8) -> Vec<LogEvent> {
        let part = MEMBER_KEYS[usize::from(kind) % MEMBER_KEYS.len()];
        match kind {
            0..=3 => {
                let parts = MEMBER_KEYS.map(|part| self.submit(key(part), 400, MEMBER));
                let group = self.submit(key(GROUP_KEY), 0, GROUP);
                [group].into_iter().chain(parts).collect()
            }
            4..=10 => vec![self.complete(part, kind != 7, 0)],
            _ => vec![LogEvent::from(Cancel {
                key: key(part),
                if_match: None,
                withdrawn: self.withdrawn(part, 0),
                by: tests::by(),
            })],
        }
    }

    fn complete(&self, n: u8, ok: bool, variant: u8) -> LogEvent {
        let key = key(n);
        let asked = self.withdrawn(n, variant);
        let fence = self
            .state
            .task(&key)
            .unwrap()
            .map(|task| task.fence.number());
        LogEvent::from(Complete {
            key,
            fence: match variant {
                1 => fence,
                2 => fence.map(|number| number ^ 1),
                _ => None,
            },
            asked,
            ok,
            error: None,
            result: None,
            mark: variant == 3,
            by: tests::by(),
        })
    }

    fn report(&self, task: &Task, kind: u8, delay: u64) -> LogEvent {
        let not_before = Span(if kind == 5 { delay } else { 0 });
        let mut event = tests::failed_with(task, Verdict::Retry { not_before });
        // Simulate clock skew: the end time may be in the leader's past or future.
        event.end.ended = Time((self.now + delay).saturating_sub(300));
        match kind {
            7 if is_fetched(&task.spec) => LogEvent::from(Progress {
                seq: task.seq,
                fence: task.fence,
                progress: "{}".into(),
            }),
            8 if self.state.has_flows() => {
                let retry = RetryUncounted {
                    seq: task.seq,
                    fence: task.fence,
                    node: task.owner,
                    not_before: Span(delay),
                    end: event.end,
                };
                if self.state.level() >= Level::ISOLATION && delay.is_multiple_of(2) {
                    CrowdedOut(retry).into()
                } else {
                    retry.into()
                }
            }
            9 if self.state.has_flows() => LogEvent::from(crate::model::Snooze {
                seq: task.seq,
                fence: task.fence,
                node: task.owner,
                delay: Span(delay),
                end: event.end,
            }),
            0 | 1 => tests::done(task).into(),
            2 | 3 => tests::accepted(task).into(),
            4 => tests::failed_with(task, Verdict::Expired).into(),
            6 => tests::failed_with(task, Verdict::Final).into(),
            _ => event.into(),
        }
    }

    fn assign(&mut self, node: u64, part: u8) -> LogEvent {
        self.boot += 1;
        let mut event = assign_all(node, self.boot);
        event
            .shards
            .retain(|shard| part < 100 || shard.0 % 7 == u16::from(part) % 7);
        let picked = [self.pick_open(part), self.pick_any_attempt(u16::from(part))];
        let picked = picked.into_iter().flatten().map(|t| (t.seq, t.fence));
        let picked: Vec<_> = picked.collect();
        match part % 3 {
            0 => event.kept = picked,
            1 if self.state.level() >= Level::WORK_ITEMS && !part.is_multiple_of(4) => {
                let until = Time(self.now + 50 * u64::from(part));
                let attempts = picked.into_iter();
                let attempts = attempts.map(|(seq, fence)| (seq, fence, until)).collect();
                return Defer { attempts }.into();
            }
            1 => {
                let cause = "watchdog".into();
                let attempts = picked;
                return Again { attempts, cause }.into();
            }
            _ => {}
        }
        event.into()
    }

    /// Picks the key number of a dead task.
    fn pick_dead(&self, pick: u8) -> Option<u8> {
        let stage = |n: u8| Some(self.state.task(&key(n)).unwrap()?.stage);
        let mut keys = (0..KEYS).map(|n| (n + pick % KEYS) % KEYS);
        keys.find(|n| stage(*n) == Some(Stage::Dead))
    }

    /// Picks a task that has an unfinished attempt.
    fn pick_open(&self, pick: u8) -> Option<Task> {
        let mut open: Vec<Seq> = self.state.table.open().keys().map(|(_, s)| *s).collect();
        open.extend(self.state.queues().flat_map(|(_, queue)| queue.all()));
        let seq = open.get(usize::from(pick) % open.len().max(1))?;
        self.state.task_by_seq(*seq).unwrap()
    }

    /// Builds an event that leases `task` to a worker. It usually comes from the node that owns the
    /// queue, and sometimes from another node.
    fn lease(&self, task: &Task, pick: u8) -> Lease {
        let queue = Ticket::of(&task.spec).unwrap().queue;
        Lease {
            node: self.state.queue_owner_node(queue) + u64::from(pick.is_multiple_of(5)),
            worker: "w".into(),
            attempts: vec![(task.seq, task.fence)],
        }
    }

    fn pick_any_attempt(&self, pick: u16) -> Option<Task> {
        let (seq, fence) = *self
            .triggered
            .get(usize::from(pick) % self.triggered.len().max(1))?;
        let task = self.state.task_by_seq(seq).unwrap()?;
        Some(Task { fence, ..task })
    }

    fn withdrawn(&self, n: u8, variant: u8) -> Option<Fence> {
        let task = self.state.task(&key(n)).unwrap()?;
        let late = variant == 3 && n.is_multiple_of(4);
        (variant > 0 && (late || task.stage == Stage::Triggered)).then_some(task.fence)
    }

    fn if_match(&self, n: u8, variant: u8) -> Option<(Seq, u32)> {
        let task = self.state.task(&key(n)).unwrap()?;
        match variant {
            2 => Some((task.seq, task.version)),
            3 if n.is_multiple_of(4) => Some((task.seq, task.version + 1)),
            _ => None,
        }
    }
}
