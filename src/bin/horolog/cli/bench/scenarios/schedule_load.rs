//! Creates the schedules of `horolog bench schedules`: one per user, with random ids.

use anyhow::{Result, bail};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::cli::bench::cluster::BenchCluster;
use crate::cli::bench::wait::sleep_until;
use crate::cli::client::ApiClient;

/// Concurrent requests to each node.
const CONNECTIONS_PER_NODE: usize = 48;
/// How long a create is retried, for example under backpressure.
const RETRY_FOR: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(100);
const ZONES: [&str; 4] = ["UTC", "Asia/Shanghai", "Europe/Berlin", "America/Sao_Paulo"];

pub fn schedule_id(app: &str, number: u64) -> String {
    let user = xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes());
    format!("{app}.{user:016x}-{number}")
}

/// Returns the timing that spreads schedules evenly over the seconds of an hour.
pub fn hourly(number: u64) -> Value {
    let minute = number / 60 % 60;
    let second = number % 60;
    let zone = ZONES[(number / 3_600) as usize % ZONES.len()];
    json!({ "crons": [format!("{second} {minute} * * * ?")], "zone": zone })
}

/// Creates `count` schedules that call `url`, and returns how long that took.
pub async fn create_schedules(
    target: &BenchCluster,
    (app, url): (&str, &str),
    count: u64,
    timing: impl Fn(u64) -> Value + Send + Sync + 'static,
) -> Result<Duration> {
    let app = app.to_owned();
    let url = url.to_owned();
    let definition = Arc::new(move |number| {
        let mut definition = timing(number);
        definition["id"] = json!(schedule_id(&app, number));
        definition["description"] = json!(format!("Digest for user {number}"));
        definition["labels"] = json!({ "tenant": format!("t{}", number % 1_000) });
        definition["params"] = json!({ "user": number, "template": "digest" });
        definition["target"] = json!({ "http": { "url": url } });
        definition
    });
    let started = Instant::now();
    let next = Arc::new(AtomicU64::new(0));
    let mut clients = JoinSet::new();
    for (_, server) in target.clients()? {
        let server = Arc::new(server);
        for _ in 0..CONNECTIONS_PER_NODE {
            let server = server.clone();
            let next = next.clone();
            let definition = definition.clone();
            clients.spawn(async move {
                loop {
                    match next.fetch_add(1, Ordering::Relaxed) {
                        number if number < count => create(&server, &definition(number)).await?,
                        _ => return anyhow::Ok(()),
                    }
                }
            });
        }
    }
    while let Some(result) = clients.join_next().await {
        result??;
    }
    Ok(started.elapsed())
}

async fn create(server: &ApiClient, definition: &Value) -> Result<()> {
    let deadline = Instant::now() + RETRY_FOR;
    while let Err(error) = server.post("/v1/schedules").json(definition).await {
        if Instant::now() > deadline {
            bail!("cannot create {}: {error:#}", definition["id"]);
        }
        sleep_until(Instant::now() + RETRY_DELAY).await;
    }
    Ok(())
}
