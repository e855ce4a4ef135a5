//! Tests of the SQL outbox source and the table sink, on SQLite, PostgreSQL and
//! MariaDB.

use serde_json::{Value, json};
use sqlx::{AnyConnection, AssertSqlSafe, Connection as _, Row as _};
use std::collections::BTreeMap;

use super::external_servers;
use super::status_helpers::{count, wait_healthy};
use crate::support::cluster::Cluster;
use crate::support::mock_webhook_receiver::Receiver;
use crate::support::node_process::binary;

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

    /// Runs statements that return no rows.
    pub fn run(&mut self, sql: &str) {
        let done = sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(&mut self.connection);
        self.runtime
            .block_on(done)
            .unwrap_or_else(|error| panic!("{error}: {sql:.200}"));
    }

    /// Runs a statement once for each binary value, in one transaction.
    pub fn insert(&mut self, sql: &str, values: &[Vec<u8>]) {
        self.run("BEGIN");
        for value in values {
            let done = sqlx::query(AssertSqlSafe(sql.to_owned()))
                .bind(value.clone())
                .execute(&mut self.connection);
            self.runtime.block_on(done).unwrap();
        }
        self.run("COMMIT");
    }

    /// Returns the first column of a query as text, or `None` if the query fails.
    pub fn column(&mut self, sql: &str) -> Option<Vec<String>> {
        Some(self.columns::<1>(sql)?.into_flattened())
    }

    /// Like [`Self::column`] for the first `N` columns.
    pub fn columns<const N: usize>(&mut self, sql: &str) -> Option<Vec<[String; N]>> {
        let rows = sqlx::query(AssertSqlSafe(sql.to_owned())).fetch_all(&mut self.connection);
        let text = |row: &sqlx::any::AnyRow| {
            std::array::from_fn(|n| {
                row.try_get(n)
                    .unwrap_or_else(|_| String::from_utf8(row.get(n)).unwrap())
            })
        };
        Some(self.runtime.block_on(rows).ok()?.iter().map(text).collect())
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

/// A database server or file, with the URL of an empty database.
pub struct TestDatabase {
    pub url: String,
    pub server: Option<external_servers::Server>,
    _dir: Option<tempfile::TempDir>,
}

impl TestDatabase {
    pub fn sqlite() -> Option<TestDatabase> {
        let dir = tempfile::tempdir().unwrap();
        let url = format!("sqlite:{}/test.db?mode=rwc", dir.path().display());
        Some(TestDatabase {
            url,
            server: None,
            _dir: Some(dir),
        })
    }

    pub fn postgres() -> Option<TestDatabase> {
        let server = external_servers::postgres()?;
        let url = format!("postgres://postgres@127.0.0.1:{}/postgres", server.port);
        drop(Database::connect(&url));
        Some(TestDatabase {
            url,
            server: Some(server),
            _dir: None,
        })
    }

    pub fn mariadb() -> Option<TestDatabase> {
        let server = external_servers::mariadb()?;
        let url = format!("mysql://root@127.0.0.1:{}/test", server.port);
        Database::connect(&url).run("ALTER DATABASE test CHARACTER SET utf8mb4");
        Some(TestDatabase {
            url,
            server: Some(server),
            _dir: None,
        })
    }

    pub fn connect(&self) -> Database {
        Database::connect(&self.url)
    }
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
    let insert = if url.starts_with("postgres") {
        "INSERT INTO outbox (payload) VALUES (CAST($1 AS JSONB))"
    } else {
        "INSERT INTO outbox (payload) VALUES (?)"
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
