//! Tests for lists, counts and reads of evicted tasks.

use super::super::{ListScan, TaskFilter};
use super::*;

fn ids(fx: &Fixture, filter: &TaskFilter) -> Vec<String> {
    let page = fx.state.list(filter, None, 1_000).unwrap();
    page.tasks.iter().map(|t| t.key.id.to_string()).collect()
}

#[test]
fn pages_follow_the_order_of_ids_across_applications() {
    let mut fx = Fixture::new();
    for (app, id) in [("shop", "b"), ("bank", "z"), ("shop", "a"), ("shop-2", "a")] {
        let mut event = submit("x", When::At(Time(9_000)), &spec());
        event.key = Key::new(app, id).unwrap();
        fx.apply(event);
    }
    fx.state.checkpoint_and_evict(|task| &*task.key.id == "a");
    let mut seen = Vec::new();
    let mut after = None;
    loop {
        let page = fx
            .state
            .list(&TaskFilter::default(), after.as_ref(), 1)
            .unwrap();
        seen.extend(page.tasks.iter().map(|t| t.key.to_string()));
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    assert_eq!(seen, ["bank/z", "shop/a", "shop/b", "shop-2/a"]);
    let shop = TaskFilter {
        app: Some("shop".into()),
        ..TaskFilter::default()
    };
    assert_eq!(ids(&fx, &shop), ["a", "b"]);
    let nobody = TaskFilter {
        app: Some("nobody".into()),
        ..TaskFilter::default()
    };
    assert_eq!(ids(&fx, &nobody), [""; 0]);
}

#[test]
fn filters_by_stage_due_time_and_labels() {
    let mut fx = Fixture::new();
    for (id, due, label) in [("a", 3_000, "x"), ("b", 4_000, "y"), ("c", 5_000, "x")] {
        let labels = [("order".to_string(), label.to_string())].into();
        let spec = Spec { labels, ..spec() };
        fx.apply(submit(id, When::At(Time(due)), &spec));
    }
    fx.apply(cancel("b"));
    let all = TaskFilter::default;
    let stage = Some(Stage::Scheduled);
    assert_eq!(ids(&fx, &TaskFilter { stage, ..all() }), ["a", "c"]);
    let labels = vec![("order".into(), "x".into())];
    assert_eq!(ids(&fx, &TaskFilter { labels, ..all() }), ["a", "c"]);
    let labels = vec![("order".into(), "z".into())];
    assert_eq!(ids(&fx, &TaskFilter { labels, ..all() }), [""; 0]);
    let between = TaskFilter {
        due_from: Some(Time(3_000)),
        due_to: Some(Time(5_000)),
        ..all()
    };
    assert_eq!(
        ids(&fx, &between),
        ["a", "b"],
        "from is inclusive, to is exclusive"
    );
}

/// Lists tasks by label. Returns the number of records examined and the ids found.
fn list_by_labels(fx: &Fixture, labels: &[(&str, &str)]) -> (usize, Vec<String>) {
    let filter = TaskFilter {
        labels: labels
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect(),
        ..TaskFilter::default()
    };
    let page = fx.state.list(&filter, None, 1_000).unwrap();
    assert_eq!(page.next, None);
    let ids = page.tasks.iter().map(|task| task.key.id.to_string());
    (page.examined, ids.collect())
}

#[test]
fn label_filter_examines_only_labelled_tasks() {
    let mut fx = Fixture::new();
    let month = 30 * 24 * 3_600_000;
    let labelled = |id: &str, due: u64, labels: &[(&str, &str)]| {
        let labels = labels.iter().map(|(n, v)| (n.to_string(), v.to_string()));
        let labels = labels.collect();
        LogEvent::from(submit(id, When::At(Time(due)), &Spec { labels, ..spec() }))
    };
    let all = ("all", "yes");
    let mut events: Vec<LogEvent> = (0..600)
        .map(|n| labelled(&format!("t{n:03}"), month, &[all]))
        .collect();
    events.extend((0..600).map(|n| labelled(&format!("u{n:03}"), 9_000, &[])));
    // Add two tasks with the rare label `order=17`: one due in a month whose id sorts in the
    // middle, and one due soon whose id sorts last.
    events.push(labelled("t300x", month, &[all, ("order", "17")]));
    events.push(labelled("z", 9_000, &[all, ("order", "17"), ("size", "l")]));
    fx.apply_batch(events);
    for _ in 0..2 {
        let order = ("order", "17");
        let both = vec!["t300x".to_string(), "z".to_string()];
        assert_eq!(list_by_labels(&fx, &[order]), (2, both.clone()));
        // With several labels, the query must scan only the tasks with the rarest one, whatever the
        // order of the labels in the filter.
        assert_eq!(list_by_labels(&fx, &[all, order]), (2, both.clone()));
        assert_eq!(list_by_labels(&fx, &[order, all]), (2, both));
        assert_eq!(list_by_labels(&fx, &[order, ("size", "l"), all]).0, 1);
        assert_eq!(list_by_labels(&fx, &[all]).0, 602);
        // A label must match exactly. Neither a prefix or extension of the value matches, nor
        // `order1=7`, which concatenates to the same text as `order=17`.
        for no in [("order", "1"), ("order", "170"), ("order1", "7"), ("", "")] {
            assert_eq!(list_by_labels(&fx, &[no]), (0, Vec::new()), "{no:?}");
        }
        fx.state.checkpoint_and_evict(|_| true);
    }
}

#[test]
fn label_index_follows_change_and_purge() {
    for evict in [false, true] {
        let mut fx = Fixture::new();
        let with = |value: &str| Spec {
            labels: [("order".to_string(), value.to_string())].into(),
            ..spec()
        };
        for id in ["a", "b"] {
            fx.apply(submit(id, When::At(Time(9_000)), &with("17")));
        }
        let maybe_evict = |fx: &mut Fixture| {
            if evict {
                fx.state.checkpoint_and_evict(|_| true);
            }
        };
        maybe_evict(&mut fx);
        fx.apply(ChangeTask {
            spec: Some(with("18").encode()),
            ..change("a")
        });
        maybe_evict(&mut fx);
        assert_eq!(
            list_by_labels(&fx, &[("order", "17")]),
            (1, vec!["b".into()])
        );
        assert_eq!(
            list_by_labels(&fx, &[("order", "18")]),
            (1, vec!["a".into()])
        );
        fx.apply(cancel("b"));
        maybe_evict(&mut fx);
        assert_eq!(
            list_by_labels(&fx, &[("order", "17")]).0,
            1,
            "it is still kept"
        );
        fx.at(50_000).apply(retire(40_000, 0, 10));
        maybe_evict(&mut fx);
        assert_eq!(list_by_labels(&fx, &[("order", "17")]).0, 0);
        // The id can be reused with different labels.
        fx.apply(submit("b", When::At(Time(90_000)), &with("18")));
        maybe_evict(&mut fx);
        assert_eq!(list_by_labels(&fx, &[("order", "18")]).0, 2);
        fx.apply(ChangeTask {
            spec: Some(spec().encode()),
            ..change("a")
        });
        maybe_evict(&mut fx);
        assert_eq!(
            list_by_labels(&fx, &[("order", "18")]),
            (1, vec!["b".into()])
        );
    }
}

/// Log entries that are applied between two steps of a list query are visible in the rest of the
/// page.
#[test]
fn page_reflects_changes_between_steps() {
    let mut fx = Fixture::new();
    for n in 0..9 {
        fx.submit_at(&format!("t{n}"), 9_000);
    }
    fx.state
        .checkpoint_and_evict(|task| task.seq.0.is_multiple_of(2));
    let all = TaskFilter::default();
    let mut scan = ListScan::new(&all, None, 100);
    let mut slices = 1;
    assert!(!fx.state.list_step(&mut scan).unwrap());
    // In the middle of the list query, cancel one task that it has already read and one that it has
    // not, and submit a new task.
    fx.apply(cancel("t0"));
    fx.apply(cancel("t8"));
    fx.submit_at("t81", 9_000);
    while !fx.state.list_step(&mut scan).unwrap() {
        slices += 1;
    }
    assert!(slices >= 3, "{slices} slices");
    let page = scan.into_page();
    let listed = page.tasks.iter().map(|task| (&*task.key.id, task.stage));
    let expected = ["t0", "t1", "t2", "t3", "t4", "t5", "t6", "t7", "t8", "t81"];
    let expected = expected.map(|id| match id {
        "t8" => (id, Stage::Cancelled),
        _ => (id, Stage::Scheduled),
    });
    assert!(listed.eq(expected), "{:?}", page.tasks);
    assert_eq!((page.examined, page.next), (10, None));
}

/// A list query skips the keys of purged tasks without reading a record. They must still count
/// towards the limit on the work done in one step of the query.
#[test]
fn purged_keys_count_towards_step_size() {
    let mut fx = Fixture::new();
    for n in 0..30 {
        fx.submit_at(&format!("t{n:02}"), 9_000);
        if n < 29 {
            fx.apply(cancel(&format!("t{n:02}")));
        }
    }
    fx.apply(retire(9_000, 0, 100));
    let all = TaskFilter::default();
    let mut scan = ListScan::new(&all, None, 100);
    let mut slices = 1;
    while !fx.state.list_step(&mut scan).unwrap() {
        slices += 1;
    }
    assert!(slices > 5, "{slices} slices");
    assert_eq!(scan.into_page().tasks.len(), 1);
}

#[test]
fn page_stops_at_examined_limit() {
    let mut fx = Fixture::new();
    let count = limits::PAGE_EXAMINED_MAX + 1;
    let events = (0..count).map(|n| submit(&format!("t{n:06}"), When::At(Time(9_000)), &spec()));
    fx.apply_batch(events.map(LogEvent::from).collect());
    let none = TaskFilter {
        stage: Some(Stage::Dead),
        ..TaskFilter::default()
    };
    let page = fx.state.list(&none, None, 10).unwrap();
    assert!(page.tasks.is_empty());
    assert_eq!(page.next, Some(key(&format!("t{:06}", count - 2))));
    let page = fx.state.list(&none, page.next.as_ref(), 10).unwrap();
    assert_eq!((page.tasks.len(), page.next), (0, None));
}

#[test]
fn stats_count_by_stage_and_application() {
    let mut fx = Fixture::new();
    for stage in Stage::ALL.into_iter().rev() {
        fx.create_in_stage(stage.name(), stage);
    }
    fx.create_in_stage("one-more", Stage::Dead);
    assert_eq!(fx.state.total_stats(), [1, 1, 1, 1, 1, 1, 2, 1]);
    fx.state.checkpoint_and_evict(|_| true);
    assert_eq!(
        fx.state.stats(Some("shop")).unwrap(),
        [1, 1, 1, 1, 1, 1, 2, 1]
    );
    assert_eq!(fx.state.stats(Some("bank")).unwrap(), [0; 8]);
}

#[test]
fn evicted_task_reads_the_same() {
    let mut fx = Fixture::new();
    let task = fx.create_in_stage("a", Stage::Retrying);
    let rows = fx.rows("a");
    assert_eq!(fx.state.checkpoint_and_evict(|_| true), 1);
    assert_eq!(fx.task("a"), task);
    assert_eq!(fx.rows("a"), rows);
    assert_eq!(fx.state.task_by_seq(task.seq).unwrap(), Some(task));
    fx.state.audit();
}
