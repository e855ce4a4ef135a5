//! Sample events of every kind, for the golden encoding tests.

use crate::model::event::LogEvent;
use crate::model::event::cluster::{
    AgainV1, AssignV1, FillSetsV1, MakeSetV1, MendV1, PopShardV1, RaiseV1, RetireV1,
};
use crate::model::event::dead_letters::{PurgeTask, RetryDead};
use crate::model::event::flows::{
    CrowdedOut, Defer, Demand, FlowAction, Recall, RetryUncounted, TriggerFlows,
};
use crate::model::event::level::Level;
use crate::model::event::memo::KeepMemoV1;
use crate::model::event::notify::Notify;
use crate::model::event::repair::Repair;
use crate::model::event::schedule_options::{CreateSchedule, RunWithInput, StopSchedule};
use crate::model::event::schedules::{
    Ahead, DeleteScheduleV1, Excluded, FireV1, FireV2, Instead, Observed, PauseScheduleV1,
    PutScheduleV1, RewindV1, RunScheduleV1, Stretch,
};
use crate::model::event::snooze::Snooze;
use crate::model::event::tasks::{
    AcceptedV1, CancelV1, ChangeV1, CompleteV1, DoneV1, FailedV1, LeaseV1, PauseV1, ProgressV1,
    ReplaceV1, ResumeV1, RunV1, StartedV1, SubmitV1, TriggerV1, Verdict,
};
use crate::model::event::upsert::{RequestId, SubmitCondition, SubmitIf, Upsert, UpsertMode};
use crate::model::notification::alert::Alert;
use crate::model::notification::rule_id::RuleId;
use crate::model::primitives::ids::{By, Epoch, Fence, Key, Seq, Shard};
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;
use crate::model::schedule::definition::{CatchUp, Definition, OverlapPolicy};
use crate::model::spec::http::{Body, Http};
use crate::model::spec::next::{Next, Template};
use crate::model::spec::placement::Placement;
use crate::model::spec::retry::{Backoff, Retry};
use crate::model::spec::run_of::{Cause, RunOf};
use crate::model::spec::target::{Handled, Target};
use crate::model::spec::work::Work;
use crate::model::spec::{Spec, When};
use crate::model::task::history::{AttemptEnd, Wait};

fn attempt_end() -> AttemptEnd {
    AttemptEnd {
        started: Time(1_790_000_000_001),
        ended: Time(1_790_000_000_202),
        queued: Span(3),
        waited_for: Wait::Breaker,
        status: 503,
        error: Some("HTTP 503".into()),
        answer: Some("busy".into()),
    }
}

pub(super) fn full_spec() -> Spec {
    let first = Spec {
        target: Target::Http(Http {
            method: Some("PUT".into()),
            url: "https://shop.example/hook".into(),
            headers: [("x-a".to_string(), "1".to_string())].into(),
            body: Body::Json("{\"a\":1}".into()),
            timeout: Some(Span(5_000)),
        }),
        retry: Some(Retry {
            attempts: Some(5),
            backoff: Some(Backoff::List(vec![Span(1), Span(2)])),
            jitter_milli: Some(100),
            max_age: Some(Span(86_400_000)),
        }),
        accept_timeout: Some(Span(60_000)),
        expires_at: Some(Time(1_790_000_100_000)),
        labels: [("order".to_string(), "17".to_string())].into(),
        placement: Some(Placement::label("gpu=yes").unwrap()),
        next: Next::default(),
    };
    let handled = Handled {
        invoke: "stock.take('nails', 2L)".into(),
        params: Some("{\"a\":1}".into()),
        timeout: Some(Span(5_000)),
        run_of: Some(RunOf {
            schedule: "shop.report".into(),
            version: 3,
            planned: Time(1_790_000_000_000),
            cause: Cause::Backfill,
        }),
    };
    let last = Spec {
        target: Target::Handler(handled),
        ..first.clone()
    };
    let template = |id: Option<&str>| Template {
        app: id.map(|_| "bank".into()),
        id: id.map(Into::into),
        delay: Span(5),
        spec: last.encode(),
    };
    let next = Next::new(Some(template(None)), Some(template(Some("alarm"))));
    Spec { next, ..first }
}

