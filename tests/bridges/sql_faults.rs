//! SQL bridges on tables that somebody else has defined.

use serde_json::json;

use super::sql::TestDatabase;
use super::status_helpers::{
    bridge, bridge_command, future_task, wait_error, wait_tasks, with_settings,
};
use crate::support::wait_for;

fn outbox(name: &str, url: &str, table: &str) -> String {
    format!(
        "[sources.{name}]\ntype = 'sql-outbox'\ndatabase.url = '{url}'\ntable = '{table}'\nevery = '50ms'\n"
    )
}

/// Creates one outbox for each id type, with the given ids, and waits until all are empty.
fn check_id_types(test: &TestDatabase, types: &[(&str, [&str; 3])]) {
    let mut database = test.connect();
    let mut settings = String::new();
    for (n, (id_type, ids)) in types.iter().enumerate() {
        database.run(&format!("CREATE TABLE t{n} (id {id_type}, payload TEXT)"));
        for (row, id) in ids.iter().enumerate() {
            database.run(&format!(
                "INSERT INTO t{n} VALUES ({id}, '{}')",
                future_task(row)
            ));
        }
        settings += &outbox(&format!("t{n}"), &test.url, &format!("t{n}"));
    }
    let cluster = with_settings(&settings).start();
    let mut client = cluster.client(1);
    for (n, (id_type, _)) in types.iter().enumerate() {
        wait_for(id_type, || {
            (bridge(&mut client, &format!("t{n}"))?["passed"] == 3).then_some(())
        });
        assert_eq!(
            database.column(&format!("SELECT payload FROM t{n}")),
            Some(Vec::new()),
            "{id_type}"
        );
    }
    wait_tasks(&mut client, 3 * types.len() as u64);
}

const UUIDS: [&str; 3] = [
    "'0190a000-0000-7000-8000-000000000001'",
    "'0190a000-0000-7000-8000-000000000002'",
    "'ff90a000-0000-7000-8000-000000000003'",
];
const LARGE_IDS: (&str, [&str; 3]) = (
    "BIGINT",
    ["9007199254740992", "9007199254740993", "9007199254740994"],
);
const REPEATED_IDS: (&str, [&str; 3]) = ("INT", ["1", "1", "NULL"]);
const PADDED_IDS: (&str, [&str; 3]) = ("CHAR(8)", ["'a'", "'abcdefgh'", "'abcdefgi'"]);

#[test]
fn postgres_tables() {
    let Some(test) = TestDatabase::postgres() else {
        return;
    };
    check_id_types(
        &test,
        &[
            PADDED_IDS,
            ("UUID", UUIDS),
            ("BYTEA", [r"'\xff00'", r"'\x00'", r"'\xfe'"]),
            ("NUMERIC(30)", ["1", "2", "123456789012345678901234567890"]),
            LARGE_IDS,
            REPEATED_IDS,
        ],
    );

    let mut database = test.connect();
    let settings = outbox("in", &test.url.replace("postgres@", "reader@"), "outbox");
    assert_eq!(
        bridge_command("create", &outbox("in", &test.url, "outbox")).code,
        Some(0)
    );
    database.run("CREATE USER reader");
    for (grant, passes) in [
        ("SELECT ON outbox", false),
        ("DELETE ON outbox", false),
        ("INSERT ON outbox_rejected", true),
    ] {
        database.run(&format!("GRANT {grant} TO reader"));
        assert_eq!(
            bridge_command("check", &settings).code == Some(0),
            passes,
            "{grant}"
        );
    }
    // This policy makes a deletion succeed without deleting anything.
    database.run("ALTER TABLE outbox ENABLE ROW LEVEL SECURITY; CREATE POLICY reads ON outbox FOR SELECT USING (true)");
    database.run(&format!(
        "INSERT INTO outbox (payload) VALUES ('{}')",
        future_task(0)
    ));
    let cluster = with_settings(&settings).start();
    let mut client = cluster.client(1);
    assert!(wait_error(&mut client, "in").contains("could not be deleted"));
    assert_eq!(bridge(&mut client, "in").unwrap()["passed"], 0);
}

