//! `horolog import` from several applications, and from job tables that differ from the stock ones.

use serde_json::{Value, json};

use super::job_imports::{LEGACY_TABLES, differences, future_new_year_ms, import, schedule};
use super::sql::{Database, TestDatabase};
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::{CliOutput, Node};
use crate::support::{now_ms, wait_for};
use horolog::model::Time;

const HOUR_MS: u64 = 3_600_000;
const RUOYI_TABLE: &str = "CREATE TABLE sys_job (job_id BIGINT, job_name VARCHAR(64), job_group VARCHAR(64), \
    invoke_target VARCHAR(500), cron_expression VARCHAR(255), misfire_policy VARCHAR(20), concurrent CHAR(1), status CHAR(1), \
    create_by VARCHAR(64), create_time DATE, update_by VARCHAR(64), update_time DATE, remark VARCHAR(500))";
const XXL_TABLES: &str = "CREATE TABLE xxl_job_group (id INT, app_name TEXT); INSERT INTO xxl_job_group VALUES (1, 'shop'); \
    CREATE TABLE xxl_job_info (id INT, schedule_type TEXT, schedule_conf TEXT, trigger_next_time BIGINT, job_group INT DEFAULT 1, \
    executor_handler TEXT DEFAULT 'run', trigger_status INT DEFAULT 1, misfire_strategy TEXT DEFAULT 'FIRE_ONCE_NOW', \
    child_jobid TEXT, author TEXT, trigger_last_time BIGINT)";

fn with_quartz_tables(test: &TestDatabase) -> Database {
    let mut database = test.connect();
    for statement in LEGACY_TABLES {
        if statement.starts_with("CREATE TABLE QRTZ_") {
            database.run(statement);
        }
    }
    database
}

/// A cron trigger in UTC, for a job with the same name that may overlap itself.
struct Trigger<'a> {
    name: &'a str,
    class: &'a str,
    state: &'a str,
    cron: &'a str,
    next_fire: u64,
    misfire: i32,
}

fn two_am_utc() -> u64 {
    future_new_year_ms() + 2 * HOUR_MS
}

fn nightly() -> Trigger<'static> {
    Trigger {
        name: "",
        class: "app.Dispatcher",
        state: "WAITING",
        cron: "0 0 2 * * ?",
        next_fire: two_am_utc(),
        misfire: 2,
    }
}

impl Trigger<'_> {
    fn insert(&self, database: &mut Database) {
        let Trigger {
            name,
            class,
            state,
            cron,
            next_fire,
            misfire,
        } = self;
        database.run(&format!(
            "INSERT INTO QRTZ_JOB_DETAILS VALUES ('s', '{name}', 'DEFAULT', '{class}', FALSE); \
             INSERT INTO QRTZ_TRIGGERS VALUES ('s', '{name}', 'DEFAULT', '{name}', 'DEFAULT', '{state}', 'CRON', 1, 0, {next_fire}, {misfire}, NULL); \
             INSERT INTO QRTZ_CRON_TRIGGERS VALUES ('s', '{name}', 'DEFAULT', '{cron}', 'UTC')"
        ));
    }
}

fn insert_ruoyi_job(database: &mut Database, id: u32, cron: &str, status: u8) {
    database.run(&format!(
        "INSERT INTO sys_job (job_id, job_name, job_group, invoke_target, cron_expression, misfire_policy, concurrent, status) \
         VALUES ({id}, 'sync', 'DEFAULT', 'ryTask.ryNoParams', '{cron}', '1', '0', '{status}')"
    ));
}

fn job_table<'a>(test: &'a TestDatabase, table: &'a str) -> Vec<&'a str> {
    vec!["--quartz", &test.url, "--jobs", table, "--zone", "UTC"]
}

fn run(node: &Node, args: &[&str], more: &[&str]) -> CliOutput {
    node.cli(&[&["import"], args, more].concat())
}