/// Returns at least one event of every kind, covering every variant of their fields.
pub(super) fn events() -> Vec<(&'static str, LogEvent)> {
    [
        public_events(),
        flow_events(),
        upsert_events(),
        schedule_option_events(),
        snooze_events(),
        stop_schedule_events(),
        dead_letter_events(),
        notify_events(),
        conditional_submit_events(),
        room_events(),
        crowding_events(),
    ]
    .concat()
}

fn crowding_events() -> Vec<(&'static str, LogEvent)> {
    let retry = RetryUncounted {
        seq: Seq(7),
        fence: Fence {
            epoch: Epoch(2),
            attempt: 3,
        },
        node: 2,
        not_before: Span(30_000),
        end: attempt_end(),
    };
    vec![("crowded-out", CrowdedOut(retry).into())]
}

fn room_events() -> Vec<(&'static str, LogEvent)> {
    let fence = Fence {
        epoch: Epoch(2),
        attempt: 3,
    };
    let attempts = vec![(Seq(7), fence, Time(1_790_000_060_000))];
    let queues = vec![("mail".into(), None), ("sms".into(), Some("shop".into()))];
    vec![
        ("defer", Defer { attempts }.into()),
        ("demand", Demand { queues }.into()),
    ]
}

fn conditional_submit_events() -> Vec<(&'static str, LogEvent)> {
    let event = |(name, replace, condition)| {
        let submit = SubmitV1 {
            key: Key::new("shop", "order-17").unwrap(),
            when: When::Now,
            spec: full_spec().encode(),
            digest: [7; 16],
            by: "token".into(),
        };
        let request = Some(RequestId(5));
        (
            name,
            SubmitIf {
                submit,
                replace,
                request,
                condition,
            }
            .into(),
        )
    };
    let always = UpsertMode::Always {
        max_delay: Some(Span(6)),
    };
    [
        (
            "if-exists",
            Some(UpsertMode::Final),
            SubmitCondition::Exists,
        ),
        (
            "if-version",
            Some(always),
            SubmitCondition::Version(Seq(7), 4),
        ),
        ("repeat", None, SubmitCondition::Repeat { sent_after: 9 }),
    ]
    .map(event)
    .into()
}

fn notify_events() -> Vec<(&'static str, LogEvent)> {
    let notify = |alert: Alert| {
        let submit = SubmitV1 {
            key: Key::new("shop", "notification-1").unwrap(),
            when: When::Now,
            spec: full_spec().encode(),
            digest: [7; 16],
            by: "rule ops".into(),
        };
        let rule = RuleId {
            app: "shop".into(),
            name: "ops".into(),
        };
        (
            alert.condition(),
            Notify {
                rule,
                version: 9,
                number: 2,
                alert,
                firing: true,
                submit,
            }
            .into(),
        )
    };
    [
        Alert::Failures("nightly".into()),
        Alert::ManyFailures,
        Alert::NoSuccess,
        Alert::Backlog,
    ]
    .map(notify)
    .into()
}

fn dead_letter_events() -> Vec<(&'static str, LogEvent)> {
    let key = Key::new("shop", "order-17").unwrap();
    let corrected = RetryDead {
        key: key.clone(),
        if_match: Some((Seq(7), 4)),
        when: When::After(Span(5_000)),
        spec: Some(full_spec().encode()),
        by: "token".into(),
    };
    let unchanged = RetryDead {
        if_match: None,
        when: When::Now,
        spec: None,
        ..corrected.clone()
    };
    let purge = PurgeTask {
        key,
        if_match: Some((Seq(7), 4)),
        by: "token".into(),
    };
    vec![
        ("retry-dead-corrected", corrected.into()),
        ("retry-dead", unchanged.into()),
        ("purge-task", purge.into()),
    ]
}

