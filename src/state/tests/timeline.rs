//! Compares time-ordered lists and forecasts with a scan of every task.

use super::super::{ForecastScan, TaskFilter, TimelineScan};
use super::*;

/// Pages through the time-ordered list of the tasks that match `filter`, and returns each task's
/// (time, sequence number).
fn listed(fx: &Fixture, filter: &TaskFilter, until: u64, limit: usize) -> Vec<(u64, u64)> {
    let mut seen = Vec::new();
    let mut cursor = None;
    loop {
        let mut page = TimelineScan::new(filter, cursor, Time(until), limit).unwrap();
        while !fx.state.timeline_step(&mut page).unwrap() {}
        let page = page.into_page();
        assert!(page.tasks.len() <= limit);
        seen.extend(page.tasks.iter().map(|task| (task.at.0, task.seq.0)));
        cursor = page.next;
        if cursor.is_none() {
            return seen;
        }
    }
}

/// Computes what the time-ordered task list should contain, by scanning every task.
fn expected(fx: &Fixture, filter: &TaskFilter, until: u64) -> Vec<(u64, u64)> {
    let all = fx
        .state
        .list(filter, None, 1_000)
        .unwrap()
        .tasks
        .into_iter();
    let mut positions: Vec<(u64, u64)> = all
        .map(|task| (task.at.0, task.seq.0))
        .filter(|(at, _)| *at < until)
        .collect();
    positions.sort_unstable();
    if filter.stage.is_some_and(Stage::is_final) {
        positions.reverse();
    }
    positions
}

fn forecast(fx: &Fixture) -> Vec<u64> {
    let mut scan = ForecastScan::new(Time(3_000), Span(1_000), 6);
    while !fx.state.forecast_step(&mut scan).unwrap() {}
    let (buckets, until) = scan.into_counts();
    assert_eq!(until, Time(9_000));
    buckets
}

/// Counts the waiting tasks due in each of six one-second buckets starting at 3,000 ms, by scanning
/// every task. This is what the forecast query should return.
fn expected_forecast(fx: &Fixture) -> Vec<u64> {
    let all = fx.state.list(&TaskFilter::default(), None, 1_000).unwrap();
    let mut buckets = vec![0; 6];
    for task in all.tasks.iter().filter(|task| task.stage.is_waiting()) {
        let bucket = task
            .at
            .0
            .checked_sub(3_000)
            .map(|offset| (offset / 1_000) as usize);
        if let Some(bucket) = bucket.and_then(|bucket| buckets.get_mut(bucket)) {
            *bucket += 1;
        }
    }
    buckets
}

/// Compares time-ordered lists with a full scan, for every stage, application and page size.
fn compare(fx: &Fixture, step: &str) {
    for stage in Stage::ALL
        .into_iter()
        .filter(|stage| *stage != Stage::Accepted)
    {
        for (app, until) in [
            (None, u64::MAX),
            (Some("shop"), u64::MAX),
            (Some("bank"), u64::MAX),
            (None, 5_000),
        ] {
            let filter = TaskFilter {
                app: app.map(str::to_owned),
                stage: Some(stage),
                ..TaskFilter::default()
            };
            for limit in [1, 2, 100] {
                let found = listed(fx, &filter, until, limit);
                let wanted = expected(fx, &filter, until);
                assert_eq!(found, wanted, "{step}: {stage:?} {app:?} {until} {limit}");
            }
        }
    }
}

/// Asserts that the query for the number of tasks due per time bucket agrees with a scan of every
/// task. Do not call this between writing and ending a checkpoint: unlike redb, the in-memory store
/// shows the write immediately, so tasks would be counted twice.
fn compare_counts(fx: &Fixture, step: &str) {
    assert_eq!(forecast(fx), expected_forecast(fx), "{step}");
}

#[test]
fn timeline_and_forecast_match_full_scan() {
    let mut fx = Fixture::new();
    for round in 0..3 {
        for stage in Stage::ALL {
            fx.create_in_stage(&format!("{}-{round}", stage.name()), stage);
        }
        for n in 0..5 {
            fx.submit_at(&format!("far-{round}-{n}"), 3_000 + n * 1_100 + round);
        }
        compare(&fx, "in memory");
        compare_counts(&fx, "in memory");
        let checkpoint = fx.state.begin_checkpoint(Vec::new()).unwrap();
        // Make further changes while the checkpoint is in progress; they go to a new in-memory
        // buffer.
        fx.apply(cancel(&format!("far-{round}-1")));
        fx.apply(change_due(&format!("far-{round}-2"), 7_500));
        fx.submit_at(&format!("meanwhile-{round}"), 4_200);
        compare(&fx, "frozen");
        compare_counts(&fx, "frozen");
        checkpoint.write().unwrap();
        compare(&fx, "written");
        fx.state.end_checkpoint().unwrap();
        compare(&fx, "settled");
        compare_counts(&fx, "settled");
        fx.apply(change_due(&format!("far-{round}-3"), 3_100));
        compare(&fx, "changed again");
        compare_counts(&fx, "changed again");
    }
}

#[test]
fn finds_id_prefix_across_applications() {
    let mut fx = Fixture::new();
    for (app, id) in [
        ("shop", "order-1"),
        ("shop", "order-12"),
        ("bank", "order-1"),
        ("bank", "x"),
    ] {
        let mut event = submit("x", When::At(Time(9_000)), &spec());
        event.key = Key::new(app, id).unwrap();
        fx.apply(event);
    }
    let found = |app: Option<&str>, prefix: &str, limit: usize| {
        let filter = TaskFilter {
            app: app.map(str::to_owned),
            ..TaskFilter::default()
        };
        let found = fx.state.find_by_id_prefix(&filter, prefix, limit).unwrap();
        let names = found.iter().flatten().map(|task| task.key.to_string());
        names.collect::<Vec<_>>().join(" ")
    };
    assert_eq!(
        found(None, "order-1", 9),
        "bank/order-1 shop/order-1 shop/order-12"
    );
    assert_eq!(
        found(Some("shop"), "order-1", 9),
        "shop/order-1 shop/order-12"
    );
    assert_eq!(found(None, "order-1", 2), "bank/order-1 shop/order-1");
    assert_eq!(found(None, "rder", 9), "");
}

#[test]
fn attempt_counts_as_delayed_until_started() {
    let mut fx = Fixture::new();
    fx.submit_at("a", 2_000);
    fx.submit_at("b", 2_000);
    fx.trigger(2_000);
    assert_eq!(fx.state.count_delayed(Time(2_000)).unwrap(), (0, false));
    assert_eq!(fx.state.count_delayed(Time(2_001)).unwrap(), (2, false));
    let task = fx.task("a");
    fx.apply(started(&task));
    assert_eq!(fx.state.count_delayed(Time(2_001)).unwrap(), (1, false));
    let minutes: Vec<_> = fx.state.delay_stats().minutes(Time(0)).collect();
    assert_eq!(
        minutes
            .iter()
            .map(|(_, minute)| minute.late[0])
            .sum::<u32>(),
        1
    );
}
