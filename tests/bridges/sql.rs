//! Tests of the SQL outbox source, the table sink and the importers, on SQLite, PostgreSQL and
//! MariaDB.

use serde_json::{Value, json};
use sqlx::{AnyConnection, AssertSqlSafe, Connection as _, Row as _};
use std::collections::BTreeMap;

use super::external_servers;
use super::status_helpers::{count, wait_healthy};
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::binary;
use crate::support::ports::closed_url;
use crate::support::task_helpers::{APP, list, task};
use crate::support::{now_ms, wait_for};

/// The test's own blocking database connection.
pub struct Database {
    runtime: tokio::runtime::Runtime,
    connection: AnyConnection,
}

impl Database {
    pub fn connect(url: &str) -> Database {
        sqlx::any::install_default_drivers();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        // A database that has just started listening may not be ready yet.
        let connection = wait_for("the database", || {
            runtime.block_on(AnyConnection::connect(url)).ok()
        });
        Database {
            runtime,
            connection,
        }
    }

    /// Runs a query and returns all rows as text.
    pub fn query(&mut self, sql: String) -> Vec<Vec<Option<String>>> {
        let rows = sqlx::query(AssertSqlSafe(sql)).fetch_all(&mut self.connection);
        let rows = self.runtime.block_on(rows).unwrap();
        let row = |row: &sqlx::any::AnyRow| (0..row.len()).map(|n| row.get(n)).collect();
        rows.iter().map(row).collect()
    }
}

/// Returns a timestamp's digits up to the second, which are the same in every database's format.
pub fn digits(text: &str) -> String {
    text.chars().filter(char::is_ascii_digit).take(14).collect()
}

/// Returns SQL that casts a column to text. MySQL calls the type `CHAR`.
fn cast_to_text(url: &str, column: &str) -> String {
    let kind = if url.starts_with("mysql") {
        "CHAR"
    } else {
        "TEXT"
    };
    format!("CAST({column} AS {kind})")
}

fn check_outbox_and_table(url: &str) {
    const TASKS: u64 = 600;
    let receiver = Receiver::start();
    let settings = format!(
        r#"
        [sources.outbox]
        type = "sql-outbox"
        database.url = "{url}"
        table = "outbox"
        [sinks.table]
        type = "sql-table"
        database.url = "{url}"
        columns = {{ due_at = "due" }}
        "#
    );
    let mut cluster = Cluster::new(1).set("HOROLOG_FEED_KEEP", "1d");
    let file = cluster.root().join("horolog.toml");
    std::fs::write(&file, settings).unwrap();
    cluster.nodes[0].args = vec!["--config".into(), file.display().to_string()];
    let horolog = |verb: &str| {
        let output = binary().args(["bridge", verb]).arg(&file).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.success(), printed, output)
    };
    drop(Database::connect(url));
    let (ok, _, output) = horolog("create");
    assert!(ok, "{output:?}");
    assert!(horolog("create").0, "create is idempotent");

    let mut database = Database::connect(url);
    let insert = match url.starts_with("postgres") {
        true => "INSERT INTO outbox (payload) VALUES (CAST($1 AS JSONB))",
        false => "INSERT INTO outbox (payload) VALUES (?)",
    };
    let mut write = |payload: &Value| {
        let insert = sqlx::query(insert).bind(payload.to_string());
        let done = insert.execute(&mut database.connection);
        database.runtime.block_on(done).unwrap();
    };
    let due = now_ms() + 86_400_000;
    for n in 0..TASKS {
        let mut task = task(
            &format!("t-{n}"),
            if n % 3 == 0 { due } else { now_ms() },
            &receiver.url,
        );
        task["labels"] = json!({ "customer": "O'Neill", "größe": "\"10\" € 件" });
        write(&task);
    }
    write(&json!({ "hello": 1 }));
    let (ok, printed, output) = horolog("check");
    assert!(
        ok && printed.contains("would be submitted as"),
        "{output:?}"
    );

    let cluster = cluster.start();
    let mut client = cluster.client(1);
    wait_for("all tasks", || {
        let done = count(&mut client, "done")? + count(&mut client, "scheduled")?;
        (done == TASKS && count(&mut client, "scheduled")? == TASKS / 3).then_some(())
    });
    let rejected = wait_for("the outbox to be empty", || {
        let left = database.query(format!("SELECT {} FROM outbox", cast_to_text(url, "id")));
        let rejected = || database.query("SELECT reason FROM outbox_rejected".into());
        left.is_empty().then(rejected)
    });
    assert!(
        rejected.len() == 1 && rejected[0][0].as_ref().unwrap().contains("app"),
        "{rejected:?}"
    );

    client.delete(&format!("/v1/tasks/{APP}/t-0")).unwrap();
    let columns = [
        "task_id",
        "stage",
        "due",
        "finished_at",
        "labels",
        "log_index",
    ];
    let columns = columns.map(|column| cast_to_text(url, column)).join(", ");
    let rows = |database: &mut Database| -> BTreeMap<String, Vec<Option<String>>> {
        let rows = database.query(format!("SELECT {columns} FROM horolog_tasks"));
        rows.into_iter()
            .map(|row| (row[0].clone().unwrap(), row))
            .collect()
    };
    let same = |rows: &BTreeMap<String, Vec<Option<String>>>, tasks: &BTreeMap<String, Value>| {
        rows.len() == tasks.len()
            && tasks.iter().all(|(id, task)| {
                let row = &rows[id];
                let labels: Value = serde_json::from_str(row[4].as_ref().unwrap()).unwrap();
                row[1].as_deref() == task["stage"].as_str()
                    && digits(row[2].as_ref().unwrap()) == digits(task["due_at"].as_str().unwrap())
                    && row[3].is_some() == task["finished_at"].is_string()
                    && labels == task["labels"]
            })
    };
    wait_for("the table to be equal", || {
        let tasks: BTreeMap<String, Value> = list(&mut client, "").into_iter().collect();
        let rows = rows(&mut database);
        (rows.len() == tasks.len() && same(&rows, &tasks)).then_some(())
    });
    wait_healthy(&mut client, "table");
}

