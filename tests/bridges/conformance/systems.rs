//! The external systems, behind the interfaces that the conformance checks use.

use rdkafka::Message as _;
use rdkafka::message::Headers as _;
use redis::Commands as _;
use redis::streams::StreamRangeReply;
use serde_json::Value;
use std::collections::BTreeSet;

use crate::external_servers::{Server, pgbouncer};
use crate::kafka::{config, consume, create_topics, recreate_topic, write};
use crate::redis::connect;
use crate::sql::TestDatabase;

/// The topic, key or table that is read or written.
const NAME: &str = "orders";

pub trait System {
    fn server(&mut self) -> Option<&mut Server>;
    /// Deletes the topic, key or table with its contents, and creates it again.
    fn recreate(&mut self);
}

pub trait Origin: System {
    /// Returns the lines of a `[sources.NAME]` table.
    fn source_settings(&self) -> String;
    /// Appends records, which stay in order.
    fn write(&mut self, values: &[Vec<u8>]);
    /// Returns each dead letter's value and reason.
    fn dead_letters(&mut self) -> Vec<(Vec<u8>, String)>;
    /// Whether records stay after they are read.
    fn is_log(&self) -> bool;
    /// Whether two equal records without an id are two tasks.
    fn tells_equal_records_apart(&self) -> bool {
        true
    }
    /// Makes the deletion of records fail, or succeed again. A log deletes none.
    fn forbid_deletion(&mut self, _is_forbidden: bool) {}
    /// Makes the server refuse writes for lack of memory, or accept them again. Returns whether it
    /// has such a limit.
    fn exhaust_memory(&mut self, _is_exhausted: bool) -> bool {
        false
    }
}

pub trait Destination: System {
    /// Returns the lines of a `[sinks.NAME]` table.
    fn sink_settings(&self) -> String;
    /// Returns the tasks that the system has heard of, as `app/id`.
    fn tasks(&mut self) -> Option<BTreeSet<String>>;
    fn is_mirror(&self) -> bool;
}

fn subject(event: &[u8]) -> String {
    let event: Value = serde_json::from_slice(event).unwrap();
    event["subject"].as_str().unwrap().to_owned()
}

pub struct Kafka(Server);

impl Kafka {
    pub fn new(broker: Server) -> Kafka {
        create_topics(&broker, &[NAME]);
        Kafka(broker)
    }
}

impl System for Kafka {
    fn server(&mut self) -> Option<&mut Server> {
        Some(&mut self.0)
    }

    fn recreate(&mut self) {
        recreate_topic(&self.0, NAME);
    }
}

impl Origin for Kafka {
    fn source_settings(&self) -> String {
        format!(
            "type = 'kafka'\nbrokers = ['127.0.0.1:{}']\ntopics = ['{NAME}']",
            self.0.port
        )
    }

    fn write(&mut self, values: &[Vec<u8>]) {
        write(
            config(&self.0).set("compression.type", "zstd"),
            NAME,
            1,
            values,
        );
    }

    fn dead_letters(&mut self) -> Vec<(Vec<u8>, String)> {
        let letters = consume(&self.0, "orders.rejected")
            .into_iter()
            .map(|letter| {
                let reason = letter
                    .headers()
                    .unwrap()
                    .iter()
                    .find(|header| header.key == "horolog-reason");
                (
                    letter.payload().unwrap().to_vec(),
                    String::from_utf8_lossy(reason.unwrap().value.unwrap()).into_owned(),
                )
            });
        letters.collect()
    }

    fn is_log(&self) -> bool {
        true
    }
}

impl Destination for Kafka {
    fn sink_settings(&self) -> String {
        format!(
            "type = 'kafka'\nbrokers = ['127.0.0.1:{}']\ntopic = '{NAME}'\nfrom.begin = 'oldest'",
            self.0.port
        )
    }

    fn tasks(&mut self) -> Option<BTreeSet<String>> {
        Some(
            consume(&self.0, NAME)
                .iter()
                .map(|event| subject(event.payload().unwrap()))
                .collect(),
        )
    }

    fn is_mirror(&self) -> bool {
        false
    }
}

#[derive(Clone, Copy, PartialEq)]
pub enum RedisKind {
    List,
    Stream,
    /// A stream whose producer numbers the entries from 1.
    NumberedStream,
    Stages,
}

pub struct RedisServer {
    pub server: Server,
    pub kind: RedisKind,
}

