//! What can happen only to Redis bridges.

use horolog::model::Time;
use redis::Commands as _;
use serde_json::{Value, json};

use super::external_servers::{self, Server, start_redis};
use super::redis::connect;
use super::status_helpers::{
    bridge, bridge_command, future_task, wait_error, wait_healthy, wait_tasks, with_settings,
};
use crate::support::http_client::Client;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::{now_ms, wait_for};

fn source(name: &str, kind: &str, url: &str, key: &str, more: &str) -> String {
    format!(
        "[sources.{name}]\ntype = 'redis-{kind}'\nredis.servers = ['{url}']\n{kind} = '{key}'\n{more}\n"
    )
}

fn url(server: &Server) -> String {
    format!("redis://127.0.0.1:{}", server.port)
}

fn task_of(app: &str, n: u32) -> String {
    let mut task = future_task(n);
    task["app"] = app.into();
    task.to_string()
}

#[test]
fn follows_a_sentinel_failover() {
    let Some(mut master) = external_servers::redis() else {
        return;
    };
    let replica = start_redis(
        ["--replicaof", "127.0.0.1", &master.port.to_string()]
            .map(str::to_owned)
            .to_vec(),
    );
    let _: () = redis::cmd("CONFIG")
        .arg(&["SET", "repl-diskless-sync-delay", "0"])
        .query(&mut connect(&master))
        .unwrap();
    wait_for("the replica", || {
        let info: String = redis::cmd("INFO").query(&mut connect(&replica)).ok()?;
        info.contains("master_link_status:up").then_some(())
    });
    let sentinel = external_servers::redis_sentinel(&master, 1);
    wait_for("the Sentinel to know the replica", || {
        let info: String = redis::cmd("INFO").query(&mut connect(&sentinel)).ok()?;
        info.contains("slaves=1").then_some(())
    });
    let plain = bridge_command(
        "check",
        &source("in", "list", &url(&sentinel), "orders", ""),
    );
    assert!(
        plain.code == Some(1) && plain.stdout.contains("redis+sentinel://"),
        "{}",
        plain.stdout
    );

    let address = format!("redis+sentinel://127.0.0.1:{}/main", sentinel.port);
    let cluster = with_settings(&source("in", "list", &address, "orders", "")).start();
    let _: () = connect(&master)
        .lpush("orders", task_of("shop", 1))
        .unwrap();
    wait_tasks(&mut cluster.client(1), 1);
    master.kill();
    wait_for("the replica to accept writes", || {
        connect(&replica)
            .lpush::<_, _, ()>("orders", task_of("shop", 2))
            .ok()
    });
    wait_tasks(&mut cluster.client(1), 2);
}

#[test]
fn sources_share_a_stream_but_not_a_list() {
    let Some(server) = external_servers::redis() else {
        return;
    };
    let mut redis = connect(&server);
    let url = url(&server);
    let of = |name: &str, kind: &str, app: &str, more: &str| {
        source(name, kind, &url, kind, &format!("apps = ['{app}']\n{more}"))
    };
    let settings = [
        of("a", "stream", "a", "begin = 'oldest'"),
        of("b", "stream", "b", "begin = 'oldest'"),
        of("c", "list", "c", ""),
        of("d", "list", "d", ""),
    ];
    let cluster = with_settings(&settings.concat()).start();
    let mut client = cluster.client(1);
    for (n, app) in (0..40).zip(["a", "b"].into_iter().cycle()) {
        let _: () = redis
            .xadd("stream", "*", &[("value", task_of(app, n))])
            .unwrap();
        wait_tasks(&mut client, u64::from(n) + 1);
    }
    assert!(wait_error(&mut client, "d").contains("`c` consumes the same list"));
    let _: () = redis.lpush("list", task_of("d", 0)).unwrap();
    let reason: String = wait_for("the dead letter", || {
        redis.lindex("{list}:rejected:reasons", 0).unwrap()
    });
    assert!(reason.contains("`apps`"), "{reason}");
}

