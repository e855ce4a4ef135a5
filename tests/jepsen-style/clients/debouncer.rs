//! A client that keeps replacing a few chained tasks with `"replace": "always"`, repeats requests
//! with the same idempotency key, and purges one of the ids.
//!
//! It records `upsert` with the task's `id` for each acknowledged request that was first sent at
//! time `sent`. Each request has its own number as the body. These submits are not in the history,
//! whose checkers expect one task per id.

use serde_json::json;

use super::{Env, Phase, Request};

pub const APP: &str = "debounced";
/// The id that is purged from time to time, which also erases its idempotency keys.
pub const PURGED_ID: &str = "u-0";
const IDS: u64 = 3;
const TRIES: u32 = 3;

pub async fn run(env: &mut impl Env) {
    let mut count = 0;
    while env.phase() == Phase::Load {
        count += 1;
        let id = format!("u-{}", env.choose_key(IDS));
        // Some attempts time out, so that the next request finds the task retrying.
        let timeout = if env.below(5) == 0 { "300ms" } else { "1500ms" };
        let url = env.url(APP, "slow/400");
        let body = count.to_string();
        let task = json!({
            "app": APP, "id": id, "replace": "always", "max_delay": "1s",
            "delay": env.below(2) * env.below(900),
            "target": { "http": { "url": url, "body": body, "timeout": timeout } },
            "retry": { "attempts": 3, "backoff": { "fixed": "300ms" } },
            "on_success": {
                "target": { "http": { "url": env.url(APP, "slow/900"), "body": body, "timeout": "1500ms" } },
                "retry": { "attempts": 2, "backoff": { "fixed": "300ms" } },
            },
        });
        let sent = env.now_us();
        for _ in 0..TRIES {
            let request = Request {
                idempotency_key: Some(format!("request-{count}")),
                ..Request::json("POST", "/v1/tasks", task.clone())
            };
            if env.call(request).await.is_some() {
                env.record(json!({ "type": "upsert", "id": id, "sent": sent }));
                // Sometimes act as if the response had been lost.
                if env.below(4) > 0 {
                    break;
                }
            }
            env.sleep_between(1, 600).await;
        }
        if env.below(3) == 0 {
            let path = format!("/v1/tasks/{APP}/{PURGED_ID}/purge");
            env.send(Request::json("POST", path, json!({}))).await;
        }
        env.sleep_between(50, 500).await;
    }
}
