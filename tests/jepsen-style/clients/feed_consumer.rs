//! A change-feed consumer that resumes from its last position at a random node.
//!
//! | record | meaning |
//! |---|---|
//! | `feed` | `node` returned these `events` for the positions after `from`, up to and including `to` |
//! | `feed-gone` | the events after `from` were deleted, and the consumer skipped them |
//! | `feed-stuck` | the consumer could not reach the end of the feed after the faults had ended |

use serde_json::{Value, json};

use super::{Env, Phase, RETRY_MS, Request, Response};

/// The change-feed position from which to start reading. It precedes all events.
const START: &str = "00000000000000001-00000000";
/// After this many 410 (events deleted) responses in a row, the consumer skips the missing events.
/// One 410 is not conclusive: a node that installed a snapshot also sends it while it cannot reach
/// a peer that has the older events.
const GONE_TRIES: u32 = 10;
/// Number of reads that may fail after the cluster has recovered.
const FINAL_TRIES: u32 = 100;

pub async fn consume(env: &mut impl Env, interval_ms: u64) {
    let mut consumer = Consumer {
        position: START.to_owned(),
        gone: 0,
    };
    while env.phase() != Phase::Stop {
        consumer.read(env).await;
        if env.phase() != Phase::Stop {
            env.sleep_between(interval_ms / 2, interval_ms * 3 / 2)
                .await;
        }
    }
    for _ in 0..FINAL_TRIES {
        if consumer.read(env).await {
            return;
        }
        env.sleep(RETRY_MS).await;
    }
    env.record(json!({ "type": "feed-stuck", "from": consumer.position }));
}

struct Consumer {
    position: String,
    /// Responses with status 410 since the last successful read.
    gone: u32,
}

impl Consumer {
    /// Returns whether the read succeeded.
    async fn read(&mut self, env: &mut impl Env) -> bool {
        let path = format!("/v1/feed?follow=false&from={}", self.position);
        let Some(response) = env.send(Request::get(path)).await else {
            return false;
        };
        match response.status {
            200 => self.advance(env, &response),
            410 if self.gone < GONE_TRIES => self.gone += 1,
            410 => {
                env.record(json!({ "type": "feed-gone", "from": self.position }));
                let problem = response.json();
                let oldest = problem["oldest"].as_str();
                self.position = oldest.expect("a 410 names the oldest position").to_owned();
            }
            _ => {}
        }
        response.status == 200
    }

    fn advance(&mut self, env: &mut impl Env, response: &Response) {
        let text = String::from_utf8_lossy(&response.body);
        let parse = |line| serde_json::from_str::<Value>(line).expect("the feed is NDJSON");
        let mut lines: Vec<_> = text.lines().map(|line| (line, parse(line))).collect();
        if env.phase() == Phase::Load && env.below(2) == 0 {
            // Stop before the second event of a log entry, so that the next read resumes inside it.
            let is_second = |at: &str| at.ends_with("-00000002");
            let mut positions = lines.iter().map(|(_, event)| event["sequence"].as_str());
            let cut = positions.rposition(|at| at.is_some_and(is_second));
            lines.truncate(cut.unwrap_or(lines.len()));
        }
        let from = self.position.clone();
        let mut events = Vec::new();
        for (line, event) in lines {
            let sequence = event["sequence"].as_str();
            self.position = sequence.expect("an event has a position").to_owned();
            if event["type"] != "horolog.feed.bookmark.v1" {
                let data = &event["data"];
                events.push(json!({
                    "sequence": sequence, "app": data["app"], "id": data["id"],
                    "stage": data["stage"], "digest": xxhash_rust::xxh3::xxh3_64(line.as_bytes()),
                }));
            }
        }
        self.gone = 0;
        env.record(json!({
            "type": "feed", "node": response.node, "from": from, "to": self.position,
            "events": events,
        }));
    }
}
