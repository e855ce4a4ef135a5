//! A test client that takes backups while faults are injected, and afterwards inspects the clusters
//! restored from them.
//!
//! Each restore is recorded as one `restore` line in `clients.ndjson`. It has the time at which the
//! backup was requested (`sent`), and either an `error` or the backup's log `index` and the result
//! of [`inspect`].

use serde_json::{Value, json};

use super::queue_workers::{APP, QUEUES};
use super::{Env, Phase, Request};

pub const PATH: &str = "/v1/backup";
/// Timeout of a backup request, which has to wait for a checkpoint.
const BACKUP_TIMEOUT_MS: u64 = 10_000;
/// How long to poll a restored cluster to verify that it leases no task while paused.
const PAUSED_WAIT_MS: u64 = 300;

pub struct Backup {
    sent_us: u64,
    pub bytes: Vec<u8>,
}

impl Backup {
    /// Builds the JSON line that describes the restore of this backup for the checkers. `restored`
    /// is the backup's log index and the result of [`inspect`], or an error.
    pub fn record(&self, restored: Result<(u64, Value), String>) -> Value {
        let mut record = match restored {
            Ok((index, mut found)) => {
                found["index"] = json!(index);
                found
            }
            Err(error) => json!({ "error": error }),
        };
        record["type"] = json!("restore");
        record["sent"] = json!(self.sent_us);
        record
    }
}

/// Takes backups during the run. Returns the last one and a randomly chosen earlier one.
pub(super) async fn take(env: &mut impl Env) -> Vec<Backup> {
    let mut earlier = None;
    let mut last = None;
    let mut count = 0;
    env.sleep_between(3_000, 7_000).await;
    while env.phase() == Phase::Load || (last.is_none() && env.phase() == Phase::Drain) {
        let sent_us = env.now_us();
        let request = Request {
            timeout_ms: BACKUP_TIMEOUT_MS,
            ..Request::get(PATH)
        };
        let Some(response) = env.send(request).await.filter(|r| r.status == 200) else {
            env.sleep_between(100, 500).await;
            continue;
        };
        let bytes = response.body;
        let previous = last.replace(Backup { sent_us, bytes });
        if count > 0 && env.below(count) == 0 {
            earlier = previous;
        }
        count += 1;
        env.sleep_between(4_000, 16_000).await;
    }
    earlier.into_iter().chain(last).collect()
}

/// Inspects a restored cluster, and returns an object with these fields:
///
/// * `tasks`, `apps`, `schedules`: its tasks, paused applications and schedules.
/// * `leased`: the tasks that it leased while paused.
/// * `fence`: the fencing token of a new task after a resume.
///
/// # Errors
/// Names the request that did not succeed within the timeout.
pub async fn inspect(env: &mut impl Env, timeout_ms: u64) -> Result<Value, String> {
    let deadline_us = env.now_us() + timeout_ms * 1_000;
    let mut call = async |path: &str, body: Option<Value>| {
        while env.now_us() < deadline_us {
            let request = match &body {
                Some(body) => Request::json("POST", path, body.clone()),
                None => Request::get(path),
            };
            if let Some(response) = env.call(request).await {
                return Ok(response);
            }
        }
        Err(format!("the restored cluster does not serve {path}"))
    };
    let poll = |queues: &[&str]| {
        Some(json!({ "worker": "drill", "queues": queues, "wait": PAUSED_WAIT_MS }))
    };
    call("/readyz", None).await?;
    let leased = call("/v1/leases", poll(&QUEUES)).await?;
    let mut tasks = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = call(&format!("/v1/tasks?limit=500{cursor}"), None).await?;
        for task in page["tasks"].as_array().into_iter().flatten() {
            let fields = ["app", "id", "index", "stage", "due_at", "attempt"];
            tasks.push(Value::from_iter(fields.map(|f| (f, task[f].clone()))));
        }
        match page["next"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    let apps = call("/v1/apps", None).await?;
    let schedules = call("/v1/schedules", None).await?;

    let task = json!({ "app": APP, "id": "drill", "target": { "queue": "drill" } });
    call("/v1/tasks", Some(task)).await?;
    call(&format!("/v1/apps/{APP}/resume"), Some(json!({}))).await?;
    let mut fence = Value::Null;
    while fence.is_null() {
        fence = call("/v1/leases", poll(&["drill"])).await?["tasks"][0]["fence"].clone();
    }
    Ok(json!({
        "tasks": tasks, "apps": apps["apps"], "schedules": schedules["schedules"],
        "leased": leased["tasks"], "fence": fence,
    }))
}
