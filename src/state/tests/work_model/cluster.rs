//! Runs operations on the real state machine, as the API, the leader and an executor would.

use std::collections::BTreeMap;

use super::model::Status;
use super::operations::*;
use crate::model::*;
use crate::state::tests::flows::{next_leader_event, put_memo};
use crate::state::tests::{self as events, Fixture, by, key};
use crate::state::{MemoryStore, State};

/// The milliseconds of a step: more than the leader needs to look at a flow again.
const STEP: u64 = 10_000;

/// The parts of a `webhook-id` that vary for one task id.
pub type WebhookId = (Seq, u64);

pub struct Cluster {
    fx: Fixture,
    options: Options,
    step: u64,
    is_limited: bool,
    /// The last submit of each id that took effect, and the log index before it.
    submits: BTreeMap<Id, (LogEvent, u64)>,
}

fn rule_id() -> RuleId {
    RuleId {
        app: "shop".into(),
        name: "ops".into(),
    }
}

fn at(step: u64) -> When {
    When::At(Time(step * STEP))
}

fn plain_spec(id: Id, payload: u64) -> Spec {
    let backoff = Backoff::Linear {
        first: Span(STEP),
        step: Span(STEP),
        max: Span::days(1),
    };
    Spec {
        target: Target::Http(Http {
            url: url_of(id).into(),
            body: Body::Json(payload.to_string()),
            timeout: Some(Span::hours(1)),
            ..Http::default()
        }),
        labels: [("k".into(), "1".into())].into(),
        ..events::with_retry(Retry {
            attempts: Some(ATTEMPTS),
            backoff: Some(backoff),
            jitter_milli: Some(0),
            max_age: None,
        })
    }
}

impl Cluster {
    pub fn new(options: Options, level: Level) -> Cluster {
        let mut cluster = Cluster {
            fx: Fixture::at_level(level),
            options,
            step: START - 1,
            is_limited: false,
            submits: BTreeMap::new(),
        };
        cluster.fx.now = cluster.step * STEP;
        cluster.put_endpoint();
        let rule = serde_json::json!({ "failures": THRESHOLD, "per_target": options.per_target });
        cluster.commit(put_memo(
            &cluster.fx.state,
            &rule_id().rule_memo(),
            Some(&rule.to_string()),
        ));
        cluster.commit(events::submit("g", at(GROUP_DEADLINE), &cluster.spec("g")));
        cluster
    }

    pub fn observe(&self, id: Id) -> Option<(Status, u64)> {
        let task = self.task(id)?;
        let status = match task.stage {
            Stage::Running => Status::Running,
            Stage::Done => Status::Done,
            Stage::Dead => Status::Dead,
            Stage::Cancelled => Status::Cancelled,
            _ => Status::Waiting(task.at.0 / STEP),
        };
        let Target::Http(Http {
            body: Body::Json(payload),
            ..
        }) = Spec::decode(&task.spec).unwrap().target
        else {
            panic!("{task:?}");
        };
        Some((status, payload.parse().unwrap()))
    }

    pub fn has_history(&self, id: Id) -> bool {
        !self.fx.state.histories(&key(id)).unwrap().is_empty()
    }

    pub fn streaks(&self) -> BTreeMap<String, u32> {
        let streaks = self
            .fx
            .state
            .notification_rule(&rule_id())
            .unwrap()
            .streaks
            .iter();
        let counts = streaks.map(|(name, streak)| (name.clone(), streak.count));
        counts.filter(|(_, count)| *count > 0).collect()
    }

    /// Applies an operation, and starts the attempts that follow. Returns their id and fencing token.
    pub fn apply(&mut self, operation: &Operation) -> Vec<(Id, WebhookId, u64)> {
        self.step += 1;
        self.fx.now = self.step * STEP;
        self.request(*operation);
        let mut deliveries = Vec::new();
        for delay in [0, 1_100, 2_200] {
            self.fx.now = self.step * STEP + delay;
            while let Some(event) = next_leader_event(&mut self.fx.state, self.fx.now, 64) {
                self.commit(event);
            }
        }
        for id in IDS {
            let is_offered = |task: &Task| {
                task.stage == Stage::Triggered && self.fx.state.table.has_attempt(task)
            };
            if let Some(task) = self.task(id).filter(is_offered) {
                let dispatch = self
                    .fx
                    .state
                    .dispatch(task.seq, task.fence)
                    .unwrap()
                    .unwrap();
                deliveries.push((id, (dispatch.seq, dispatch.work), task.fence.number()));
                self.commit(events::started(&task));
            }
        }
        // The audit reads the whole state.
        if self.step.is_multiple_of(8) {
            self.fx.state.audit();
        }
        deliveries
    }

