//! A client that configures endpoints, changes one of them all the time, and submits tasks to them.
//!
//! It records `endpoint` with the `name` and `settings` of each endpoint that never changes, once
//! that is acknowledged. A task's id starts with the name of its endpoint.

use serde_json::{Value, json};

use super::{Env, Phase, Request};

pub const APP: &str = "metered";
const ACCOUNTS: u64 = 3;

fn path(name: &str) -> String {
    format!("/v1/apps/{APP}/endpoints/{name}")
}

/// Submits bursts of tasks to a limited endpoint, an ordered one, and the one that [`change`] uses.
pub async fn produce(env: &mut impl Env) {
    let limited = json!({ "url": env.url(APP, "slow"), "rate": "10/s", "concurrency": 2 });
    let ordered = json!({
        "url": env.url(APP, "fail"),
        "per_key": { "label": "account", "ordered": true },
        "statuses": { "retry_uncounted": [500] },
    });
    for (name, settings) in [("limited", limited), ("ordered", ordered)] {
        let put = || Request::json("PUT", path(name), settings.clone());
        while env.call(put()).await.is_none() {
            if env.phase() != Phase::Load {
                return;
            }
        }
        env.record(json!({ "type": "endpoint", "name": name, "settings": settings }));
    }
    let mut count = 0;
    while env.phase() == Phase::Load {
        let (name, script, tasks) = match env.below(8) {
            0 => ("limited", "slow/20", 15),
            1 => ("limited", "slow/400", 5),
            2 => ("ordered", "fail/0", 3),
            3 => ("ordered", "fail/2", 2),
            _ => ("changing", "ok", 4),
        };
        let due_ms = env.now_us() / 1_000 + env.below(1_500);
        let account = env.choose_key(ACCOUNTS);
        for _ in 0..tasks {
            count += 1;
            let mut task = json!({
                "app": APP, "id": format!("{name}-{count}"), "due_at": due_ms,
                "labels": { "account": account.to_string() },
                "target": { "http": { "url": env.url(APP, script), "timeout": "1500ms" } },
                "retry": { "attempts": 2, "backoff": { "fixed": "100ms" } },
            });
            if name == "changing" && env.below(4) == 0 {
                task["expires_at"] = json!(due_ms + 500);
            }
            env.submit(task);
        }
        if env.below(4) == 0 {
            env.cancel(APP, &format!("{name}-{count}"));
        }
        env.sleep_between(300, 1_200).await;
    }
}

/// Creates, changes, pauses and deletes an endpoint, so that its tasks keep moving between flows.
pub async fn change(env: &mut impl Env) {
    let path = path("changing");
    let url = env.url(APP, "ok");
    let delete = || Request {
        method: "DELETE",
        ..Request::get(&path)
    };
    let put = |mut settings: Value| {
        settings["url"] = json!(url);
        Request::json("PUT", &path, settings)
    };
    let post = |action: &str| Request::json("POST", format!("{path}/{action}"), json!({}));
    while env.phase() == Phase::Load {
        let request = match env.below(6) {
            0 => put(json!({})),
            1 => put(json!({ "rate": "20/s" })),
            2 => put(json!({ "per_key": { "label": "account", "ordered": true } })),
            3 => put(json!({ "per_key": { "label": "account", "concurrency": 1 } })),
            4 => {
                env.send(post("pause")).await;
                env.sleep_between(200, 1_500).await;
                post("resume")
            }
            _ => delete(),
        };
        env.send(request).await;
        env.sleep_between(200, 1_000).await;
    }
    // A delayed request may still pause the endpoint.
    while env.phase() == Phase::Drain {
        if env.call(Request::get(&path)).await.is_some() {
            env.send(delete()).await;
        }
        env.sleep(500).await;
    }
}
