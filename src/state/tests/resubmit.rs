//! Tests for recognising equivalent submits and for replacing finished tasks.

use super::*;
use crate::model::limits::{ATTEMPTS_DEFAULT, ATTEMPTS_NEW, REPLACE_REPEATED_WITHIN};

/// Builds a submit event as a node does from feature level `Level::DEFAULTS`: with the default
/// attempt limit written into the spec, and a digest that recognises equivalent submits.
fn submit_with_defaults(id: &str, when: When, spec: &Spec) -> Submit {
    Submit {
        digest: spec.clone().content(when),
        spec: spec.clone().with_attempts(ATTEMPTS_NEW).encode(),
        ..submit(id, when, spec)
    }
}

fn replace(submit: Submit) -> Replace {
    Replace { submit }
}

fn is_new(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Task { new, .. } => *new,
        other => panic!("not a task: {other:?}"),
    }
}

/// Builds a submit event as a node does from feature level `Level::SCALE`.
fn submit_deferred(id: &str, when: When, spec: &Spec) -> Submit {
    let (stored, digest) = spec.clone().into_stored(when, ATTEMPTS_NEW, None, true);
    Submit {
        digest,
        spec: stored,
        ..submit(id, when, spec)
    }
}

#[test]
fn deferred_digests_match_like_real_ones_before_and_after_a_change() {
    let when = When::After(Span(5_000));
    let explicit = spec().with_attempts(ATTEMPTS_NEW);
    let other = spec().with_attempts(3);
    // The retry policy is not part of the reconstructed request, so change something that is too.
    let mut relabelled = spec();
    relabelled.labels.insert("changed".into(), "yes".into());
    let builders = [submit_deferred, submit_with_defaults];
    for (first, again) in builders.into_iter().flat_map(|a| builders.map(|b| (a, b))) {
        for mut fx in Fixture::at_each_level_from(Level::SCALE) {
            assert!(is_new(&fx.apply(first("a", when, &spec()))));
            for (new_when, new_spec) in [
                (None, None),
                (Some(When::At(Time(900_000))), None),
                (None, Some(relabelled.encode())),
                (None, Some(other.encode())),
                (None, Some(spec().with_attempts(4).encode())),
            ] {
                let changed = fx.apply(ChangeTask {
                    when: new_when,
                    spec: new_spec,
                    ..change("a")
                });
                assert!(!is_new(&changed));
                for same in [&spec(), &explicit] {
                    assert!(!is_new(&fx.apply(again("a", when, same))));
                }
                for different in [again("a", when, &other), again("a", When::Now, &spec())] {
                    assert_eq!(fx.apply(different), Outcome::Refused(Refusal::Content));
                }
            }
        }
    }
}

#[test]
fn equivalent_submit_matches_task_from_older_level() {
    let mut fx = Fixture::at_level(Level::SCHEDULES);
    let when = When::At(Time(5_000));
    for id in ["a", "changed"] {
        fx.submit_at(id, 5_000);
    }
    fx.apply(ChangeTask {
        spec: Some(with_retry(Retry::default()).encode()),
        ..change("changed")
    });
    fx.apply(Raise {
        level: Level::NEWEST,
    });
    let explicit = spec().with_attempts(ATTEMPTS_DEFAULT);
    for content in [&spec(), &explicit] {
        assert!(!is_new(&fx.apply(submit_with_defaults("a", when, content))));
    }
    assert!(!is_new(&fx.apply(submit_with_defaults(
        "changed",
        when,
        &spec()
    ))));
    let stored = fx.task("a");
    assert_eq!(Spec::decode(&stored.spec).unwrap().retry().attempts(), 3);
    for (id, when, content) in [
        ("a", when, spec().with_attempts(4)),
        ("a", When::Now, spec()),
        ("changed", when, explicit),
    ] {
        let other = fx.apply(submit_with_defaults(id, when, &content));
        assert_eq!(other, Outcome::Refused(Refusal::Content), "{id}");
    }
}