impl RedisServer {
    fn settings(&self) -> String {
        let (kind, field) = match self.kind {
            RedisKind::List => ("list", "list"),
            RedisKind::Stream | RedisKind::NumberedStream => ("stream", "stream"),
            RedisKind::Stages => ("stages", "prefix"),
        };
        format!(
            "type = 'redis-{kind}'\nredis.servers = ['redis://127.0.0.1:{}']\n{field} = '{NAME}'",
            self.server.port
        )
    }
}

impl System for RedisServer {
    fn server(&mut self) -> Option<&mut Server> {
        Some(&mut self.server)
    }

    fn recreate(&mut self) {
        let mut redis = connect(&self.server);
        match self.kind {
            RedisKind::Stages => redis::cmd("FLUSHALL").exec(&mut redis).unwrap(),
            _ => redis.del(NAME).unwrap(),
        }
    }
}

impl Origin for RedisServer {
    fn source_settings(&self) -> String {
        self.settings()
    }

    fn write(&mut self, values: &[Vec<u8>]) {
        let mut redis = connect(&self.server);
        let mut all = redis::pipe();
        for value in values {
            match self.kind {
                RedisKind::List => all.lpush(NAME, value),
                RedisKind::NumberedStream => all.xadd(NAME, "1-*", &[("value", value)]),
                _ => all.xadd(NAME, "*", &[("value", value)]),
            };
        }
        all.exec(&mut redis).unwrap();
    }

    fn dead_letters(&mut self) -> Vec<(Vec<u8>, String)> {
        let mut redis = connect(&self.server);
        if self.kind == RedisKind::List {
            let values: Vec<Vec<u8>> = redis.lrange("{orders}:rejected", 0, -1).unwrap();
            let reasons: Vec<String> = redis.lrange("{orders}:rejected:reasons", 0, -1).unwrap();
            return values.into_iter().zip(reasons).collect();
        }
        let letters: StreamRangeReply = redis.xrange_all("orders:rejected").unwrap();
        letters
            .ids
            .iter()
            .map(|letter| {
                (
                    letter.get("value").unwrap(),
                    letter.get("horolog-reason").unwrap(),
                )
            })
            .collect()
    }

    fn is_log(&self) -> bool {
        self.kind != RedisKind::List
    }

    fn tells_equal_records_apart(&self) -> bool {
        self.kind != RedisKind::List
    }

    fn forbid_deletion(&mut self, is_forbidden: bool) {
        let rule = if is_forbidden { "-lrem" } else { "+lrem" };
        let mut acl = redis::cmd("ACL");
        acl.arg(&["SETUSER", "default", rule]);
        acl.exec(&mut connect(&self.server)).unwrap();
    }

    fn exhaust_memory(&mut self, is_exhausted: bool) -> bool {
        let mut limit = redis::cmd("CONFIG");
        limit.arg(&["SET", "maxmemory"]).arg(u8::from(is_exhausted));
        limit.exec(&mut connect(&self.server)).unwrap();
        true
    }
}

impl Destination for RedisServer {
    fn sink_settings(&self) -> String {
        self.settings()
            + if self.is_mirror() {
                ""
            } else {
                "\nfrom.begin = 'oldest'"
            }
    }

    fn tasks(&mut self) -> Option<BTreeSet<String>> {
        let mut redis = connect(&self.server);
        if self.is_mirror() {
            let keys: Vec<String> = redis.keys("orders:*").ok()?;
            return Some(
                keys.iter()
                    .map(|key| key["orders:".len()..].replacen(':', "/", 1))
                    .collect(),
            );
        }
        let events: StreamRangeReply = redis.xrange_all(NAME).ok()?;
        Some(
            events
                .ids
                .iter()
                .map(|entry| subject(&entry.get::<Vec<u8>>("event").unwrap()))
                .collect(),
        )
    }

    fn is_mirror(&self) -> bool {
        self.kind == RedisKind::Stages
    }
}

/// An outbox whose payload column takes any bytes, and whose dead-letter table does not exist yet.
pub struct Outbox(TestDatabase, Pooler);

/// A connection pooler between the bridge and its database, if there is one.
struct Pooler(Option<Server>);

impl Pooler {
    fn url(&self, database: &TestDatabase) -> String {
        let pooled = |it: &Server| format!("postgres://postgres@127.0.0.1:{}/postgres", it.port);
        self.0.as_ref().map_or(database.url.clone(), pooled)
    }
}

impl Outbox {
    pub fn new(database: TestDatabase) -> Outbox {
        let mut outbox = Outbox(database, Pooler(None));
        outbox.recreate();
        outbox
    }

    pub fn behind_pgbouncer(database: TestDatabase) -> Option<Outbox> {
        let pooler = Pooler(Some(pgbouncer(database.server.as_ref()?)?));
        Some(Outbox(Outbox::new(database).0, pooler))
    }