#[test]
fn outbox_and_table_on_sqlite() {
    let dir = tempfile::tempdir().unwrap();
    check_outbox_and_table(&format!(
        "sqlite:{}/tasks.db?mode=rwc",
        dir.path().display()
    ));
}

#[test]
fn outbox_and_table_on_postgres() {
    let Some(server) = external_servers::postgres() else {
        return;
    };
    check_outbox_and_table(&format!(
        "postgres://postgres@127.0.0.1:{}/postgres",
        server.port
    ));
}

#[test]
fn outbox_and_table_on_mariadb() {
    let Some(server) = external_servers::mariadb() else {
        return;
    };
    check_outbox_and_table(&format!("mysql://root@127.0.0.1:{}/test", server.port));
}

/// SQL that creates sample tables of other schedulers for the import tests: Quartz with its job
/// table, XXL-JOB, and a plain task table.
const LEGACY_TABLES: &[&str] = &[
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
     1, 0, 1999999999000, 2, NULL)",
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
     'DISCARD_LATER', 0, 1, 'BEAN', 1, 1999999999000)",
    "CREATE TABLE old_tasks (id BIGINT, due_at VARCHAR(40), url VARCHAR(200), labels VARCHAR(200))",
    "INSERT INTO old_tasks VALUES (1, '2030-01-01 09:00:00+01', '$URL/a', '{\"order\":\"1\"}')",
    "INSERT INTO old_tasks VALUES (2, '2030-01-02 09:00:00+01', '$URL/b', NULL)",
];

fn check_imports(url: &str) {
    let mut database = Database::connect(url);
    if url.starts_with("mysql") {
        database.query("ALTER DATABASE test CHARACTER SET utf8mb4".into());
    }
    for statement in LEGACY_TABLES {
        database.query(statement.replace("$URL", closed_url()));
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
    assert_eq!(task["due_at"], "2030-01-01T08:00:00.000Z");
    assert_eq!(task["labels"]["order"], "1");
}

#[test]
fn imports_legacy_tables_from_sqlite() {
    let dir = tempfile::tempdir().unwrap();
    check_imports(&format!("sqlite:{}/old.db?mode=rwc", dir.path().display()));
}

#[test]
fn imports_legacy_tables_from_postgres() {
    let Some(server) = external_servers::postgres() else {
        return;
    };
    check_imports(&format!(
        "postgres://postgres@127.0.0.1:{}/postgres",
        server.port
    ));
}

#[test]
fn imports_legacy_tables_from_mariadb() {
    let Some(server) = external_servers::mariadb() else {
        return;
    };
    check_imports(&format!("mysql://root@127.0.0.1:{}/test", server.port));
}