#[test]
fn replaces_only_finished_tasks() {
    for mut fx in Fixture::at_each_level_from(Level::DEFAULTS) {
        let when = When::At(Time(9_000));
        for stage in Stage::ALL {
            let id = stage.name();
            let previous = fx.create_in_stage(id, stage);
            let plain = fx.apply(submit_with_defaults(id, when, &spec()));
            let rejection = if stage.is_final() {
                Refusal::Ended { stage }
            } else {
                Refusal::Content
            };
            assert_eq!(plain, Outcome::Refused(rejection.clone()), "{stage}");
            let expires = Spec {
                expires_at: Some(Time(10_000)),
                ..spec()
            };
            let outcome = fx.apply(replace(submit_with_defaults(id, when, &expires)));
            if !stage.is_final() {
                assert_eq!(outcome, Outcome::Refused(rejection), "{stage}");
                continue;
            }
            let task = expect_task(outcome);
            assert_eq!((task.stage, task.due), (Stage::Scheduled, Time(9_000)));
            let histories = fx.state.histories(&key(id)).unwrap();
            let seqs: Vec<_> = histories.iter().map(|h| (h.task.seq, h.purged)).collect();
            assert_eq!(seqs, [(task.seq, false), (previous.seq, true)]);
            assert_eq!(histories[1].rows.last().unwrap().kind.name(), stage.name());
        }
        // A late result for the replaced task has no effect.
        let mut late = fx.task("done");
        late.seq = fx.state.histories(&key("done")).unwrap()[1].task.seq;
        assert!(matches!(fx.apply(done(&late)), Outcome::Stale { .. }));
        // A completion with the replaced task's fencing token has no effect either.
        for ok in [true, false] {
            let late = Complete {
                fence: Some(late.fence.number()),
                ok,
                ..complete("done")
            };
            let rejection = fx.apply(late);
            assert!(matches!(
                rejection,
                Outcome::Refused(Refusal::StaleFence { .. })
            ));
        }
        fx.trigger(9_000);
        let task = fx.task("done");
        let fence = fx.fence("done");
        assert!(fence.number() > late.fence.number() && fence.attempt == 2);
        let dispatch = |fx: &Fixture| fx.state.dispatch(task.seq, fx.fence("done"));
        assert!(dispatch(&fx).unwrap().unwrap().may_expire);
        fx.apply(Again {
            attempts: vec![(task.seq, fence)],
            cause: "test".into(),
        });
        assert!(dispatch(&fx).unwrap().unwrap().may_expire);
    }
}

#[test]
fn retried_replace_is_idempotent() {
    for mut fx in Fixture::at_each_level_from(Level::DEFAULTS) {
        let request = || replace(submit_with_defaults("a", When::Now, &spec()));
        assert!(is_new(&fx.apply(request())));
        fx.apply(done(&fx.task("a")));
        assert!(
            !is_new(&fx.apply(request())),
            "a retry after a lost response"
        );
        fx.now += REPLACE_REPEATED_WITHIN.0;
        assert!(is_new(&fx.apply(request())));
        let later = || replace(submit_with_defaults("b", When::After(Span(500)), &spec()));
        for _ in 0..3 {
            assert!(
                is_new(&fx.apply(later())),
                "a cancelled task is always replaced"
            );
            fx.apply(cancel("b"));
        }
    }
}

#[test]
fn group_waits_for_replacement_member() {
    for mut fx in Fixture::at_each_level_from(Level::DEFAULTS) {
        let of = |part_of: Option<&str>, waits_for| Spec {
            next: Next::default().grouped(part_of.map(Into::into), waits_for),
            ..spec()
        };
        let hour = When::After(Span::hours(1));
        let group = |id: &str| submit_with_defaults(id, hour, &of(None, Some(2)));
        let member = |id: &str| submit_with_defaults(id, hour, &of(Some("g"), None));
        let left = |fx: &Fixture| fx.task("g").group.unwrap().left();
        fx.apply(group("g"));
        for id in ["a", "b"] {
            assert!(is_new(&fx.apply(member(id))));
        }
        fx.apply(cancel("a"));
        assert_eq!(left(&fx), 1);
        assert!(is_new(&fx.apply(replace(member("a")))));
        assert_eq!(left(&fx), 2, "the group waits for the replacement");
        fx.apply(complete("a"));
        assert_eq!(left(&fx), 1);
        // When a group task is replaced by a new one with the same id, the members of the old group
        // must not count towards the new one.
        fx.apply(cancel("g"));
        assert!(is_new(&fx.apply(replace(group("g")))));
        fx.apply(complete("b"));
        assert_eq!(left(&fx), 2);
        fx.now += REPLACE_REPEATED_WITHIN.0;
        assert!(is_new(&fx.apply(replace(member("b")))));
        fx.apply(complete("b"));
        assert_eq!((left(&fx), fx.stage("g")), (1, Stage::Scheduled));
    }
}

#[test]
fn only_a_replacement_gets_a_new_follow_up_below_level_15() {
    let mut fx = Fixture::at_level(Level::NOTIFICATIONS);
    let then = |id: Option<&str>| Template {
        app: None,
        id: id.map(Into::into),
        delay: Span::ZERO,
        spec: spec().encode(),
    };
    let chain = |id| Spec {
        next: Next::new(Some(then(id)), None),
        ..spec()
    };
    let mut runs = |id: &str, child: &str, chain: &Spec| {
        fx.now += REPLACE_REPEATED_WITHIN.0;
        assert!(is_new(&fx.apply(replace(submit_with_defaults(
            id,
            When::Now,
            chain
        )))));
        fx.apply(done(&fx.task(id)));
        let seq = fx.task(child).seq;
        fx.apply(run_again(id));
        fx.apply(done(&fx.task(id)));
        assert_eq!(fx.task(child).seq, seq, "once for each task");
        fx.apply(done(&fx.task(child)));
        seq
    };
    assert_ne!(
        runs("a", "a:done", &chain(None)),
        runs("a", "a:done", &chain(None))
    );
    let named = chain(Some("x"));
    assert_eq!(
        runs("b", "x", &named),
        runs("c", "x", &named),
        "an explicit id is shared"
    );
}
