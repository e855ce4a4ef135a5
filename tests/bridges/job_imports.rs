//! `horolog import` from the tables of Quartz, RuoYi and XXL-JOB, and from a query.

use serde_json::{Value, json};

use super::sql::{Database, TestDatabase};
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::{Node, binary};
use crate::support::ports::closed_url;
use crate::support::{future_year, now_ms, wait_for};

/// SQL that creates sample tables of other schedulers for the import tests: Quartz with its job
/// table, XXL-JOB, and a plain task table.
pub const LEGACY_TABLES: &[&str] = &[
    "CREATE TABLE QRTZ_JOB_DETAILS (sched_name VARCHAR(120), job_name VARCHAR(200), \
     job_group VARCHAR(200), job_class_name VARCHAR(250), is_nonconcurrent BOOLEAN)",
    "CREATE TABLE QRTZ_TRIGGERS (sched_name VARCHAR(120), trigger_name VARCHAR(200), \
     trigger_group VARCHAR(200), job_name VARCHAR(200), job_group VARCHAR(200), \
     trigger_state VARCHAR(16), trigger_type VARCHAR(8), start_time BIGINT, end_time BIGINT, \
     next_fire_time BIGINT, misfire_instr SMALLINT, calendar_name VARCHAR(200))",
    "CREATE TABLE QRTZ_CRON_TRIGGERS (sched_name VARCHAR(120), trigger_name VARCHAR(200), \
     trigger_group VARCHAR(200), cron_expression VARCHAR(120), time_zone_id VARCHAR(80))",
    "CREATE TABLE QRTZ_SIMPLE_TRIGGERS (sched_name VARCHAR(120), trigger_name VARCHAR(200), \
     trigger_group VARCHAR(200), repeat_count BIGINT, repeat_interval BIGINT, times_triggered BIGINT)",
    "CREATE TABLE QRTZ_SIMPROP_TRIGGERS (sched_name VARCHAR(120), trigger_name VARCHAR(200), \
     trigger_group VARCHAR(200), str_prop_1 VARCHAR(512), str_prop_2 VARCHAR(512), \
     str_prop_3 VARCHAR(512), int_prop_1 INT, int_prop_2 INT, long_prop_1 BIGINT, bool_prop_1 BOOLEAN)",
    "INSERT INTO QRTZ_JOB_DETAILS VALUES ('main', 'report', 'shop', 'com.shop.Report', TRUE)",
    "INSERT INTO QRTZ_TRIGGERS VALUES ('main', 'nightly', 'shop', 'report', 'shop', 'PAUSED', 'CRON', \
     1, 0, $FUTURE_MS, 2, NULL)",
    "INSERT INTO QRTZ_TRIGGERS VALUES ('main', 'over', 'shop', 'report', 'shop', 'COMPLETE', 'SIMPLE', \
     1, 0, -1, 0, NULL)",
    "INSERT INTO QRTZ_CRON_TRIGGERS VALUES ('main', 'nightly', 'shop', '0 0 2 ? * 2-6', 'Europe/Berlin')",
    "CREATE TABLE sys_job (job_id BIGINT, job_name VARCHAR(64), job_group VARCHAR(64), \
     invoke_target VARCHAR(500), cron_expression VARCHAR(255), misfire_policy VARCHAR(20), \
     concurrent CHAR(1), status CHAR(1))",
    "INSERT INTO sys_job VALUES (7, '系统（默认）', 'DEFAULT', 'demoTask.run(500l)', '0/10 * * * * ?', '3', '1', '1')",
    "CREATE TABLE xxl_job_group (id INT, app_name VARCHAR(64))",
    "CREATE TABLE xxl_job_info (id INT, job_group INT, job_desc VARCHAR(255), schedule_type VARCHAR(50), \
     schedule_conf VARCHAR(128), misfire_strategy VARCHAR(50), executor_handler VARCHAR(255), \
     executor_param VARCHAR(512), executor_block_strategy VARCHAR(50), executor_timeout INT, \
     executor_fail_retry_count INT, glue_type VARCHAR(50), trigger_status INT, trigger_next_time BIGINT)",
    "INSERT INTO xxl_job_group VALUES (1, 'shop-executor')",
    "INSERT INTO xxl_job_info VALUES (3, 1, 'daily', 'FIX_RATE', '86400', 'DO_NOTHING', 'daily', '', \
     'DISCARD_LATER', 0, 1, 'BEAN', 1, $FUTURE_MS)",
    "CREATE TABLE old_tasks (id BIGINT, due_at VARCHAR(40), url VARCHAR(200), labels VARCHAR(200))",
    "INSERT INTO old_tasks VALUES (1, '$YEAR-01-01 09:00:00+01', '$URL/a', '{\"order\":\"1\"}')",
    "INSERT INTO old_tasks VALUES (2, '$YEAR-01-02 09:00:00+01', '$URL/b', NULL)",
];

