//! The same content in other words, and a task in the place of one that has ended.

use super::*;
use crate::model::limits::{ATTEMPTS_DEFAULT, ATTEMPTS_NEW, REPLACE_REPEATED_WITHIN};

impl Desk {
    /// At the level from which defaults are spelled out and ids are planned anew.
    fn newest() -> Desk {
        let mut desk = Desk::new();
        desk.raise();
        desk
    }

    fn raise(&mut self) {
        let level = Level::DEFAULTS;
        self.fold(Raise { level });
    }
}

/// As a node sends it at that level.
fn sent(id: &str, when: When, spec: &Spec) -> Submit {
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

#[test]
fn what_an_older_version_stored_knows_its_repeat_in_any_words() {
    let mut desk = Desk::new();
    let when = When::At(Time(5_000));
    for id in ["a", "changed"] {
        desk.submit_at(id, 5_000);
    }
    desk.fold(ChangeTask {
        spec: Some(with_retry(Retry::default()).encode()),
        ..change("changed")
    });
    desk.raise();
    let spelled = spec().with_attempts(ATTEMPTS_DEFAULT);
    for content in [&spec(), &spelled] {
        assert!(!is_new(&desk.fold(sent("a", when, content))));
    }
    assert!(!is_new(&desk.fold(sent("changed", when, &spec()))));
    let told = desk.task("a");
    assert_eq!(Spec::decode(&told.spec).unwrap().retry().attempts(), 3);
    for (id, when, content) in [
        ("a", when, spec().with_attempts(4)),
        ("a", When::Now, spec()),
        ("changed", when, spelled),
    ] {
        let other = desk.fold(sent(id, when, &content));
        assert_eq!(other, Outcome::Refused(Refusal::Content), "{id}");
    }
}

#[test]
fn a_task_takes_the_place_of_one_that_has_ended() {
    let (mut desk, when) = (Desk::newest(), When::At(Time(9_000)));
    for stage in Stage::ALL {
        let id = stage.name();
        let former = desk.bring(id, stage);
        let plain = desk.fold(sent(id, when, &spec()));
        let refused = match stage.is_final() {
            true => Refusal::Ended { stage },
            false => Refusal::Content,
        };
        assert_eq!(plain, Outcome::Refused(refused.clone()), "{stage}");
        let expires = Spec {
            expires_at: Some(Time(10_000)),
            ..spec()
        };
        let outcome = desk.fold(replace(sent(id, when, &expires)));
        if !stage.is_final() {
            assert_eq!(outcome, Outcome::Refused(refused), "{stage}");
            continue;
        }
        let task = shown(outcome);
        assert_eq!((task.stage, task.due), (Stage::Scheduled, Time(9_000)));
        let told = desk.state.histories(&key(id)).unwrap();
        let seqs: Vec<_> = told.iter().map(|h| (h.task.seq, h.retired)).collect();
        assert_eq!(seqs, [(task.seq, false), (former.seq, true)]);
        assert_eq!(told[1].rows.last().unwrap().kind.name(), stage.name());
    }
    // The late answer of a call that belonged to the former one changes nothing.
    let mut late = desk.task("done");
    late.seq = desk.state.histories(&key("done")).unwrap()[1].task.seq;
    assert!(matches!(desk.fold(done(&late)), Outcome::Stale { .. }));
    // Nor does whoever completes that one by its fence, however often.
    for ok in [true, false] {
        let late = Complete {
            fence: Some(late.fence.number()),
            ok,
            ..complete("done")
        };
        let refused = desk.fold(late);
        assert!(matches!(
            refused,
            Outcome::Refused(Refusal::StaleFence { .. })
        ));
    }
    desk.trigger(9_000);
    let (task, fence) = (desk.task("done"), desk.fence("done"));
    assert!(fence.number() > late.fence.number() && fence.attempt == 2);
    let dispatch = |desk: &Desk| desk.state.dispatch(task.seq, desk.fence("done"));
    assert!(dispatch(&desk).unwrap().unwrap().may_expire);
    desk.fold(Again {
        attempts: vec![(task.seq, fence)],
        cause: "test".into(),
    });
    assert!(dispatch(&desk).unwrap().unwrap().may_expire);
}

#[test]
fn a_repeated_answer_is_told_from_a_new_wish() {
    let mut desk = Desk::newest();
    let wish = || replace(sent("a", When::Now, &spec()));
    assert!(is_new(&desk.fold(wish())));
    desk.fold(done(&desk.task("a")));
    assert!(!is_new(&desk.fold(wish())), "its answer was lost");
    desk.now += REPLACE_REPEATED_WITHIN.0;
    assert!(is_new(&desk.fold(wish())));
    let later = || replace(sent("b", When::After(Span(500)), &spec()));
    for _ in 0..3 {
        assert!(is_new(&desk.fold(later())), "put off again and again");
        desk.fold(cancel("b"));
    }
}

#[test]
fn a_group_waits_for_the_part_that_takes_a_place() {
    let mut desk = Desk::newest();
    let of = |part_of: Option<&str>, waits_for| Spec {
        next: Next::default().grouped(part_of.map(Into::into), waits_for),
        ..spec()
    };
    let hour = When::After(Span::hours(1));
    let group = |id: &str| sent(id, hour, &of(None, Some(2)));
    let part = |id: &str| sent(id, hour, &of(Some("g"), None));
    let left = |desk: &Desk| desk.task("g").group.unwrap().left();
    desk.fold(group("g"));
    for id in ["a", "b"] {
        assert!(is_new(&desk.fold(part(id))));
    }
    desk.fold(cancel("a"));
    assert_eq!(left(&desk), 1);
    assert!(is_new(&desk.fold(replace(part("a")))));
    assert_eq!(left(&desk), 2, "for the new one");
    desk.fold(complete("a"));
    assert_eq!(left(&desk), 1);
    // A new group in its place does not count what was a part of the former.
    desk.fold(cancel("g"));
    assert!(is_new(&desk.fold(replace(group("g")))));
    desk.fold(complete("b"));
    assert_eq!(left(&desk), 2);
    desk.now += REPLACE_REPEATED_WITHIN.0;
    assert!(is_new(&desk.fold(replace(part("b")))));
    desk.fold(complete("b"));
    assert_eq!((left(&desk), desk.stage("g")), (1, Stage::Scheduled));
}

#[test]
fn what_follows_a_former_task_makes_way_for_what_follows_the_new_one() {
    let mut desk = Desk::newest();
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
        desk.now += REPLACE_REPEATED_WITHIN.0;
        assert!(is_new(&desk.fold(replace(sent(id, When::Now, chain)))));
        desk.fold(done(&desk.task(id)));
        let seq = desk.task(child).seq;
        desk.fold(run_again(id));
        desk.fold(done(&desk.task(id)));
        assert_eq!(desk.task(child).seq, seq, "once for each task");
        desk.fold(done(&desk.task(child)));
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
        "one for all"
    );
}