fn snooze_events() -> Vec<(&'static str, LogEvent)> {
    let snooze = Snooze {
        seq: Seq(7),
        fence: Fence {
            epoch: Epoch(2),
            attempt: 3,
        },
        node: 2,
        delay: Span(30_000),
        end: attempt_end(),
    };
    vec![("snooze", snooze.into())]
}

fn stop_schedule_events() -> Vec<(&'static str, LogEvent)> {
    let stop = StopSchedule {
        id: "shop.report".into(),
        delete: false,
        if_version: Some(3),
        reason: Some("wrong URL".into()),
        by: "token".into(),
    };
    vec![("stop-schedule", stop.into())]
}

fn schedule_option_events() -> Vec<(&'static str, LogEvent)> {
    let create = CreateSchedule {
        put: PutScheduleV1 {
            id: "shop.report".into(),
            create: true,
            if_version: None,
            definition: definition(),
            why: "created".into(),
            by: "token".into(),
        },
        paused: true,
        after: Some(Time(1_790_000_000_000)),
    };
    let run = RunWithInput {
        run: RunScheduleV1 {
            id: "shop.report".into(),
            tag: "4f2a".into(),
            planned: Vec::new(),
            pace: Span::ZERO,
            by: "token".into(),
        },
        version: 3,
        input: r#"{"day":"monday"}"#.into(),
    };
    vec![
        ("create-schedule", create.into()),
        ("run-with-input", run.into()),
    ]
}

fn upsert_events() -> Vec<(&'static str, LogEvent)> {
    let upsert = |mode, request| {
        let submit = SubmitV1 {
            key: Key::new("shop", "order-17").unwrap(),
            when: When::After(Span(5_000)),
            spec: [1, 2, 3].into(),
            digest: [7; 16],
            by: "token".into(),
        };
        LogEvent::Upsert(Upsert {
            submit,
            mode,
            request,
        })
    };
    let max_delay = Some(Span(60_000));
    vec![
        (
            "upsert-final",
            upsert(UpsertMode::Final, Some(RequestId(9))),
        ),
        (
            "upsert-always",
            upsert(UpsertMode::Always { max_delay }, None),
        ),
    ]
}

fn flow_events() -> Vec<(&'static str, LogEvent)> {
    use FlowAction::*;
    let actions = [
        Trigger,
        TriggerAfterBacklog,
        TriggerAfterPause,
        Reindex,
        Promote,
        Expire,
    ];
    let seq = Seq(7);
    let fence = Fence {
        epoch: Epoch(2),
        attempt: 3,
    };
    let trigger = TriggerFlows {
        until: Time(1_790_000_000_349),
        max_timeouts: 1_024,
        tasks: (1..).map(Seq).zip(actions).collect(),
    };
    let recall = Recall {
        attempts: vec![(seq, fence)],
    };
    let retry = RetryUncounted {
        seq,
        fence,
        node: 2,
        not_before: Span(1_000),
        end: attempt_end(),
    };
    vec![
        ("trigger-flows", trigger.into()),
        ("recall", recall.into()),
        ("retry-uncounted", retry.into()),
    ]
}