#[test]
fn check_tests_permissions_and_types() {
    let Some(server) = external_servers::redis() else {
        return;
    };
    let mut redis = connect(&server);
    let mut allow = |keys: &[&str]| {
        redis::cmd("ACL")
            .arg(&[
                "SETUSER",
                "app",
                "on",
                ">pw",
                "+@all",
                "-@dangerous",
                "resetkeys",
            ])
            .arg(keys)
            .exec(&mut redis)
            .unwrap()
    };
    let login = format!("redis://app:pw@127.0.0.1:{}", server.port);
    let check = |kind: &str| bridge_command("check", &source("in", kind, &login, "shop:in", ""));
    allow(&["~shop:*"]);
    let denied = check("list");
    assert!(
        denied.code == Some(1) && denied.stdout.contains("{shop:in}:horolog"),
        "{}",
        denied.stdout
    );
    assert_eq!(check("stream").code, Some(0), "{}", check("stream").stdout);
    allow(&["%R~shop:*"]);
    assert_eq!(check("stream").code, Some(1));
    allow(&["~shop:*", "~{shop:*"]);
    assert_eq!(check("list").code, Some(0), "{}", check("list").stdout);
    assert_eq!(
        redis::cmd("DBSIZE").query(&mut redis),
        Ok(0),
        "the checks created nothing"
    );
    let _: () = redis.set("shop:in", 1).unwrap();
    assert_eq!([check("list").code, check("stream").code], [Some(1); 2]);
}

#[test]
fn each_cron_message_is_one_run_despite_crashes() {
    const MESSAGES: usize = 300;
    let Some(server) = external_servers::redis() else {
        return;
    };
    let mut redis = connect(&server);
    let receiver = Receiver::start();
    let mut cluster = with_settings(&source(
        "in",
        "list",
        &url(&server),
        "node-1",
        "format = 'cron'",
    ))
    .start();
    let mut client = cluster.client(1);
    // This is how a row of `sys_job` is imported.
    let schedule = json!({
        "id": "DEFAULT.job-1", "labels": { "name": "日报" }, "at": "2040-01-01T00:00:00Z", "params": { "kept": 1 },
        "target": { "http": { "url": receiver.url("/report") } },
    });
    client.post("/v1/schedules", &schedule).unwrap().expect(201);
    let _: () = redis
        .lpush(
            "node-1",
            r#"{"taskId":"DEFAULT.日报","taskData":{"order":12L}}"#,
        )
        .unwrap();
    let body: Value = serde_json::from_slice(&receiver.wait("/report", 1)[0].body).unwrap();
    assert_eq!(body, json!({ "kept": 1, "order": 12 }));

    let _: () = redis
        .lpush("node-1", vec!["DEFAULT.job-1"; MESSAGES])
        .unwrap();
    for calls in [20, 120] {
        receiver.wait("/report", calls);
        cluster.node(1).crash_and_restart();
    }
    wait_for("the lists to be empty", || {
        ["node-1", "{node-1}:horolog"]
            .iter()
            .all(|list| redis.llen(list) == Ok(0))
            .then_some(())
    });
    let mut client = cluster.client(1);
    wait_tasks(&mut client, MESSAGES as u64 + 1);
    assert_eq!(bridge(&mut client, "in").unwrap()["rejected"], 0);
}

#[test]
fn nothing_passes_once_a_pause_has_returned() {
    let Some(server) = external_servers::redis() else {
        return;
    };
    let mut redis = connect(&server);
    let url = url(&server);
    let sink = |name: &str| {
        format!(
            "[sinks.{name}]\ntype = 'redis-stream'\nredis.servers = ['{url}']\nstream = '{name}'\n"
        )
    };
    let of = |name: &str| {
        source(
            name,
            "stream",
            &url,
            "tasks",
            &format!("apps = ['{name}']\nbegin = 'oldest'"),
        )
    };
    let cluster =
        with_settings(&[of("paused"), of("active"), sink("closed"), sink("open")].concat()).start();
    let mut client = cluster.client(1);
    for name in ["paused", "active", "closed", "open"] {
        wait_healthy(&mut client, name);
    }
    for name in ["paused", "closed"] {
        client
            .post(&format!("/v1/bridges/{name}/pause"), &json!({}))
            .unwrap()
            .expect(200);
    }
    for app in ["paused", "active"] {
        let _: () = redis
            .xadd("tasks", "*", &[("value", task_of(app, 1))])
            .unwrap();
    }
    wait_for("the event", || (redis.xlen("open") == Ok(1)).then_some(()));
    wait_tasks(&mut client, 1);
    assert_eq!(redis.xlen("closed"), Ok(0));

    // `newest` means the time of the seek, not of the resume.
    let operate = |client: &mut Client, verb: &str, body| {
        client
            .post(&format!("/v1/bridges/paused/{verb}"), &body)
            .unwrap()
            .expect(200)
    };
    operate(&mut client, "from", json!({ "from": "newest" }));
    wait_for("the seek", || {
        bridge(&mut client, "paused")?["from"]
            .is_null()
            .then_some(())
    });
    let _: () = redis
        .xadd("tasks", "*", &[("value", task_of("paused", 2))])
        .unwrap();
    operate(&mut client, "resume", json!({}));
    wait_tasks(&mut client, 2);
}

