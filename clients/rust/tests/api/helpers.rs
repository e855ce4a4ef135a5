//! The helpers in `testing`.

use std::time::Duration;

use horolog_client::model::{Completion, Patch};
use horolog_client::testing::{Attempt, Fake};
use horolog_client::{Client, Definition, ErrorKind, FailureKind, Stage, StopReason, Worker};
use serde::{Deserialize, Serialize};

use crate::node::{DEADLINE, Node};

const HOUR: Duration = Duration::from_secs(3600);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Count {
    n: u32,
}

fn count() -> Definition<Count> {
    Definition::new("shop", "numbers").name("numbers.count")
}

async fn exercise(client: &Client) {
    let count = count().defaults(|task| task.delay(HOUR));
    for _ in 0..2 {
        count
            .enqueue(client, &Count { n: 1 })
            .id("a")
            .await
            .unwrap();
    }
    let conflict = count.enqueue(client, &Count { n: 2 }).id("a").await;
    assert_eq!(
        conflict.unwrap_err().problem_type(),
        Some("content-differs")
    );
    count.upsert(client, "a", &Count { n: 3 }).await.unwrap();

    let batch = ["b", "c"].map(|id| count.submission(&Count { n: 4 }).unwrap().id(id));
    assert!(client.submit_many(batch).await.unwrap()[1].is_new);
    client.cancel("shop", "b").await.unwrap();
    assert_eq!(
        client.wait("shop", "b", DEADLINE).await.unwrap().stage,
        Stage::Cancelled
    );
    let late = client.done("shop", "b", &Completion::new()).await;
    assert_eq!(late.unwrap_err().kind(), ErrorKind::Conflict);
    assert_eq!(
        client.get("shop", "d").await.unwrap_err().kind(),
        ErrorKind::NotFound
    );
}

#[tokio::test]
async fn fake_behaves_like_a_node() {
    let (node, fake) = (Node::start(), Fake::new());
    exercise(&node.client).await;
    let client = fake.client();
    exercise(&client).await;
    assert_eq!(
        Vec::from_iter(fake.enqueued(&count()).iter().map(|it| it.payload.n)),
        [3, 4]
    );
    let done = client
        .done("shop", "c", &Completion::new().result("yes"))
        .await
        .unwrap();
    assert_eq!(
        (done.stage, done.result.as_deref()),
        (Stage::Done, Some("yes"))
    );
    let unsupported = client.change("shop", "a", &Patch::new()).await.unwrap_err();
    assert!(
        unsupported
            .to_string()
            .contains("the fake does not support")
    );
}

#[tokio::test(start_paused = true)]
async fn attempt_runs_middleware_and_handler() {
    let worker = Worker::builder(&Fake::new().client())
        .middleware(|job, next| async move {
            match next.run(job).await {
                Err(failure) if failure.to_string().contains("panicked") => {
                    Ok(Some("caught".into()))
                }
                outcome => outcome,
            }
        })
        .handle(&count(), |job, Count { n }| async move {
            assert_ne!(n, 0);
            job.stopped().await;
            job.set_progress(&(job.attempt(), job.previous_progress()))?;
            Ok(n)
        })
        .build()
        .unwrap();
    let attempt = |n| Attempt::new(&count(), &Count { n });
    assert_eq!(
        attempt(0).run(&worker).await.outcome.unwrap(),
        Some("caught".into())
    );

    let second = attempt(1).number(2).previous_progress("half");
    let finished = second
        .stop_after(HOUR, StopReason::TimedOut)
        .run(&worker)
        .await;
    assert_eq!(
        finished.outcome.unwrap_err().to_string(),
        "timed out after 3600s"
    );
    assert_eq!(finished.progress.unwrap().as_str(), r#"[2,"half"]"#);

    let mut task = count().submission(&Count { n: 1 }).unwrap();
    task.target.params = None;
    let kind = async |task| {
        Attempt::of(task)
            .run(&worker)
            .await
            .outcome
            .unwrap_err()
            .kind()
    };
    assert_eq!(
        kind(task.clone()).await,
        FailureKind::Permanent,
        "the payload does not fit"
    );
    task.target.invoke = None;
    assert_eq!(kind(task).await, FailureKind::Error, "there is no handler");
}