fn public_events() -> Vec<(&'static str, LogEvent)> {
    let key = || Key::new("shop", "order-17").unwrap();
    let by = || By::from("token");
    let seq = Seq(258);
    let fence = Fence {
        epoch: Epoch(3),
        attempt: 2,
    };
    let node = 2;
    let spec = full_spec().encode();
    let submit = |when| SubmitV1 {
        key: key(),
        when,
        digest: [7; 16],
        spec: spec.clone(),
        by: by(),
    };
    let cancel = CancelV1 {
        key: key(),
        if_match: Some((seq, 9)),
        withdrawn: Some(fence),
        by: by(),
    };
    let change = ChangeV1 {
        key: key(),
        if_match: None,
        withdrawn: None,
        when: Some(When::At(Time(5))),
        spec: Some(spec.clone()),
        by: by(),
    };
    let complete = CompleteV1 {
        key: key(),
        fence: Some(fence.number()),
        asked: Some(fence),
        ok: false,
        error: Some("no stock".into()),
        result: None,
        mark: true,
        by: by(),
    };
    let failed = |verdict| FailedV1 {
        seq,
        fence,
        node,
        verdict,
        end: attempt_end(),
    };
    let not_before = Span(1_500);
    vec![
        ("submit-now", submit(When::Now).into()),
        (
            "submit-at",
            submit(When::At(Time(1_790_000_000_000))).into(),
        ),
        ("submit-after", submit(When::After(Span(1_000))).into()),
        ("cancel", cancel.into()),
        ("change", change.into()),
        (
            "run",
            RunV1 {
                key: key(),
                if_match: None,
                again: true,
                by: by(),
            }
            .into(),
        ),
        ("complete", complete.into()),
        (
            "pause",
            PauseV1 {
                app: "shop".into(),
                reason: Some("maintenance".into()),
                by: by(),
            }
            .into(),
        ),
        (
            "resume",
            ResumeV1 {
                app: "shop".into(),
                by: by(),
            }
            .into(),
        ),
        (
            "trigger",
            TriggerV1 {
                until: Time(1_790_000_000_250),
                max: 8_192,
            }
            .into(),
        ),
        (
            "started",
            StartedV1 {
                node,
                attempts: vec![(seq, fence, Time(7))],
            }
            .into(),
        ),
        (
            "accepted",
            AcceptedV1 {
                seq,
                fence,
                node,
                end: attempt_end(),
            }
            .into(),
        ),
        (
            "done",
            DoneV1 {
                seq,
                fence,
                node,
                end: AttemptEnd::default(),
            }
            .into(),
        ),
        ("failed-retry", failed(Verdict::Retry { not_before }).into()),
        ("failed-final", failed(Verdict::Final).into()),
        ("failed-expired", failed(Verdict::Expired).into()),
        (
            "assign",
            AssignV1 {
                shards: vec![Shard(0), Shard(63)],
                node,
                boot: 4,
                cause: "lease".into(),
                kept: vec![(seq, fence)],
            }
            .into(),
        ),
        (
            "again",
            AgainV1 {
                attempts: vec![(seq, fence)],
                cause: "watchdog".into(),
            }
            .into(),
        ),
        (
            "make_set",
            MakeSetV1 {
                name: "eu".into(),
                total: Some(12),
                by: by(),
            }
            .into(),
        ),
        (
            "fill_sets",
            FillSetsV1 {
                name: Some("eu".into()),
                window: Span(120_000),
                by: by(),
            }
            .into(),
        ),
        (
            "pop_shard",
            PopShardV1 {
                name: "eu".into(),
                by: by(),
            }
            .into(),
        ),
        (
            "raise",
            RaiseV1 {
                level: Level::SCHEDULES,
            }
            .into(),
        ),
        (
            "retire",
            RetireV1 {
                finished_up_to: Time(1),
                dead_up_to: Time(2),
                marks_up_to: Time(3),
                history_up_to: Time(4),
                max: 4_096,
            }
            .into(),
        ),
        (
            "put-schedule",
            PutScheduleV1 {
                id: "shop.report".into(),
                create: false,
                if_version: Some(3),
                definition: definition(),
                why: "changed".into(),
                by: by(),
            }
            .into(),
        ),
        (
            "pause-schedule",
            PauseScheduleV1 {
                id: "shop.report".into(),
                paused: true,
                reason: Some("holidays".into()),
                by: by(),
            }
            .into(),
        ),
        (
            "delete-schedule",
            DeleteScheduleV1 {
                id: "shop.report".into(),
                if_version: None,
                by: by(),
            }
            .into(),
        ),
        (
            "run-schedule",
            RunScheduleV1 {
                id: "shop.report".into(),
                tag: "r1".into(),
                planned: vec![Time(9)],
                pace: Span(100),
                by: by(),
            }
            .into(),
        ),
        (
            "fire",
            FireV1 {
                now: Time(1_790_000_000_000),
                tz: "2026a".into(),
                stretches: vec![Stretch {
                    id: "shop.report".into(),
                    born: 7,
                    version: 2,
                    after: Time(1),
                    until: Time(3),
                    occurrences: vec![(Time(2), Time(3))],
                    next: Some(Time(5)),
                }],
            }
            .into(),
        ),
        (
            "mend",
            MendV1 {
                repairs: vec![
                    Repair::Run {
                        schedule: "shop.report".into(),
                        seq,
                    },
                    Repair::Stray { seq },
                    Repair::Line {
                        schedule: "shop.report".into(),
                        line: 7,
                    },
                    Repair::Wake { seq },
                ],
            }
            .into(),
        ),
        (
            "rewind",
            RewindV1 {
                to: Time(1_790_000_000_000),
                schedules: vec![Ahead {
                    id: "shop.report".into(),
                    born: 7,
                    after: Time(1_790_003_600_000),
                    taken: vec![(2, 720, 99)],
                }],
            }
            .into(),
        ),
        (
            "replace",
            ReplaceV1 {
                submit: submit(When::Now),
            }
            .into(),
        ),
        (
            "keep-memo",
            KeepMemoV1 {
                name: "bridge.orders".into(),
                if_version: 17,
                text: Some("{}".into()),
            }
            .into(),
        ),
        (
            "submit-to-queue",
            SubmitV1 {
                spec: queue_spec().encode(),
                ..submit(When::Now)
            }
            .into(),
        ),
        (
            "lease",
            LeaseV1 {
                node,
                worker: "w-1".into(),
                attempts: vec![(seq, fence)],
            }
            .into(),
        ),
        (
            "progress",
            ProgressV1 {
                seq,
                fence,
                progress: "{}".into(),
            }
            .into(),
        ),
        (
            "fire-observed",
            FireV2 {
                now: Time(1),
                tz: "2026a".into(),
                stretches: vec![Observed {
                    stretch: Stretch {
                        id: "shop.report".into(),
                        born: 7,
                        version: 2,
                        after: Time(1),
                        until: Time(5),
                        occurrences: vec![(Time(2), Time(3)), (Time(4), Time(4))],
                        next: None,
                    },
                    memos: vec![("calendar.holidays".into(), 17)],
                    excluded: vec![
                        excluded(2, Instead::Nothing),
                        excluded(3, Instead::Another),
                        excluded(4, Instead::Later(Time(90))),
                    ],
                }],
            }
            .into(),
        ),
    ]
}

fn queue_spec() -> Spec {
    let work = Work {
        queue: "mail".into(),
        key: Some("customer-7".into()),
        priority: 7,
        payload: Some("{}".into()),
        invoke: Some("demoTask.run(1)".into()),
        timeout: Some(Span(5)),
        run_of: None,
        trace: Some("00-1-2-01".into()),
    };
    Spec {
        target: Target::Queue(work),
        ..full_spec()
    }
}

fn excluded(planned: u64, instead: Instead) -> Excluded {
    Excluded {
        planned: Time(planned),
        calendar: "holidays".into(),
        instead,
    }
}

fn definition() -> Definition {
    Definition {
        plan: r#"{"every":"5s"}"#.into(),
        task: full_spec().encode(),
        invoke: Some("demoTask.run(1)".into()),
        params: Some("{}".into()),
        overlap: OverlapPolicy::QueueAll,
        queue_max: 5,
        catch_up: CatchUp::All {
            window: Span(1_000),
            max: 3,
            pace: Span(10),
        },
        misfire: Span(60_000),
        max_runs: Some(9),
    }
}