    fn is_postgres(&self) -> bool {
        self.0.url.starts_with("postgres")
    }
}

impl System for Outbox {
    fn server(&mut self) -> Option<&mut Server> {
        self.1.0.as_mut().or(self.0.server.as_mut())
    }

    fn recreate(&mut self) {
        let columns = match self.0.url.split(':').next().unwrap() {
            "postgres" => "id BIGSERIAL PRIMARY KEY, payload BYTEA",
            "mysql" => "id BIGINT AUTO_INCREMENT PRIMARY KEY, payload LONGBLOB",
            _ => "id INTEGER PRIMARY KEY, payload BLOB",
        };
        self.0.connect().run(&format!(
            "DROP TABLE IF EXISTS {NAME}; CREATE TABLE {NAME} ({columns})"
        ));
    }
}

impl Origin for Outbox {
    fn source_settings(&self) -> String {
        format!(
            "type = 'sql-outbox'\ndatabase.url = '{}'\ntable = '{NAME}'\nevery = '50ms'",
            self.1.url(&self.0)
        )
    }

    fn write(&mut self, values: &[Vec<u8>]) {
        let value = if self.is_postgres() { "$1" } else { "?" };
        self.0.connect().insert(
            &format!("INSERT INTO {NAME} (payload) VALUES ({value})"),
            values,
        );
    }

    fn dead_letters(&mut self) -> Vec<(Vec<u8>, String)> {
        use base64::Engine as _;
        // One statement, because the bridge may be adding rows.
        let query = "SELECT payload, reason FROM orders_rejected";
        let rows = self.0.connect().columns(query).unwrap_or_default();
        let decode = |[value, reason]: [String; 2]| {
            if reason.contains("base64") {
                let base64 = base64::engine::general_purpose::STANDARD;
                (base64.decode(value).unwrap(), reason)
            } else {
                (value.into_bytes(), reason)
            }
        };
        rows.into_iter().map(decode).collect()
    }

    fn is_log(&self) -> bool {
        false
    }

    fn forbid_deletion(&mut self, is_forbidden: bool) {
        let trigger = format!("CREATE TRIGGER keep BEFORE DELETE ON {NAME} FOR EACH ROW");
        let statement = match (self.0.url.split(':').next().unwrap(), is_forbidden) {
            ("postgres", true) => format!(
                "CREATE FUNCTION keep() RETURNS trigger AS 'BEGIN RETURN NULL; END' LANGUAGE plpgsql; \
                 {trigger} EXECUTE FUNCTION keep()"
            ),
            ("postgres", false) => "DROP FUNCTION keep CASCADE".to_owned(),
            ("mysql", true) => format!("{trigger} SIGNAL SQLSTATE '45000'"),
            (_, true) => format!("{trigger} BEGIN SELECT RAISE(ABORT, 'kept'); END"),
            (_, false) => "DROP TRIGGER keep".to_owned(),
        };
        self.0.connect().run(&statement);
    }
}

pub struct Table(TestDatabase, Pooler);

impl Table {
    pub fn new(database: TestDatabase) -> Table {
        Table(database, Pooler(None))
    }

    pub fn behind_pgbouncer(database: TestDatabase) -> Option<Table> {
        let pooler = Pooler(Some(pgbouncer(database.server.as_ref()?)?));
        Some(Table(database, pooler))
    }
}

impl System for Table {
    fn server(&mut self) -> Option<&mut Server> {
        self.1.0.as_mut().or(self.0.server.as_mut())
    }

    fn recreate(&mut self) {
        self.0.connect().run("DROP TABLE horolog_tasks");
        let created = crate::status_helpers::bridge_command(
            "create",
            &format!("[sinks.table]\n{}", self.sink_settings()),
        );
        assert_eq!(created.code, Some(0), "{}", created.stderr);
    }
}

impl Destination for Table {
    fn sink_settings(&self) -> String {
        format!(
            "type = 'sql-table'\ndatabase.url = '{}'",
            self.1.url(&self.0)
        )
    }

    fn tasks(&mut self) -> Option<BTreeSet<String>> {
        let key = if self.0.url.starts_with("mysql") {
            "CONCAT(app_id, '/', task_id)"
        } else {
            "app_id || '/' || task_id"
        };
        Some(
            self.0
                .connect()
                .column(&format!("SELECT {key} FROM horolog_tasks"))?
                .into_iter()
                .collect(),
        )
    }

    fn is_mirror(&self) -> bool {
        true
    }
}
