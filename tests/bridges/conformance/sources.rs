//! Every record becomes exactly one task, or a dead letter with a reason, whatever happens to the
//! server, its topic, key or table, or the node.

use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::systems::Origin;
use crate::status_helpers::{
    bridge, bridge_command, wait_error, wait_healthy, wait_tasks, with_settings,
};
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::wait_for;

const LEVEL: &str = "HOROLOG_CLUSTER_FEATURE_LEVEL";

/// A source under test, and the number of tasks that it must have created.
pub struct Run<'a> {
    pub origin: &'a mut dyn Origin,
    pub cluster: Cluster,
    receiver: Receiver,
    pub tasks: u64,
}

pub fn check(origin: &mut dyn Origin) {
    let receiver = Receiver::start();
    let settings = format!(
        "[sources.in]\n{}\nallow = ['{}', 'queue:mail']",
        origin.source_settings(),
        receiver.url("/ok/")
    );
    let cluster = with_settings(&settings).set(LEVEL, 7).start();
    let mut run = Run {
        origin,
        cluster,
        receiver,
        tasks: 0,
    };
    run.wait_settled();
    run.upgrade_creates_no_second_tasks();
    run.replacing_record_is_one_piece_of_work();
    run.payloads_and_order_are_kept();
    run.invalid_records_block_nothing();
    let checked = bridge_command("check", &settings);
    assert_eq!(checked.code, Some(0), "{}", checked.stdout);
    let typo = format!("{settings}\nmap = {{ app = 'shop', target.queue = '$queue' }}");
    let checked = bridge_command("check", &typo);
    assert!(checked.code == Some(1) && checked.stdout.contains("not a placeholder"));
    run.recreation_loses_nothing();
    run.crashes_lose_nothing();
    run.full_key_blocks_no_other();
    run.rate_limit_blocks_no_other_application();
    run.full_server_is_drained(&settings);
}