/// Returns the start of [`future_year`], in milliseconds since the epoch.
pub fn future_new_year_ms() -> u64 {
    let midnight = jiff::civil::date(future_year(), 1, 1).in_tz("UTC").unwrap();
    midnight.timestamp().as_millisecond() as u64
}

/// Fills in the placeholders for values that are only known at run time.
fn expand(text: &str) -> String {
    text.replace("$URL", closed_url())
        .replace("$YEAR", &future_year().to_string())
        .replace("$FUTURE_MS", &future_new_year_ms().to_string())
}

fn check_imports(url: &str) {
    let mut database = Database::connect(url);
    if url.starts_with("mysql") {
        database.query("ALTER DATABASE test CHARACTER SET utf8mb4".into());
    }
    for statement in LEGACY_TABLES {
        database.query(expand(statement));
    }
    let cluster = Cluster::new(1).start();
    let mut client = cluster.client(1);
    let import = |args: &[&str]| {
        let server = format!("http://{}", cluster.nodes[0].http);
        let mut command = binary();
        let command = command.args(["import", "--server", &server]).args(args);
        let output = command.output().unwrap();
        let printed = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(printed).unwrap())
    };
    let quartz = [
        "--quartz",
        url,
        "--jobs",
        "sys_job",
        "--zone",
        "Asia/Shanghai",
        "--queue",
        "jobs",
    ];
    let (ok, printed) = import(&[&quartz[..], &["--dry-run"]].concat());
    assert!(
        ok && printed.contains("next: ") && printed.contains("day 20"),
        "{printed}"
    );
    assert!(
        printed.contains("not imported: shop.over: the trigger is exhausted"),
        "{printed}"
    );
    assert!(
        client.get("/v1/schedules").unwrap().json()["schedules"]
            .as_array()
            .unwrap()
            .is_empty()
    );
    for _ in 0..2 {
        // Importing a second time changes nothing, and again reports what could not be imported.
        let (ok, printed) = import(&quartz);
        assert!(
            !ok && printed.contains("2 schedules imported, 1 rejected"),
            "{printed}"
        );
    }
    let schedule = client.get("/v1/schedules/shop.nightly").unwrap().json();
    assert_eq!(schedule["crons"], json!(["0 0 2 ? * 2-6"]), "{schedule}");
    assert_eq!(schedule["overlap"], "queue_one");
    assert_eq!(schedule["target"]["queue"], "jobs", "{schedule}");
    assert!(schedule["paused"].is_object(), "{schedule}");
    let (ok, printed) = import(&["--xxl-job", url, "--call", closed_url()]);
    assert!(ok, "{printed}");
    let schedule = client
        .get("/v1/schedules/shop-executor.job-3")
        .unwrap()
        .json();
    assert_eq!(schedule["target"]["url"], closed_url(), "{schedule}");

    let query = "SELECT 'shop' AS app, id, due_at, url, labels FROM old_tasks ORDER BY id";
    let (ok, printed) = import(&["--sql", url, "--query", query]);
    assert!(ok && printed.contains("2 created"), "{printed}");
    let task = client.get("/v1/tasks/shop/1").unwrap().json();
    assert_eq!(task["due_at"], expand("$YEAR-01-01T08:00:00.000Z"));
    assert_eq!(task["labels"]["order"], "1");
}

#[test]
fn imports_legacy_tables_from_sqlite() {
    check_imports(&TestDatabase::sqlite().unwrap().url);
}

#[test]
fn imports_legacy_tables_from_postgres() {
    if let Some(test) = TestDatabase::postgres() {
        check_imports(&test.url);
    }
}

#[test]
fn imports_legacy_tables_from_mariadb() {
    if let Some(test) = TestDatabase::mariadb() {
        check_imports(&test.url);
    }
}