    fn request(&mut self, operation: Operation) {
        match operation {
            Operation::Submit { id, due } => {
                self.submit(id, events::submit(id, at(due), &self.spec(id)).into())
            }
            Operation::Upsert { id, due } => {
                let mode = match topic_of(id) {
                    Topic::Group => UpsertMode::Final,
                    _ => UpsertMode::Always { max_delay: None },
                };
                let submit = events::submit(id, at(due), &self.spec(id));
                self.submit(
                    id,
                    Upsert {
                        submit,
                        mode,
                        request: Some(RequestId(self.step)),
                    }
                    .into(),
                );
            }
            Operation::Repeat(id) => {
                if let Some((event, sent_after)) = self.submits.get(id).cloned() {
                    self.commit(self.as_repeat(event, sent_after));
                }
            }
            Operation::PatchPayload(id) => self.patch(id, None, self.with_new_payload(id)),
            Operation::PatchDue { id, due } => self.patch(id, Some(at(due)), None),
            Operation::PatchLabel(id) => {
                let label =
                    |spec: &mut Spec| drop(spec.labels.insert("n".into(), self.step.to_string()));
                self.patch(id, None, self.edited(id, label));
            }
            Operation::Cancel(id) => drop(self.commit(events::cancel(id))),
            Operation::Run(id) => drop(self.commit(events::run_again(id))),
            Operation::Retry { id, corrected } => {
                self.retry(id, self.with_new_payload(id).filter(|_| corrected))
            }
            Operation::RetryOrdered => ["o3", "o2", "o1"]
                .into_iter()
                .for_each(|id| self.retry(id, None)),
            Operation::Purge(id) => {
                let newest = self
                    .fx
                    .state
                    .histories(&key(id))
                    .unwrap()
                    .into_iter()
                    .next();
                let if_match = newest.map(|history| (history.task.seq, history.task.version));
                self.commit(PurgeTask {
                    key: key(id),
                    if_match,
                    by: by(),
                });
            }
            Operation::Retention => drop(self.commit(events::retire(self.fx.now, self.fx.now, 64))),
            Operation::Respond(id, response) => self.respond(id, response),
            Operation::ChangePolicy => {
                self.is_limited = !self.is_limited;
                self.put_endpoint();
            }
            Operation::Checkpoint { restart: false } => {
                self.fx.state.checkpoint_and_evict(|_| true);
            }
            Operation::Checkpoint { restart: true } => {
                let snapshot = self.fx.state.snapshot_now(b"");
                let store = Box::new(MemoryStore::default());
                self.fx.state = State::restore(&mut &snapshot[..], store).unwrap().0;
            }
        }
    }

    /// Every third submit arrives only as a repeat, because its first try was lost on the way.
    fn submit(&mut self, id: Id, event: LogEvent) {
        let sent_after = self.fx.index;
        let is_upsert = matches!(event, LogEvent::Upsert(_));
        let arrived = match self.step % 3 {
            0 => self.as_repeat(event.clone(), sent_after),
            _ => event.clone(),
        };
        if matches!(self.commit(arrived), Outcome::Task { new, .. } if new || is_upsert) {
            self.submits.insert(id, (event, sent_after));
        }
    }

    fn as_repeat(&self, event: LogEvent, sent_after: u64) -> LogEvent {
        if self.fx.state.level() < Level::WORK_ITEMS {
            return event;
        }
        event.into_repeat(sent_after)
    }

    fn respond(&mut self, id: Id, response: Response) {
        let Some(mut task) = self.task(id).filter(|task| task.stage == Stage::Running) else {
            return;
        };
        task.at = Time(self.fx.now);
        let seq = task.seq;
        let fence = task.fence;
        let node = task.owner;
        let end = events::end(&task, 429);
        self.commit(match response {
            Response::Success => LogEvent::from(events::done(&task)),
            Response::Failure => events::failed(&task).into(),
            Response::Permanent => events::failed_with(&task, Verdict::Final).into(),
            Response::TooManyRequests => RetryUncounted {
                seq,
                fence,
                node,
                not_before: Span::ZERO,
                end,
            }
            .into(),
            Response::Snooze(steps) => {
                Snooze::new(seq, fence, node, Span(steps * STEP), end).into()
            }
        });
    }

    fn patch(&mut self, id: Id, when: Option<When>, spec: Option<Spec>) {
        let spec = spec.map(|spec| spec.encode());
        self.commit(ChangeTask {
            when,
            spec,
            ..events::change(id)
        });
    }

    fn retry(&mut self, id: Id, spec: Option<Spec>) {
        let spec = spec.map(|spec| spec.encode());
        self.commit(RetryDead {
            key: key(id),
            if_match: None,
            when: When::Now,
            spec,
            by: by(),
        });
    }

    fn spec(&self, id: Id) -> Spec {
        let follow_up = |id| Template {
            app: None,
            id: None,
            delay: Span(2 * STEP),
            spec: plain_spec(id, self.step).encode(),
        };
        let next = match id {
            "a" if self.options.has_chain => {
                Next::new(Some(follow_up("a:done")), Some(follow_up("a:dead")))
            }
            "g" => Next::default().grouped(None, Some(2)),
            "m1" | "m2" => Next::default().grouped(Some("g".into()), None),
            _ => Next::default(),
        };
        Spec {
            next,
            ..plain_spec(id, self.step)
        }
    }

    fn with_new_payload(&self, id: Id) -> Option<Spec> {
        self.edited(id, |spec| spec.target = plain_spec(id, self.step).target)
    }

    fn edited(&self, id: Id, edit: impl FnOnce(&mut Spec)) -> Option<Spec> {
        let mut spec = Spec::decode(&self.task(id)?.spec).unwrap();
        edit(&mut spec);
        Some(spec)
    }

    fn put_endpoint(&mut self) {
        let policy = serde_json::json!({
            "url": "http://ordered.example",
            "concurrency": self.is_limited.then_some(8),
            "per_key": { "label": "k", "ordered": true, "block_on_dead": self.options.block_on_dead },
        });
        let name = Endpoint::memo_name("shop", "ordered");
        self.commit(put_memo(&self.fx.state, &name, Some(&policy.to_string())));
    }

    fn task(&self, id: Id) -> Option<Task> {
        self.fx.state.task(&key(id)).unwrap()
    }

    fn commit(&mut self, event: impl Into<LogEvent>) -> Outcome {
        let fx = &mut self.fx;
        fx.index += 1;
        let batch = LogBatch {
            stamp: Time(fx.now),
            now: Time(fx.now),
            events: vec![event.into()],
        };
        fx.state.prepare(&batch).unwrap();
        fx.state.apply(fx.index, batch, &mut Vec::new()).remove(0)
    }
}