#[track_caller]
fn assert_says(output: &CliOutput, code: i32, text: &str) {
    let printed = format!("{}{}", output.stdout, output.stderr);
    assert!(
        output.code == Some(code) && printed.contains(text),
        "{output:?}"
    );
}

/// Returns one field of each report, by its JSON pointer.
fn each(reports: &[Value], pointer: &str) -> Value {
    let field = |report: &Value| report.pointer(pointer).cloned().unwrap_or_default();
    reports.iter().map(field).collect()
}

/// Pauses an application's schedules, and returns the output of `--rollback-sql`.
fn roll_back(node: &Node, app: &str, args: &[&str]) -> CliOutput {
    let paused = node.cli(&["schedule", "bulk", "pause", "--group", app]);
    assert_eq!(paused.code, Some(0), "{paused:?}");
    wait_for("the last runs to end", || {
        Some(run(node, args, &["--rollback-sql"])).filter(|output| output.code == Some(0))
    })
}

#[test]
fn two_ruoyi_databases_import_run_and_roll_back_separately() {
    let node = Node::single(&[]);
    let receiver = Receiver::start();
    let first_fire = now_ms() / 1_000 * 1_000;
    let [shop, crm] = [(); 2].map(|()| {
        let test = TestDatabase::sqlite().unwrap();
        let mut database = with_quartz_tables(&test);
        database.run(RUOYI_TABLE);
        let cron = "* * * * * ?";
        insert_ruoyi_job(&mut database, 1, cron, 0);
        let name = "TASK_CLASS_NAME1";
        Trigger {
            name,
            cron,
            next_fire: first_fire,
            ..nightly()
        }
        .insert(&mut database);
        test
    });
    let apps = [("shop", &shop), ("com.crm", &crm)];
    let args = |app, test| [job_table(test, "sys_job"), vec!["--app", app]].concat();

    for (app, test) in apps {
        let url = receiver.url(&format!("/{app}"));
        let more = ["--call", &url, "--take-over"];
        let output = run(&node, &args(app, test), &more);
        assert_says(&output, 0, "1 schedule imported");
        assert!(!output.stderr.contains("warning"), "{output:?}");
        assert_says(&run(&node, &args(app, test), &more), 0, "1 existed");
        assert!(
            receiver
                .wait(&format!("/{app}"), 2)
                .iter()
                .all(|call| call.app == app)
        );
    }
    let forgotten = run(&node, &job_table(&shop, "sys_job"), &["--rollback-sql"]);
    assert_says(&forgotten, 1, "pass the same --app");

    for (app, test) in apps {
        assert_says(
            &run(&node, &args(app, test), &["--rollback-sql"]),
            1,
            "is active",
        );
        let path = format!("/{app}");
        receiver.wait(&path, receiver.seen(&path).len() + 1);
        let mut database = test.connect();
        database.run(&roll_back(&node, app, &args(app, test)).stdout);

        let planned = receiver.seen(&path).into_iter().map(|call| {
            let (name, at) = call.id.rsplit_once(':').unwrap();
            assert_eq!(name, "DEFAULT.job-1:1");
            at.parse().unwrap()
        });
        let mut planned: Vec<u64> = planned.collect();
        planned.sort_unstable();
        let stored = database.column("SELECT CAST(next_fire_time AS TEXT) FROM QRTZ_TRIGGERS");
        let next_fire: u64 = stored.unwrap()[0].parse().unwrap();
        assert_eq!(
            planned,
            Vec::from_iter((first_fire..next_fire).step_by(1_000)),
            "{app}"
        );
    }
}