/// Runs a dry run and then the import, checks that they report the same, and returns the reports.
#[track_caller]
pub fn import(node: &Node, args: &[&str]) -> Vec<Value> {
    let [dry, real] = [&["--dry-run"][..], &[]].map(|mode| {
        let output = node.cli(&[&["import", "--json"], args, mode].concat());
        assert!(!output.stdout.is_empty(), "{}", output.stderr);
        let reports = output.stdout.lines().map(|line| line.parse().unwrap());
        reports.collect::<Vec<Value>>()
    });
    let summary = |reports: &[Value]| -> Vec<Value> {
        reports
            .iter()
            .map(|report| {
                json!([
                    report["job"],
                    report["outcome"],
                    report["reason"],
                    report["differences"]
                ])
            })
            .collect()
    };
    assert_eq!(summary(&dry), summary(&real));
    real
}

/// Returns the text of a report's differences of one kind.
pub fn differences(report: &Value, kind: &str) -> String {
    let all = report["differences"].as_array().unwrap().iter();
    all.filter(|difference| difference["kind"] == kind)
        .map(|difference| difference["text"].as_str().unwrap())
        .collect()
}

pub fn schedule(node: &Node, report: &Value) -> Value {
    let id = report["schedule"]["id"]
        .as_str()
        .unwrap_or_else(|| panic!("{report}"));
    node.get(&format!("/v1/schedules/{id}")).expect(200).json()
}

fn create_job_table(database: &mut Database, status_comment: &str) {
    database.run(&format!(
        "CREATE TABLE sys_job (job_id BIGINT, job_name VARCHAR(64), job_group VARCHAR(64), invoke_target VARCHAR(500), \
         cron_expression VARCHAR(255), misfire_policy VARCHAR(20), concurrent CHAR(1), status CHAR(1) {status_comment}, remark VARCHAR(500))"
    ));
}

#[test]
fn job_table_works_alone_and_disabled_jobs_never_fire() {
    const DISABLED: usize = 300;
    let test = TestDatabase::sqlite().unwrap();
    let receiver = Receiver::start();
    let node = Node::single(&[]);
    let mut database = test.connect();
    create_job_table(&mut database, "");
    let rows = (10..10 + DISABLED)
        .map(|id| format!("({id}, 'off', 'off', 'a.b', '* * * * * ?', '1', '0', '1', NULL)"));
    database.run(&format!(
        "INSERT INTO sys_job VALUES (1, '订单同步', '订单系统管理平台', 'sync.pull(500l, 2d);', '* * * * * ?', '2', '1', '0', '每秒'), \
         (2, 'past', 'other', 'a.b', '0 0 0 1 1 ? 2020', '2', '1', '0', NULL), {}",
        rows.collect::<Vec<_>>().join(", ")
    ));
    let url = receiver.url("/jobs");
    let args = [
        "--quartz",
        &test.url,
        "--jobs",
        "sys_job",
        "--zone",
        "GMT+08:00",
        "--call",
        &url,
    ];
    let reports = import(&node, &args);
    assert!(
        reports[1]["reason"].as_str().unwrap().contains("never run"),
        "{}",
        reports[1]
    );
    assert!(
        reports[0]["next"][0].as_str().unwrap().contains("day 20"),
        "{}",
        reports[0]
    );
    assert!(differences(&reports[0], "timeout").contains("15m, the maximum"));
    let active = schedule(&node, &reports[0]);
    assert_eq!(active["description"], "订单同步: 每秒");
    assert_eq!(
        (&active["target"]["timeout"], &active["retry"]["attempts"]),
        (&json!("15m"), &json!(1))
    );
    let seen = receiver.count();
    let calls = receiver.wait("/jobs", seen + 2);
    assert!(
        calls.iter().all(|call| call.id.starts_with("job-1:")),
        "only the active job fires"
    );

    node.post("/v1/schedules/off.job-10/resume", &json!({}))
        .expect(200);
    let reports = import(&node, &[&args[..], &["--group", "off"]].concat());
    assert!(
        reports.len() == DISABLED && reports.iter().all(|report| report["outcome"] == "exists")
    );
    assert_eq!(
        schedule(&node, &reports[0])["state"],
        "active",
        "a repeated import does not pause it again"
    );
    let changed = import(
        &node,
        &[
            &args[..],
            &["--group", "订单系统管理平台", "--timeout", "1m"],
        ]
        .concat(),
    );
    assert!(
        changed[0]["reason"]
            .as_str()
            .unwrap()
            .contains("stays unchanged"),
        "{}",
        changed[0]
    );
    let unknown = node.cli(&[&["import"], &args[..], &["--group", "of"]].concat());
    assert!(
        unknown.code == Some(1) && unknown.stderr.contains("the groups are"),
        "{}",
        unknown.stderr
    );
}