#[test]
fn mariadb_tables() {
    let Some(test) = TestDatabase::mariadb() else {
        return;
    };
    let binary = ["x'ff00ff00ff00ff00ff00ff00ff00ff00'", "x'00'", "x'c328'"];
    check_id_types(
        &test,
        &[
            PADDED_IDS,
            ("UUID", UUIDS),
            ("BINARY(16)", binary),
            (
                "BIGINT UNSIGNED",
                ["1", "18446744073709551614", "18446744073709551615"],
            ),
            LARGE_IDS,
            REPEATED_IDS,
        ],
    );

    // An earlier `bridge create` made the dead letters' payload too short.
    let mut database = test.connect();
    database.run("CREATE TABLE outbox (id SERIAL, payload LONGTEXT); CREATE TABLE outbox_rejected (record TEXT, payload TEXT, reason TEXT)");
    let invalid = "坏".repeat(50_000);
    database.run(&format!(
        "INSERT INTO outbox (payload) VALUES ('{invalid}'), ('{}')",
        future_task(0)
    ));
    let mirror = format!(
        "[sinks.table]\ntype = 'sql-table'\ndatabase.url = '{}'\n",
        test.url
    );
    assert_eq!(bridge_command("create", &mirror).code, Some(0));
    database.run("ALTER TABLE horolog_tasks CONVERT TO CHARACTER SET latin1 COLLATE latin1_swedish_ci; ALTER TABLE horolog_tasks MODIFY task_id VARCHAR(60) NOT NULL");
    let checked = bridge_command("check", &mirror);
    assert!(
        checked.code == Some(1) && checked.stdout.contains("differ only in case"),
        "{}",
        checked.stdout
    );

    let cluster = with_settings(&(outbox("in", &test.url, "outbox") + &mirror)).start();
    let mut client = cluster.client(1);
    wait_for("the dead letter", || {
        (bridge(&mut client, "in")?["rejected"] == 1).then_some(())
    });
    assert!(
        database
            .column("SELECT payload FROM outbox_rejected ORDER BY reason")
            .unwrap()
            .concat()
            == invalid
    );
    wait_for("the first copy", || {
        (database.column("SELECT task_id FROM horolog_tasks")?.len() == 1).then_some(())
    });
    for id in ["x".repeat(100), "labelled".to_owned()] {
        let mut task = future_task(0);
        (task["id"], task["labels"]) = (id.into(), json!({ "name": "订单" }));
        client.post("/v1/tasks", &task).unwrap().expect(201);
    }
    let labels = wait_for("the later row", || {
        database
            .column("SELECT labels FROM horolog_tasks WHERE task_id = 'labelled'")?
            .pop()
    });
    assert_eq!(
        labels.parse::<serde_json::Value>().unwrap(),
        json!({ "name": "订单" })
    );
    wait_for("the skipped task to be counted", || {
        (bridge(&mut client, "table")?["rejected"] == 1).then_some(())
    });
}

#[test]
fn equal_rows_of_two_databases_are_two_tasks() {
    let databases = [
        TestDatabase::sqlite().unwrap(),
        TestDatabase::sqlite().unwrap(),
    ];
    let settings =
        outbox("a", &databases[0].url, "outbox") + &outbox("b", &databases[1].url, "outbox");
    assert_eq!(bridge_command("create", &settings).code, Some(0));
    for database in &databases {
        database.connect().run(&format!(
            "INSERT INTO outbox (payload) VALUES ('{}')",
            future_task(0)
        ));
    }
    let cluster = with_settings(&settings).start();
    wait_tasks(&mut cluster.client(1), 2);
}

#[test]
fn backlog_larger_than_a_request_is_split() {
    const ROWS: usize = 90;
    let test = TestDatabase::sqlite().unwrap();
    let settings = outbox("in", &test.url, "outbox");
    assert_eq!(bridge_command("create", &settings).code, Some(0));
    // The small rows let the batch size grow before the large ones arrive.
    let rows = [(80, 1), (ROWS, 800_000)]
        .map(|(count, bytes)| vec![future_task("x".repeat(bytes)).to_string().into_bytes(); count]);
    test.connect()
        .insert("INSERT INTO outbox (payload) VALUES (?)", &rows.concat());
    let cluster = with_settings(&settings).start();
    let mut client = cluster.client(1);
    let status = wait_for("all rows", || {
        bridge(&mut client, "in").filter(|status| {
            status["passed"].as_u64().unwrap() + status["rejected"].as_u64().unwrap()
                == 80 + ROWS as u64
        })
    });
    assert_eq!(status["rejected"], 0);
}

#[test]
fn unknown_placeholder_stops_only_its_bridge() {
    let test = TestDatabase::sqlite().unwrap();
    let source = |name: &str, payload: &str| {
        let map = format!(
            "map = {{ app = 'shop', target = {{ queue = 'q', payload = '{payload}' }} }}\n"
        );
        outbox(name, &test.url, name) + &map
    };
    let settings = source("typo", "$guest") + &source("right", "$.guest");
    assert_eq!(bridge_command("create", &settings).code, Some(0));
    let mut database = test.connect();
    for table in ["typo", "right"] {
        database.run(&format!(
            r#"INSERT INTO {table} (payload) VALUES ('{{"guest":1}}')"#
        ));
    }
    let cluster = with_settings(&settings).start();
    let mut client = cluster.client(1);
    let error = wait_error(&mut client, "typo");
    assert!(error.starts_with(r#"map.target: "$guest""#), "{error}");
    wait_tasks(&mut client, 1);
    assert_eq!(
        database.column("SELECT payload FROM typo").unwrap().len(),
        1
    );
}