#[test]
fn clashing_ids_point_to_app_and_a_second_copy_is_reported() {
    let node = Node::single(&[]);
    let test = TestDatabase::sqlite().unwrap();
    let mut database = test.connect();
    database.run(RUOYI_TABLE);
    insert_ruoyi_job(&mut database, 1, "0 0 2 * * ?", 1);
    let args = job_table(&test, "sys_job");
    assert_eq!(import(&node, &args)[0]["schedule"]["id"], "DEFAULT.job-1");
    assert_says(&run(&node, &args, &["--queue", "crm"]), 1, "pass --app");
    assert_says(
        &run(&node, &args, &["--app", "shop"]),
        0,
        "or it runs twice",
    );
    assert_says(&run(&node, &args, &["--app", "a b"]), 2, "`app`");
    assert_says(&run(&node, &["tasks.json"], &["--app", "shop"]), 2, "--app");

    database.run(&format!(
        "UPDATE sys_job SET job_group = '{}'",
        "订单".repeat(10)
    ));
    insert_ruoyi_job(&mut database, 2, "0 0 2 * * ?", 1);
    database.run("UPDATE sys_job SET job_group = (SELECT job_group FROM sys_job WHERE job_id = 1)");
    let long = import(&node, &[&args[..], &["--app", "shop"]].concat());
    assert_eq!(each(&long, "/outcome"), json!(["created", "created"]));
}