#[test]
fn dry_run_reports_what_the_server_would_reject() {
    let test = TestDatabase::sqlite().unwrap();
    let node = Node::single(&[("HOROLOG_CALLBACKS_DENY", "denied.example")]);
    test.connect().run(
        "CREATE TABLE sys_job (job_id INT, job_name TEXT, job_group TEXT, method_name TEXT, method_params TEXT, cron_expression TEXT, status TEXT); \
         INSERT INTO sys_job VALUES (1, 'ryTask', 'DEFAULT', 'ryParams', 'it''s', '0 0 1 * * ?', '0')",
    );
    let args = ["--quartz", &test.url, "--jobs", "sys_job", "--zone", "UTC"];
    let denied = import(
        &node,
        &[&args[..], &["--call", "http://denied.example/"]].concat(),
    );
    assert_eq!(denied[0]["outcome"], "not_imported");
    let created = schedule(
        &node,
        &import(
            &node,
            &[
                &args[..],
                &["--queue", "jobs", "--paused", "--timeout", "2h"],
            ]
            .concat(),
        )[0],
    );
    assert_eq!(
        (&created["state"], &created["target"]["timeout"]),
        (&json!("paused"), &json!("2h"))
    );
    assert_eq!(created["target"]["invoke"], r#"ryTask.ryParams("it's")"#);
}

#[test]
fn mariadb_with_its_own_conventions() {
    let Some(test) = TestDatabase::mariadb() else {
        return;
    };
    let mut database = test.connect();
    let node = Node::single(&[]);
    for statement in LEGACY_TABLES
        .iter()
        .filter(|statement| statement.contains("QRTZ_"))
    {
        database.run(
            &expand(statement)
                .split(' ')
                .map(|word| {
                    if word.starts_with("QRTZ_") {
                        word.to_lowercase()
                    } else {
                        word.to_owned()
                    }
                })
                .collect::<Vec<_>>()
                .join(" "),
        );
    }
    create_job_table(&mut database, "COMMENT '状态 0停止 1运行'");
    database.run("INSERT INTO sys_job VALUES (1, 'on', 'g', 'a.b', '0 0 1 * * ?', '2', '1', '1', ''), (2, 'off', 'g', 'a.b', '0 0 1 * * ?', '2', '1', '0', '')");
    let args = ["--quartz", &test.url, "--jobs", "sys_job", "--zone", "UTC"];
    let refused = node.cli(&[&["import"], &args[..]].concat());
    assert!(
        refused.code == Some(1) && refused.stderr.contains("--paused-code 0"),
        "{}",
        refused.stderr
    );
    let reports = import(&node, &[&args[..], &["--paused-code", "0"]].concat());
    assert_eq!(
        reports[0]["job"], "shop.nightly",
        "lower-case tables are found"
    );
    assert_eq!(
        [2, 3].map(|n| schedule(&node, &reports[n])["state"].clone()),
        ["active", "paused"]
    );

    database.run(&expand(
        "SET GLOBAL time_zone = '+08:00'; CREATE TABLE old (id INT, due DATETIME(3), body BLOB); \
         INSERT INTO old VALUES (1, '$YEAR-01-01 09:00:00', x'ff00'), (2, NULL, NULL), (3, '0000-00-00', NULL)",
    ));
    for (app, due, zone) in [
        ("epoch", "UNIX_TIMESTAMP(due) * 1000", "UTC"),
        ("local", "due", "Asia/Shanghai"),
    ] {
        let query = format!(
            "SELECT '{app}' AS app, id, {due} AS due_at, '{}' AS url, body FROM old ORDER BY id",
            closed_url()
        );
        let args = [
            "import", "--sql", &test.url, "--query", &query, "--zone", zone,
        ];
        assert_eq!(
            node.cli(&[&args[..], &["--dry-run"]].concat())
                .stderr
                .matches("would be rejected")
                .count(),
            2
        );
        let output = node.cli(&args);
        assert!(
            output.code == Some(1) && output.stdout.contains("1 created, 0 existed, 2 rejected"),
            "{}{}",
            output.stdout,
            output.stderr
        );
        let task = node.get(&format!("/v1/tasks/{app}/1")).json();
        assert_eq!(
            (&task["due_at"], &task["target"]["http"]["body_base64"]),
            (&json!(expand("$YEAR-01-01T01:00:00.000Z")), &json!("/wA="))
        );
    }
}

#[test]
fn unusual_triggers() {
    let test = TestDatabase::sqlite().unwrap();
    let receiver = Receiver::start();
    let node = Node::single(&[]);
    let mut database = test.connect();
    LEGACY_TABLES
        .iter()
        .filter(|statement| statement.starts_with("CREATE TABLE QRTZ_"))
        .for_each(|statement| database.run(statement));
    let overdue = now_ms() - 600_000;
    // Quartz.NET stores times in ticks of 100 ns since the year 1.
    let ticks = 621_355_968_000_000_000_u64 + future_new_year_ms() * 10_000;
    database.run(&format!(
        "INSERT INTO QRTZ_JOB_DETAILS VALUES ('s', 'j', 'g', 'shop.Close', FALSE), ('s', 'net', 'g', 'Shop.Jobs+Close, Shop', FALSE); \
         INSERT INTO QRTZ_TRIGGERS VALUES ('s', 'a-overdue', 'g', 'j', 'g', 'ACQUIRED', 'SIMPLE', {overdue}, 0, {overdue}, 0, NULL), \
           ('s', 'b-error', 'g', 'j', 'g', 'ERROR', 'CRON', 1, 0, {overdue}, 0, NULL), \
           ('s', 'c-net', 'g', 'net', 'g', 'WAITING', 'CRON', {ticks}, NULL, {ticks}, 0, NULL); \
         INSERT INTO QRTZ_SIMPLE_TRIGGERS VALUES ('s', 'a-overdue', 'g', 0, 0, 0); \
         INSERT INTO QRTZ_CRON_TRIGGERS VALUES ('s', 'b-error', 'g', '0 0 9 * * ?', 'CTT'), ('s', 'c-net', 'g', '0 0 8 * * ?', 'China Standard Time')"
    ));
    let args = ["--quartz", &test.url, "--call", &receiver.url("/jobs")];
    let reports = import(&node, &args);
    assert_eq!(
        receiver.wait("/jobs", 1)[0].id,
        format!("a-overdue:1:{overdue}")
    );
    let error = schedule(&node, &reports[1]);
    let net = schedule(&node, &reports[2]);
    assert_eq!(
        (&error["state"], &error["zone"]),
        (&json!("paused"), &json!("Asia/Shanghai"))
    );
    assert_eq!(
        (&net["next"], &net["target"]["invoke"]),
        (
            &json!(expand("$YEAR-01-01T00:00:00.000Z")),
            &json!("Shop.Jobs$Close.execute")
        )
    );
    assert!(
        import(&node, &args)
            .iter()
            .all(|report| report["outcome"] == "exists")
    );
}

#[test]
fn xxl_jobs_keep_their_meaning_or_name_the_difference() {
    let test = TestDatabase::sqlite().unwrap();
    let node = Node::single(&[]);
    let mut database = test.connect();
    database.run(&expand(
        "CREATE TABLE xxl_job_group (id INT, app_name TEXT); INSERT INTO xxl_job_group VALUES (1, 'shop'); \
         CREATE TABLE xxl_job_info (id INT, job_group INT, name TEXT, schedule_type TEXT, schedule_conf TEXT, executor_handler TEXT, \
           executor_param TEXT, executor_route_strategy TEXT, executor_timeout INT, executor_fail_retry_count INT, glue_type TEXT, \
           child_jobid TEXT, trigger_status INT, trigger_next_time BIGINT); \
         INSERT INTO xxl_job_info VALUES (1, 1, '关单', 'FIX_RATE', '86400', 'order-close', 'eu', 'FIRST', 3600, 2, 'BEAN', '2', 1, $FUTURE_MS), \
           (2, 1, 'child', 'NONE', '', 'notify', '', 'FIRST', 0, 0, 'BEAN', '', 0, 0), \
           (3, 1, 'sharded', 'CRON', '0 0 1 * * ?', 'scan', '', 'SHARDING_BROADCAST', 0, 0, 'BEAN', '', 1, 0), \
           (4, 1, 'script', 'CRON', '0 0 1 * * ?', '', '', 'FIRST', 0, 0, 'GLUE_SHELL', '', 1, 0), \
           (5, 1, 'cycle', 'CRON', '0 0 1 * * ?', 'again', '', 'FIRST', 0, 0, 'BEAN', '5', 1, 0), \
           (6, 1, 'parent', 'CRON', '0 0 1 ? * MON/2', 'first', '', 'FIRST', 0, 0, 'BEAN', '3', 1, 0), \
           (7, 1, 'twin', 'CRON', '0 0 1 * * ?', 'a-b', '', 'FIRST', 0, 0, 'BEAN', '', 1, 0), \
           (8, 1, 'twin', 'CRON', '0 0 1 * * ?', 'a_b', '', 'FIRST', 0, 0, 'BEAN', '', 1, 0)",
    ));
    let receiver = Receiver::start();
    let base = ["--xxl-job", &test.url, "--zone", "Asia/Shanghai", "--call"];
    let url = receiver.url("/jobs");
    let args = [&base[..], &[&url]].concat();
    assert!(
        node.cli(&[&["import", "--dry-run"], &args[..]].concat())
            .stderr
            .contains("cannot drive an XXL-JOB executor")
    );
    let reports = import(&node, &args);
    assert_eq!(
        reports
            .iter()
            .map(|report| report["outcome"].as_str().unwrap())
            .collect::<Vec<_>>(),
        [
            "created",
            "created",
            "created",
            "not_imported",
            "not_imported",
            "created",
            "created",
            "created"
        ]
    );
    assert_eq!(
        schedule(&node, &reports[5])["crons"],
        json!(["0 0 1 ? * MON"])
    );
    for (report, reason) in reports[5..].iter().zip(["child job 3", "a_b", "a-b"]) {
        assert!(differences(report, "target").contains(reason), "{report}");
        assert_eq!(schedule(&node, report)["state"], "paused");
    }
    assert!(differences(&reports[0], "timeout").contains("1h becomes 15m"));
    assert!(differences(&reports[2], "target").contains("all shards"));
    let parent = schedule(&node, &reports[0]);
    assert_eq!(
        (&parent["description"], &parent["retry"]["attempts"]),
        (&json!("关单"), &json!(3))
    );

    node.post("/v1/schedules/shop.job-1/run", &json!({}))
        .expect(200);
    receiver.wait("/jobs", 2);
    node.post("/v1/schedules/shop.job-2/run", &json!({}))
        .expect(200);
    let calls = wait_for("the manual run", || {
        Some(receiver.seen("/jobs")).filter(|calls| calls.len() == 3)
    });
    let bodies: Vec<Value> = calls
        .iter()
        .map(|call| serde_json::from_slice(&call.body).unwrap())
        .collect();
    assert_eq!(
        (&bodies[0]["method"], &bodies[0]["arguments"][0]["value"]),
        (&json!("order_close"), &json!("eu"))
    );
    assert_eq!(
        bodies[1], bodies[2],
        "a child gets the same request as when it runs alone"
    );

    database.run(
        "UPDATE xxl_job_info SET trigger_next_time = trigger_next_time + 86400000 WHERE id = 1",
    );
    assert_eq!(import(&node, &args)[0]["outcome"], "exists");
    let repeated = node.cli(&[&["import", "--paused"], &args[..]].concat());
    assert!(
        repeated
            .stderr
            .contains("shop.job-1 exists and stays active"),
        "{repeated:?}"
    );
    node.delete("/v1/schedules/shop.job-1").expect(200);
    node.cli(&["schedule", "bulk", "pause", "--group", "shop"]);
    let rollback = wait_for("the last runs to end", || {
        Some(node.cli(&[&["import", "--rollback-sql"], &args[..4]].concat()))
            .filter(|rollback| !rollback.stderr.contains("unfinished runs"))
    });
    assert!(
        rollback.code == Some(0) && rollback.stderr.contains("shop.job-1 was deleted"),
        "{rollback:?}"
    );
}
