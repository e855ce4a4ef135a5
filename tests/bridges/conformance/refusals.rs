//! A record that the cluster refuses for now holds back only what must stay in order with it.

use serde_json::{Value, json};

use super::sources::Run;
use crate::status_helpers::{bridge, wait_tasks};
use crate::support::wait_for;

/// More records than any source reads at once.
const REFUSED: u64 = 1_050;
const RATE_LIMIT: &str = "HOROLOG_LIMITS_APP_SUBMITS_PER_SECOND";

fn mail(id: impl ToString, key: &str) -> Value {
    json!({ "app": "shop", "id": id.to_string(), "due_at": "2040-01-01T00:00:00Z", "target": { "queue": "mail", "key": key } })
}

impl Run<'_> {
    fn set_queue(&self, settings: Value) {
        let body = settings.to_string();
        let mut client = self.cluster.client(1);
        let response = client.send(
            "PUT",
            "/v1/queues/mail",
            "application/json",
            body.as_bytes(),
        );
        response.unwrap().expect(200);
    }

    fn fill_key(&mut self) {
        self.set_queue(json!({ "per_key": { "waiting": 1 } }));
        let mut client = self.cluster.client(1);
        let task = json!({ "app": "shop", "target": { "queue": "mail", "key": "full" } });
        wait_for("the key to be full", || {
            let is_accepted = client.post("/v1/tasks", &task).unwrap().is_ok();
            self.tasks += u64::from(is_accepted);
            (!is_accepted).then_some(())
        });
    }

    /// Waits until the source has passed `passed` records in all, and only `waiting` are left.
    #[track_caller]
    fn wait_waiting(&self, passed: u64, waiting: u64) {
        let mut client = self.cluster.client(1);
        let status = wait_for("the other records to pass", || {
            let status = bridge(&mut client, "in")?;
            (status["passed"].as_u64()? >= passed && status["lag"] == waiting).then_some(status)
        });
        assert_eq!(status["passed"], passed, "no record was repeated");
        wait_tasks(&mut client, self.tasks);
    }

    pub fn full_key_blocks_no_other(&mut self) {
        self.fill_key();
        let mut passed = self.passed();
        let mut records = Vec::new();
        for n in 0..REFUSED {
            records.push(mail(format!("refused-{n}"), "full"));
            if n % 100 == 0 {
                records.push(mail(format!("free-{n}"), "free"));
                self.tasks += 1;
                passed += 1;
            }
        }
        // These depend on refused records, although their own keys have room.
        let mut group = mail("group", "full");
        group["waits_for"] = 1.into();
        let mut member = mail("member", "members");
        member["part_of"] = "group".into();
        let mut moved = mail("refused-0", "moved");
        moved["replace"] = "always".into();
        records.extend([group, member, moved]);
        self.write(&records);
        let waiting = REFUSED + 3;
        self.wait_waiting(passed, waiting);

        // Equal records, which may also reuse a position, are separate tasks while others wait.
        for round in 0..4 {
            if round == 2 {
                self.cluster.node(1).crash_and_restart();
            }
            let is_equal = self.origin.tells_equal_records_apart();
            self.write_numbered(if is_equal { 9_000 } else { 9_000 + round }, 1);
            passed += 1;
            self.wait_waiting(passed, waiting);
        }

        self.set_queue(json!({}));
        self.tasks += waiting - 1;
        self.wait_waiting(passed + waiting, 0);
        assert_eq!(self.read_task("refused-0")["target"]["key"], "moved");
        let sample = (1..REFUSED).step_by(25);
        let index = |n| self.read_task(&format!("refused-{n}"))["index"].as_u64();
        assert!(sample.map(index).is_sorted(), "the key stays in order");
    }

    pub fn rate_limit_blocks_no_other_application(&mut self) {
        let mut task = self.task(Value::Null);
        (task["app"], task["id"]) = ("busy".into(), "debt".into());
        self.cluster.node(1).terminate();
        (self.cluster.node(1).env).push((RATE_LIMIT.into(), "1".into()));
        self.cluster.node(1).start();
        // One batch takes the application's allowance for the next minutes.
        let ndjson = "application/x-ndjson";
        let batch = format!("{task}\n").repeat(400);
        let mut client = self.cluster.client(1);
        wait_for("the batch to be accepted", || {
            let response = client.send("POST", "/v1/tasks/batch", ndjson, batch.as_bytes());
            let lines = response.ok()?.lines();
            let accepted = lines.iter().filter(|line| line["status"] == 200).count();
            (accepted > 100).then_some(())
        });
        self.tasks += 1;

        let passed = self.passed();
        task["id"] = "limited".into();
        self.write(&[task]);
        self.write_numbered(9_100, 1);
        self.wait_waiting(passed + 1, 1);
        self.cluster.node(1).kill();
        (self.cluster.node(1).env).retain(|(name, _)| name != RATE_LIMIT);
        self.cluster.node(1).start();
        self.tasks += 1;
        self.wait_waiting(passed + 2, 0);
    }
}
