use std::time::{Duration, UNIX_EPOCH};

use horolog_client::model::*;
use horolog_client::{Definition, ErrorKind, Schedules, Worker};
use serde_json::json;

use crate::node::{DEADLINE, Node, own_url};

const HOUR: Duration = Duration::from_secs(3600);

fn later(id: impl ToString) -> Submission {
    Submission::new("shop", Target::for_queue("mail"))
        .id(id.to_string())
        .delay(HOUR)
}

#[tokio::test]
async fn every_field_of_a_task_reaches_the_server() {
    let Node { client, .. } = &Node::start();
    let (url, _receiver) = own_url();
    let due_at = UNIX_EPOCH + Duration::from_millis(4_000_000_000_250);
    let http = Http::new(url)
        .method("PUT")
        .headers([("x-a", "b")])
        .bytes([0xff])
        .timeout(HOUR / 60);
    let queue = Target::for_queue("mail")
        .payload(json!([1]))
        .key("k")
        .priority(9)
        .timeout(HOUR);
    let (first, max) = (HOUR / 60, 25 * HOUR);
    let backoffs = [
        Backoff::Fixed(first),
        Backoff::Linear {
            first,
            step: first,
            max,
        },
        Backoff::Exponential {
            first,
            factor: 3.0,
            max,
        },
        Backoff::List(vec![first, max]),
    ];
    client.submit(later("group").waits_for(4)).await.unwrap();
    for backoff in backoffs {
        let sent = Submission::new("shop", http.clone())
            .due_at(due_at)
            .expires_at(due_at + HOUR)
            .accept_timeout(2 * HOUR)
            .retry(
                Retry::new()
                    .attempts(4)
                    .backoff(backoff)
                    .jitter(0.5)
                    .max_age(max),
            )
            .labels([("a", "b")])
            .placement(Placement::Label("gpu=yes".into()))
            .part_of("group")
            .on_success(Submission::new("", queue.clone()))
            .on_failure(later("undo"));
        let task = client.submit(sent.clone()).await.unwrap();
        assert_eq!(task.target, sent.target);
        assert_eq!((task.due_at, task.expires_at), (due_at, sent.expires_at));
        assert_eq!(
            (Some(task.retry), task.accept_timeout),
            (sent.retry, sent.accept_timeout)
        );
        assert_eq!(
            (task.labels, task.placement, task.part_of),
            (sent.labels, sent.placement, sent.part_of)
        );
        assert_eq!(task.on_success.unwrap().target, queue);
        assert_eq!(task.on_failure.unwrap().delay, Some(HOUR));
    }
    assert_eq!(
        client
            .get("shop", "group")
            .await
            .unwrap()
            .group
            .unwrap()
            .tasks,
        4
    );
}

#[tokio::test]
async fn changes_can_be_conditional() {
    let Node { client, .. } = &Node::start();
    let expiry = std::time::SystemTime::now() + 9 * HOUR;
    let first = client
        .submit(later("a").labels([("old", "1")]).expires_at(expiry))
        .await
        .unwrap();
    let patch = Patch::new()
        .delay(2 * HOUR)
        .target(Target::new().priority(1))
        .expires_at(Update::Remove)
        .labels([("old", None), ("new", Some("2".to_owned()))]);
    let changed = client
        .change("shop", "a", &patch)
        .if_match(&first.etag)
        .await
        .unwrap();
    assert!(changed.due_at > first.due_at && changed.expires_at.is_none());
    assert_eq!(
        (
            changed.target.priority,
            Vec::from_iter(changed.labels.keys())
        ),
        (Some(1), vec![&"new".to_owned()])
    );

    let upsert = client.submit(later("a").replace(Replace::Always));
    for stale in [
        client.change("shop", "a", &patch),
        client.cancel("shop", "a"),
        upsert,
    ] {
        assert_eq!(
            stale.if_match(&first.etag).await.unwrap_err().kind(),
            ErrorKind::Changed
        );
    }
    let waited = client.wait("shop", "a", Duration::from_millis(100)).await;
    assert_eq!(waited.unwrap_err().kind(), ErrorKind::TimedOut);
    client
        .cancel("shop", "a")
        .if_match(changed.etag)
        .await
        .unwrap();
    assert_eq!(
        client.wait("shop", "a", DEADLINE).await.unwrap().stage,
        Stage::Cancelled
    );
    assert!(client.get("shop", "a/../a?").await.is_err());
}