#[test]
fn jeecg_and_renren_jobs_keep_their_state_target_and_parameters() {
    let Some(test) = TestDatabase::mariadb() else {
        return;
    };
    let node = Node::single(&[]);
    let mut database = with_quartz_tables(&test);
    database.run(
        "CREATE TABLE sys_quartz_job (id VARCHAR(32), job_class_name TEXT, cron_expression TEXT, parameter TEXT, description TEXT, \
           status INT COMMENT '状态 0正常 -1停止', del_flag INT, create_by TEXT, update_time DATETIME); \
         INSERT INTO sys_quartz_job VALUES ('a1', 'app.Mail', '0 0 2 * * ?', 'eu', 'mail', 0, 0, NULL, NULL), \
           ('b2', 'app.Mail', '0 0 2 * * ?', 'us', NULL, -1, 0, NULL, NULL), \
           ('c3', 'app.Idle', '0 0 2 * * ?', NULL, NULL, 0, 0, NULL, NULL), \
           ('d4', 'app.Gone', '0 0 2 * * ?', NULL, NULL, 0, 1, NULL, NULL)",
    );
    Trigger {
        name: "a1",
        class: "app.Mail",
        misfire: 0,
        ..nightly()
    }
    .insert(&mut database);
    let args = job_table(&test, "sys_quartz_job");
    let reports = import(&node, &args);
    assert_eq!(
        each(&reports, "/outcome"),
        json!(["created", "created", "created", "skipped"])
    );
    let schedules: Vec<Value> = reports[..3]
        .iter()
        .map(|report| schedule(&node, report))
        .collect();
    assert_eq!(
        each(&schedules, "/state"),
        json!(["active", "paused", "paused"])
    );
    assert_eq!(
        each(&schedules, "/target/invoke"),
        json!(["app.Mail.execute", "app.Mail.execute", "app.Idle.execute"])
    );
    assert_eq!(
        each(&schedules, "/params/parameter"),
        json!(["eu", "us", null])
    );
    assert_eq!(
        each(&schedules, "/params/_quartz/job/name"),
        json!(["a1", "b2", "c3"])
    );
    assert_eq!(
        each(&schedules, "/overlap"),
        json!(["allow", "queue_one", "queue_one"])
    );
    assert_eq!(differences(&reports[1], "state"), "");
    assert!(differences(&reports[2], "state").contains("no trigger"));
    assert_says(&run(&node, &args, &["--paused-code", "-1"]), 0, "3 existed");
    let other_zone = run(&node, &args[..4], &["--zone", "Asia/Tokyo", "--dry-run"]);
    assert_says(&other_zone, 0, "the triggers of the others are in UTC");

    database.run(
        "DELETE FROM QRTZ_TRIGGERS; DELETE FROM QRTZ_JOB_DETAILS; \
         CREATE TABLE schedule_job (job_id BIGINT, bean_name TEXT, params TEXT, cron_expression TEXT, status TINYINT, remark TEXT); \
         INSERT INTO schedule_job VALUES (1, 'mailTask', 'eu', '0 0 2 * * ?', 0, NULL), (2, 'mailTask', NULL, '0 0 2 * * ?', 1, NULL)",
    );
    Trigger {
        name: "TASK_1",
        ..nightly()
    }
    .insert(&mut database);
    Trigger {
        name: "TASK_2",
        state: "PAUSED",
        ..nightly()
    }
    .insert(&mut database);
    let args = job_table(&test, "schedule_job");
    assert_says(
        &run(&node, &args[..2], &["--dry-run"]),
        0,
        "name it with --jobs",
    );
    let reports = import(&node, &args);
    assert_eq!(
        each(&reports, "/schedule/target/invoke"),
        json!([r#"mailTask.run("eu")"#, r#"mailTask.run("")"#])
    );
    assert_eq!(each(&reports, "/schedule/paused"), json!([null, true]));
    assert_eq!(
        each(&reports, "/schedule/catch_up"),
        json!(["skip", "skip"])
    );

    // renren-security has another key, and reverses the status.
    database.run("ALTER TABLE schedule_job CHANGE job_id id BIGINT, MODIFY status TINYINT COMMENT '0：暂停 1：正常'; UPDATE schedule_job SET status = 1 - status");
    assert_says(&run(&node, &args, &[]), 1, "--paused-code 0");
    let reports = import(&node, &[&args[..], &["--paused-code", "2,0"]].concat());
    assert_eq!(each(&reports, "/outcome"), json!(["exists", "exists"]));
    assert_eq!(each(&reports, "/schedule/paused"), json!([null, true]));
}

/// `marks` has the definitions of soft-delete columns, each with a live and a deleted value.
fn check_mapping_and_deletion(test: &TestDatabase, marks: &[[&str; 3]]) {
    let node = Node::single(&[]);
    let mut database = with_quartz_tables(test);
    database.run(
        "CREATE TABLE tasks (task_no INT, handler VARCHAR(20), arg VARCHAR(20), cron VARCHAR(20), enabled BOOLEAN, \
           tenant INT, created_at DATE); \
         INSERT INTO tasks VALUES (1, 'mail', 'eu', '0 0 2 * * ?', TRUE, 7, NULL), (2, 'scan', NULL, '0 0 2 * * ?', FALSE, 7, NULL)",
    );
    Trigger {
        name: "mail",
        ..nightly()
    }
    .insert(&mut database);
    let mut args = job_table(test, "tasks");
    assert_says(
        &run(&node, &args[..2], &["--column", "job_id=x"]),
        1,
        "--jobs",
    );
    assert_says(
        &run(&node, &args, &[]),
        1,
        "--column job_id=COLUMN; the columns are arg, ",
    );
    for mapping in [
        "job_id=task_no",
        "bean_name=HANDLER",
        "method_name='execute'",
        "method_params=arg",
        "status=NOT enabled",
    ] {
        args.extend(["--column", mapping]);
    }
    for (mapping, code, error) in [
        ("remark", 2, "expected a field"),
        ("note=arg", 1, "the fields are job_id, "),
        ("remark=note", 1, "--column does not fit tasks"),
        ("job_id=tenant", 1, "given twice"),
    ] {
        assert_says(&run(&node, &args, &["--column", mapping]), code, error);
    }
    let dry_run = run(&node, &args, &["--dry-run"]);
    assert_says(&dry_run, 0, "have no effect: tenant; ");
    assert_says(&dry_run, 0, "--column trigger_name=");
    args.extend(["--column", "trigger_name=handler"]);
    let reports = import(&node, &args);
    assert_eq!(
        each(&reports, "/schedule/target/invoke"),
        json!([r#"mail.execute("eu")"#, "scan.execute"])
    );
    assert_eq!(each(&reports, "/schedule/paused"), json!([null, true]));
    assert_eq!(differences(&reports[1], "state"), "");

    let portable = [
        ["is_deleted BOOLEAN", "FALSE", "TRUE"],
        ["del_flag CHAR(1)", "'0'", "'2'"],
        ["delete_flag CHAR(1)", "'N'", "'Y'"],
        ["deleted BIGINT", "0", "1700000000"],
        ["deleted_at DATE", "NULL", "'2026-01-01'"],
    ];
    for [definition, live, deleted] in portable.iter().chain(marks) {
        let (column, _) = definition.split_once(' ').unwrap();
        database.run(&format!("ALTER TABLE tasks ADD {definition}"));
        database.run(&format!(
            "UPDATE tasks SET {column} = {live}; UPDATE tasks SET {column} = {deleted} WHERE task_no = 1"
        ));
        let output = run(&node, &args, &[]);
        assert_says(
            &output,
            0,
            &format!("job 1 (mail): it is marked as deleted ({column} is "),
        );
        assert_says(&output, 0, "1 schedule imported, 0 rejected");
        assert_says(&output, 0, "1 deleted job skipped");
        assert_says(&output, 0, "DEFAULT.job-1 exists and stays active");
        assert_says(
            &run(&node, &args, &["--column", "deleted=NULL"]),
            0,
            "2 schedules imported",
        );
        database.run(&format!("ALTER TABLE tasks DROP {column}"));
    }
}

#[test]
fn maps_columns_and_skips_deleted_rows_in_sqlite() {
    check_mapping_and_deletion(&TestDatabase::sqlite().unwrap(), &[]);
}

#[test]
fn maps_columns_and_skips_deleted_rows_in_postgres() {
    if let Some(test) = TestDatabase::postgres() {
        check_mapping_and_deletion(&test, &[["deleted BIT(1)", "B'0'", "B'1'"]]);
    }
}

#[test]
fn maps_columns_and_skips_deleted_rows_in_mariadb() {
    let Some(test) = TestDatabase::mariadb() else {
        return;
    };
    let marks = [
        ["deleted BIT(1)", "b'0'", "b'1'"],
        ["delete_time DATETIME", "'0000-00-00'", "NOW()"],
    ];
    check_mapping_and_deletion(&test, &marks);

    let node = Node::single(&[]);
    let mut database = test.connect();
    database.run(&format!("DELETE FROM QRTZ_TRIGGERS; {RUOYI_TABLE}"));
    for id in [1, 2] {
        insert_ruoyi_job(&mut database, id, "0 0 2 * * ?", 0);
    }
    database.run("ALTER TABLE sys_job ADD del_flag INT COMMENT '0删除 1正常'; UPDATE sys_job SET del_flag = job_id - 1");
    let args = job_table(&test, "sys_job");
    let mapping = "deleted=del_flag='0'";
    assert_says(&run(&node, &args, &[]), 1, mapping);
    let reports = import(&node, &[&args[..], &["--column", mapping]].concat());
    assert_eq!(
        each(&reports, "/schedule/id"),
        json!(["DEFAULT.job-2", null])
    );
    let overruled = run(
        &node,
        &args,
        &["--column", "deleted=(del_flag)", "--dry-run"],
    );
    assert_says(&overruled, 0, "skipped: job 2");
}

#[test]
fn xxl_job_hands_over_a_fixed_delay_and_leaves_deleted_jobs_alone() {
    let node = Node::single(&[]);
    let receiver = Receiver::start();
    let test = TestDatabase::sqlite().unwrap();
    let mut database = test.connect();
    let overdue = now_ms() - 5_000;
    database.run(XXL_TABLES);
    database.run(&format!(
        "ALTER TABLE xxl_job_info ADD deleted INT; ALTER TABLE xxl_job_info ADD tenant INT; \
         INSERT INTO xxl_job_info (id, schedule_type, schedule_conf, trigger_next_time, child_jobid, deleted) \
         VALUES (1, 'FIX_DELAY', '3600', {overdue}, '2', 0), (2, 'FIX_RATE', '1', {overdue}, NULL, 1)"
    ));
    let args = ["--xxl-job", &test.url, "--app", "crm"];
    let url = receiver.url("/jobs");
    let more = ["--call", &url, "--take-over"];
    let dry_run = run(&node, &args, &[&more[..], &["--dry-run"]].concat());
    assert_says(&dry_run, 0, "crm.shop.job-1  3600s after each run");
    assert_says(&dry_run, 0, "have no effect: tenant; ");
    let reports = import(&node, &[&args[..], &more].concat());
    assert_eq!(each(&reports, "/outcome"), json!(["created", "skipped"]));
    let delayed = schedule(&node, &reports[0]);
    assert_eq!(delayed["fixed_delay"], "1h");
    assert_eq!(delayed["on_success"], Value::Null);
    assert!(differences(&reports[0], "target").contains("child job 2 is deleted"));
    assert_eq!(
        receiver.wait("/jobs", 1)[0].id,
        format!("shop.job-1:1:{overdue}")
    );
    assert_says(&run(&node, &args, &more), 0, "1 existed");

    let rollback = roll_back(&node, "crm", &args);
    assert_says(&rollback, 0, "skipped: job 2");
    let history = node.get("/v1/schedules/crm.shop.job-1/fires").json();
    let ended = Time::parse(history["fires"][0]["ended"].as_str().unwrap()).unwrap();
    assert_eq!(
        rollback.stdout.trim(),
        format!(
            "UPDATE xxl_job_info SET trigger_next_time = {} WHERE id = '1';",
            ended.0 + HOUR_MS
        )
    );
}

#[test]
fn stored_fire_times_disprove_a_wrong_zone() {
    let node = Node::single(&[]);
    let test = TestDatabase::sqlite().unwrap();
    let mut database = test.connect();
    database.run(XXL_TABLES);
    let two_am = two_am_utc();
    // The second job fits any whole hour, and the third was edited behind the scheduler's back.
    database.run(&format!(
        "INSERT INTO xxl_job_info (id, schedule_type, schedule_conf, trigger_next_time) VALUES \
         (1, 'CRON', '0 0 2 * * ?', {two_am}), (2, 'CRON', '0 0 * * * ?', {two_am}), (3, 'CRON', '7 0 2 * * ?', {two_am})"
    ));
    let args = |zone| ["--xxl-job", &test.url, "--zone", zone];
    let wrong = args("Asia/Shanghai");
    let evidence = "--zone Asia/Shanghai fits 1 of the 3 stored next fire times, but UTC fits 2";
    assert_says(&run(&node, &wrong, &["--take-over"]), 1, evidence);
    assert_eq!(node.get("/v1/schedules").json()["schedules"], json!([]));
    assert_says(
        &run(&node, &wrong, &["--take-over", "--dry-run"]),
        0,
        &format!("nothing will be imported: {evidence}"),
    );
    assert_says(&run(&node, &wrong, &["--rollback-sql"]), 1, evidence);
    let stopped = Time(now_ms()).to_string();
    let insisted = run(&node, &wrong, &["--app", "moved", "--take-over", &stopped]);
    assert_says(&insisted, 0, evidence);
    assert_says(
        &insisted,
        0,
        "is not an occurrence in Asia/Shanghai; it would be in UTC",
    );

    let reports = import(&node, &[&args("UTC")[..], &["--take-over"]].concat());
    assert_eq!(
        each(&reports, "/outcome"),
        json!(["created", "created", "created"])
    );
    assert_eq!(differences(&reports[0], "times"), "");
    assert!(differences(&reports[2], "times").contains("no other zone fits"));

    for (minutes, zone) in [(-330, "GMT+05:30"), (180, "GMT-03:00")] {
        database.run(&format!(
            "UPDATE xxl_job_info SET trigger_next_time = {two_am} + {minutes} * 60000"
        ));
        assert_says(
            &run(&node, &args("UTC"), &["--dry-run"]),
            0,
            &format!("{zone} fits 2"),
        );
        let output = run(&node, &args(zone), &["--dry-run"]);
        assert!(
            output.code == Some(0) && !output.stderr.contains("warning"),
            "{output:?}"
        );
    }
}