#[test]
fn entries_trimmed_before_they_are_read_are_reported() {
    let Some(server) = external_servers::redis() else {
        return;
    };
    let mut redis = connect(&server);
    let mut cluster = with_settings(&source(
        "in",
        "stream",
        &url(&server),
        "tasks",
        "begin = 'oldest'",
    ))
    .start();
    let mut client = cluster.client(1);
    let _: () = redis
        .xadd("tasks", "*", &[("value", task_of("shop", 0))])
        .unwrap();
    wait_for("the group to be updated", || {
        let groups: redis::streams::StreamInfoGroupsReply = redis.xinfo_groups("tasks").ok()?;
        (groups.groups.first()?.entries_read == Some(1)).then_some(())
    });
    wait_tasks(&mut client, 1);
    cluster.node(1).kill();
    for n in 1..=20 {
        let _: () = redis
            .xadd_maxlen(
                "tasks",
                redis::streams::StreamMaxlen::Equals(5),
                "*",
                &[("value", task_of("shop", n))],
            )
            .unwrap();
    }
    cluster.node(1).start();
    wait_tasks(&mut client, 6);
    assert!(
        cluster
            .node(1)
            .logs()
            .contains("15 entries were deleted before they were read")
    );
}

#[test]
fn lag_grows_while_a_sink_cannot_connect() {
    let Some(mut server) = external_servers::redis() else {
        return;
    };
    let mut cluster = with_settings(&format!(
        "[sinks.out]\ntype = 'redis-stages'\nredis.servers = ['{}']\nprefix = 'task'\n",
        url(&server)
    ))
    .start();
    let mut client = cluster.client(1);
    wait_for("the sink to start", || {
        bridge(&mut client, "out")?["lag"].as_u64()
    });
    server.kill();
    for n in 0..50 {
        let task = future_task(n);
        cluster.node(1).post("/v1/tasks", &task).expect(201);
    }
    wait_for("the lag to count the submits", || {
        (bridge(&mut client, "out")?["lag"].as_u64()? >= 50).then_some(())
    });
}

#[test]
fn sink_without_matching_events_has_no_lag() {
    let Some(server) = external_servers::redis() else {
        return;
    };
    let mut cluster = with_settings(&format!(
        "[sinks.out]\ntype = 'redis-stages'\nredis.servers = ['{}']\nprefix = 'task'\nfrom.app = 'idle'\n",
        url(&server)
    ))
    .start();
    let mut client = cluster.client(1);
    wait_for("the sink to start", || {
        bridge(&mut client, "out")?["lag"].as_u64()
    });
    for n in 0..20 {
        cluster
            .node(1)
            .post("/v1/tasks", &future_task(n))
            .expect(201);
    }
    cluster.node(1).kill();
    let killed = now_ms();
    cluster.node(1).start();
    wait_for("no lag after the restart", || {
        let status = bridge(&mut client, "out")?;
        let written = Time::parse(status["at"].as_str()?).unwrap();
        (written.0 > killed && status["lag"] == 0).then_some(())
    });
}

#[test]
fn reading_stops_while_too_many_records_wait() {
    const MESSAGES: u64 = 100;
    let Some(server) = external_servers::redis() else {
        return;
    };
    let mut redis = connect(&server);
    let cluster = with_settings(&source("in", "list", &url(&server), "tasks", "")).start();
    let mut client = cluster.client(1);
    let limit = |settings: Value| {
        let node = &cluster.nodes[0];
        node.send("PUT", "/v1/queues/q", &[], &settings).expect(200);
    };
    limit(json!({ "waiting": 1 }));
    let task = json!({ "app": "shop", "target": { "queue": "q" } });
    let mut direct = 0;
    wait_for("the queue to be full", || {
        let is_accepted = client.post("/v1/tasks", &task).unwrap().is_ok();
        direct += u64::from(is_accepted);
        (!is_accepted).then_some(())
    });
    // The padding counts as part of a record, but is not submitted.
    let padding = " ".repeat(1 << 20);
    for n in 0..MESSAGES {
        let message = json!({ "app": "shop", "target": { "queue": "q", "payload": n } });
        let _: () = redis.lpush("tasks", format!("{message}{padding}")).unwrap();
    }
    wait_for("the bridge to report the limit", || {
        let status = bridge(&mut client, "in")?;
        let error = status["error"].as_str()?;
        (error.contains("too many records") && status["lag"] == MESSAGES).then_some(())
    });
    assert!(redis.llen::<_, u64>("tasks").unwrap() > 0);
    limit(json!({}));
    wait_tasks(&mut client, direct + MESSAGES);
    wait_healthy(&mut client, "in");
}