#[tokio::test]
async fn batches_keep_order_and_errors() {
    let Node { client, .. } = &Node::start();
    let padded = |n| {
        let mut task = later(format!("large-{n}"));
        task.target.payload =
            Some(serde_json::from_str(&format!("[\n{:?}\n]", "x".repeat(200_000))).unwrap());
        task
    };
    // More than one batch by count, and then by size.
    let tasks: Vec<_> = (0..1_001).map(later).chain((0..5).map(padded)).collect();
    let stored = client.submit_many(tasks.clone()).await.unwrap();
    assert!(
        stored
            .iter()
            .map(|it| Some(&it.id))
            .eq(tasks.iter().map(|it| it.id.as_ref()))
    );

    let mixed = [
        later(0),
        later("not valid"),
        later(1).labels([("a", "b")]),
        later(2).replace(Replace::Always),
    ];
    let error = client.submit_many(mixed).await.unwrap_err();
    assert!(!error.results[0].as_ref().unwrap().is_new && error.results[3].is_ok());
    let kinds: Vec<_> = error.errors().map(|it| it.kind()).collect();
    assert_eq!(kinds, [ErrorKind::Invalid, ErrorKind::Conflict]);
    assert!(error.to_string().contains("task not valid"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrently_enqueued_payloads_reach_their_handler_unchanged() {
    let Node { client, .. } = &Node::start();
    // A default `max_delay` does not break a plain enqueue, but an explicit one is an error.
    let echo = Definition::<u128>::new("shop", "echo").defaults(|task| task.max_delay(HOUR));
    let error = echo.enqueue(client, &0).max_delay(HOUR).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Invalid);

    let numbers = u128::MAX - 20..=u128::MAX;
    let enqueue = |n| tokio::spawn(echo.enqueue(client, &n).into_future());
    let calls: Vec<_> = numbers.clone().map(enqueue).collect();
    let worker = Worker::builder(client).handle(&echo, |_, n| async move { Ok(n.to_string()) });
    let check = async {
        for (call, n) in calls.into_iter().zip(numbers) {
            let task = client
                .wait("shop", &call.await.unwrap().unwrap().id, DEADLINE)
                .await;
            assert_eq!(task.unwrap().result, Some(n.to_string()));
        }
    };
    worker.build().unwrap().run(check).await.unwrap();
}

#[tokio::test]
async fn every_field_of_a_schedule_is_accepted() {
    let Node { client, .. } = &Node::start();
    let (url, _receiver) = own_url();
    let start = UNIX_EPOCH + Duration::from_secs(4_000_000_000);
    let schedule = |name: &str| Schedule::new(format!("shop.{name}"), Target::for_queue("mail"));
    let mut full = schedule("full")
        .cron("0 9 * * *")
        .zone("Europe/Berlin")
        .params(json!({ "a": 1 }))
        .overlap(Overlap::QueueAll)
        .queue_max(3)
        .catch_up(CatchUp::All {
            window: HOUR,
            max: Some(2),
            pace: None,
        })
        .misfire(HOUR)
        .retry(Retry::new().attempts(2))
        .accept_timeout(HOUR)
        .labels([("a", "b")])
        .placement(Placement::RoundRobin)
        .start(start)
        .end(start + 999 * HOUR)
        .max_runs(5)
        .max_runs_scope("schedule")
        .jitter(HOUR)
        .dialect("unix")
        .day_rule("either")
        .dst(Dst::new().gap("after").overlap("last"))
        .exclude(Exclusions::new().dates(["12-25"]).weekdays(["SUN"]))
        .on_success(later("next"))
        .description("all fields")
        .delete_when_finished(true);
    full.target = Target::new()
        .invoke("a.b()")
        .url(url)
        .headers([("x-a", "b")]);
    full.on_success.as_mut().unwrap().id = None;
    let schedules = Schedules::new("shop")
        .schedule(full)
        .schedule(schedule("at").at(start))
        .schedule(schedule("every").every("2w local").start(start))
        .schedule(schedule("delay").fixed_delay(HOUR).paused(true));
    for expected in [horolog_client::Action::Create, horolog_client::Action::None] {
        let changes = schedules.apply(client).await.unwrap();
        assert_eq!(
            Vec::from_iter(changes.iter().map(|it| it.action)),
            [expected; 4]
        );
    }

    let calendar = schedule("c")
        .cron("@daily")
        .calendars(Calendars::new().except(["missing"]).then("skip"));
    let reserved = schedule("r").cron("@daily").labels([("owner", "other")]);
    for (invalid, reason) in [
        (calendar, "missing"),
        (reserved, "owner"),
        (schedule("at"), "twice"),
    ] {
        let error = schedules
            .clone()
            .schedule(invalid)
            .dry_run(client)
            .await
            .unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}