impl Run<'_> {
    pub fn write(&mut self, tasks: &[Value]) {
        let values = tasks.iter().map(|task| task.to_string().into_bytes());
        self.origin.write(&values.collect::<Vec<_>>());
    }

    pub fn read_task(&self, id: &str) -> Value {
        let mut client = self.cluster.client(1);
        let response = client.get(&format!("/v1/tasks/shop/{id}"));
        response.unwrap().expect(200).json()
    }

    /// Returns the number of records that have become tasks.
    pub fn passed(&self) -> u64 {
        let mut client = self.cluster.client(1);
        wait_for("the status", || {
            bridge(&mut client, "in")?["passed"].as_u64()
        })
    }

    fn operate(&self, verb: &str, body: Value) {
        let mut client = self.cluster.client(1);
        let response = client.post(&format!("/v1/bridges/in/{verb}"), &body);
        response.unwrap().expect(200);
    }

    pub fn task(&self, body: Value) -> Value {
        json!({ "app": "shop", "due_at": "2040-01-01T00:00:00Z", "target": { "http": { "url": self.receiver.url("/ok/later"), "body": body } } })
    }

    /// Writes tasks without ids, numbered from `from`.
    pub fn write_numbered(&mut self, from: u64, count: u64) {
        let tasks = (from..from + count).map(|n| self.task(json!({ "n": n })));
        self.write(&tasks.collect::<Vec<_>>());
        self.tasks += count;
    }

    /// Waits until the source has read everything, and checks the number of tasks.
    #[track_caller]
    fn wait_settled(&mut self) {
        let mut client = self.cluster.client(1);
        wait_tasks(&mut client, self.tasks);
        wait_for("the source to be idle", || {
            let status = bridge(&mut client, "in")?;
            (status["lag"] == 0 && status["error"].is_null() && status["from"].is_null())
                .then_some(())
        });
        wait_tasks(&mut client, self.tasks);
    }

    /// Waits until a record that is written now has been processed and committed.
    fn flush(&mut self) {
        let before = self.passed();
        self.write_numbered(1_000_000 + self.tasks, 1);
        self.wait_settled();
        wait_for("the record to be counted", || {
            (self.passed() > before).then_some(())
        });
    }

    fn upgrade_creates_no_second_tasks(&mut self) {
        let url = self.receiver.url("/ok/later");
        let old = format!(
            r#"{{"app":"shop","id":"old~1","due_at":"2040-01-01T00:00:00Z","target":{{"http":{{"url":"{url}","body":[10.10]}}}}}}"#
        );
        // An older version would have submitted this record with its id escaped and its numbers rewritten.
        let mut rewritten: Value = serde_json::from_str(&old).unwrap();
        rewritten["id"] = "old~7e1".into();
        self.cluster
            .client(1)
            .post("/v1/tasks", &rewritten)
            .unwrap()
            .expect(201);
        self.origin.write(&[old.into_bytes()]);
        self.tasks += 1;
        self.write_numbered(0, 20);
        self.flush();
        self.cluster.node(1).terminate();
        self.cluster.node(1).env.retain(|(name, _)| name != LEVEL);
        self.cluster.node(1).start();
        let mut client = self.cluster.client(1);
        wait_for("the new id scheme", || {
            bridge(&mut client, "in")?["reader"]["generation"].as_u64()
        });
        self.write_numbered(20, 5);
        self.flush();
        if self.origin.is_log() {
            let before = self.passed();
            self.operate("from", json!({ "from": "oldest" }));
            wait_for("all records to be read again", || {
                (bridge(&mut client, "in")?["passed"].as_u64()? >= before + self.tasks)
                    .then_some(())
            });
            self.wait_settled();
        }
        assert_eq!(bridge(&mut client, "in").unwrap()["rejected"], 0);
    }

    fn replacing_record_is_one_piece_of_work(&mut self) {
        let mut client = self.cluster.client(1);
        wait_for("idempotency keys for `final`", || {
            bridge(&mut client, "in")?["reader"]["keys_final"].as_bool()
        });
        let replacing = |id: &str, policy: &str, body: u64| {
            let mut task = self.task(body.into());
            (task["id"], task["replace"]) = (id.into(), policy.into());
            task
        };
        // A task remembers 32 keys. A source repeats fewer, unless it is told to seek.
        let count = if self.origin.is_log() { 3 } else { 41 };
        let mut records = vec![replacing("once", "final", 0); 2];
        records.extend((0..count).map(|n| replacing("upsert", "always", n % 2)));
        let all = self.passed() + records.len() as u64;
        self.tasks += 2;
        self.origin.forbid_deletion(true);
        self.write(&records);
        let first;
        if self.origin.is_log() {
            wait_for("every record", || (self.passed() >= all).then_some(()));
            first = self.read_task("upsert");
            self.operate("from", json!({ "from": "oldest" }));
            wait_for("the records to be read again", || {
                (self.passed() >= all + self.tasks + count).then_some(())
            });
        } else {
            wait_error(&mut client, "in");
            first = self.read_task("upsert");
            // Each restart writes the status, so after two the records have been read again.
            for _ in 0..2 {
                let written = bridge(&mut client, "in").unwrap()["at"].take();
                wait_for("the source to restart", || {
                    (bridge(&mut client, "in")?["at"] != written).then_some(())
                });
            }
        }
        assert_eq!(self.read_task("upsert"), first);
        self.origin.forbid_deletion(false);
        self.wait_settled();
        wait_for("every record", || (self.passed() >= all).then_some(()));
        let body = &self.read_task("upsert")["target"]["http"]["body"];
        assert_eq!(
            body, 0,
            "the last record wins, although it equals the first"
        );
        assert_eq!(bridge(&mut client, "in").unwrap()["rejected"], 0);
    }

    fn full_server_is_drained(&mut self, settings: &str) {
        if !self.origin.exhaust_memory(false) {
            return;
        }
        let letters = self.origin.dead_letters().len();
        self.cluster.node(1).terminate();
        self.origin.write(&[b"invalid".to_vec()]);
        self.write_numbered(10_000, 50);
        self.origin.exhaust_memory(true);
        let checked = bridge_command("check", settings);
        assert_eq!(checked.code, Some(0), "{}", checked.stdout);
        self.cluster.node(1).start();
        self.wait_settled();
        wait_for("the dead letter", || {
            (self.origin.dead_letters().len() == letters + 1).then_some(())
        });
    }

    fn payloads_and_order_are_kept(&mut self) {
        let body = "{\"z\": 10.10,\n  \"a\": 123456789012345678901, \"text\": \"\\u4e2d文\"}";
        let url = self.receiver.url("/ok/exact");
        let mut values = vec![
            format!(
                r#"{{"app":"shop","id":"x~1","target":{{"http":{{"url":"{url}","body":{body}}}}}}}"#
            )
            .into_bytes(),
        ];
        // A member is rejected if it arrives before its group.
        for n in 0..60 {
            let mut group = self.task(n.into());
            let mut member = self.task(n.into());
            (group["id"], group["waits_for"], member["part_of"]) =
                (format!("g{n}").into(), 1.into(), format!("g{n}").into());
            values.extend([group, member].map(|task| task.to_string().into_bytes()));
        }
        self.origin.write(&values);
        self.tasks += values.len() as u64;
        let call = self.receiver.wait("/ok/exact", 1).remove(0);
        assert_eq!(
            (call.id.as_str(), String::from_utf8(call.body).unwrap()),
            ("x~1", body.to_owned())
        );
        self.wait_settled();
    }

    fn invalid_records_block_nothing(&mut self) {
        let mut chained = self.task(Value::Null);
        chained["on_failure"] =
            json!({ "target": { "http": { "url": self.receiver.url("/forbidden") } } });
        let mut unknown_field = self.task(Value::Null);
        unknown_field["dleay"] = "5s".into();
        let invalid: Vec<Vec<u8>> = vec![
            b"hello".to_vec(),
            b"\xff\xfe\x00".to_vec(),
            b"nul\x00".to_vec(),
            "坏".repeat(25_000).into_bytes(),
            b"[1]".to_vec(),
            chained.to_string().into_bytes(),
            unknown_field.to_string().into_bytes(),
        ];
        for (n, value) in (0..).zip(&invalid) {
            self.origin.write(std::slice::from_ref(value));
            self.write_numbered(100 + n, 1);
        }
        self.flush();
        // A batch's dead letters are written after its tasks are submitted.
        let letters = wait_for("the dead letters", || {
            Some(self.origin.dead_letters()).filter(|letters| letters.len() >= invalid.len())
        });
        assert!(letters.iter().all(|(_, reason)| !reason.is_empty()));
        assert_eq!(letters.len(), invalid.len());
        let values: BTreeSet<Vec<u8>> = letters.into_iter().map(|(value, _)| value).collect();
        assert!(
            values == BTreeSet::from_iter(invalid),
            "dead letters keep their bytes"
        );
    }

    /// Writes records that equal earlier ones and take their positions, if the origin allows that.
    fn refill(&mut self, count: u64) {
        self.origin.recreate();
        let from = if self.origin.tells_equal_records_apart() {
            0
        } else {
            self.tasks * 1_000
        };
        self.write_numbered(from, count);
    }

    fn recreation_loses_nothing(&mut self) {
        // First fewer records than were read, and then more, so that the position proves nothing.
        for (count, is_down) in [(5, false), (8, true), (12, false)] {
            if is_down {
                self.cluster.node(1).kill();
            }
            self.refill(count);
            if is_down {
                self.cluster.node(1).start();
            }
            self.wait_settled();
            self.flush();
        }
    }

    fn crashes_lose_nothing(&mut self) {
        let mut client = self.cluster.client(1);
        if let Some(server) = self.origin.server() {
            server.kill();
            wait_error(&mut client, "in");
            server.start();
            wait_healthy(&mut client, "in");
        }
        let before = self.tasks;
        self.operate("pause", json!({}));
        self.write_numbered(5_000, 2_000);
        self.operate("resume", json!({}));
        wait_for("the first tasks", || {
            (crate::status_helpers::count(&mut client, "scheduled")? > before + 100).then_some(())
        });
        self.cluster.node(1).crash_and_restart();
        self.flush();
        assert_eq!(
            self.origin.dead_letters().len(),
            7,
            "no valid record was dead-lettered"
        );
    }
}
