//! Benchmark adapter for PostgreSQL: a table with indexes on the id, the due time and the label,
//! and workers that claim rows with `FOR UPDATE SKIP LOCKED`.

use anyhow::{Context as _, Result, bail};
use bytes::{Buf as _, BytesMut};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::io::Write as _;
use std::sync::Arc;
use tokio::task::JoinSet;

use crate::connection::BufferedConnection;
use crate::external_servers::{self, Server};
use crate::lateness::Executions;
use crate::product::{
    CLAIM_BATCH_SIZE, Client, Product, ProductInfo, TaskBatch, WORKER_POLL_INTERVAL, launch,
    parse_version, retry_until_ready,
};
use crate::support::now_ms;

const WORKERS: usize = 2;
/// Wire protocol version 3.0.
const PROTOCOL: i32 = 3 << 16;
/// Text is compared bytewise, as in horolog. Tasks without a label are not in the label index.
const TABLE: &str = "CREATE TABLE tasks (id text COLLATE \"C\" PRIMARY KEY, due bigint NOT NULL, \
                     label text COLLATE \"C\", payload text NOT NULL); \
                     CREATE INDEX ON tasks (due); \
                     CREATE INDEX ON tasks (label) WHERE label IS NOT NULL";
/// The default buffers and WAL size are far too small for millions of rows with random keys.
const SETTINGS: &[&str] = &[
    "--max_connections=300",
    "--shared_buffers=2GB",
    "--max_wal_size=4GB",
];

struct Postgres {
    server: Server,
    version: String,
}

pub async fn start() -> Result<Option<impl Product>> {
    let start = || external_servers::postgres_with(SETTINGS);
    let Some(server) = launch(start).await? else {
        return Ok(None);
    };
    let mut session = retry_until_ready(async || Session::connect(server.port).await).await?;
    session.query(TABLE).await?;
    let version = parse_version(&session.query("SHOW server_version").await?.concat())?;
    Ok(Some(Postgres { server, version }))
}

impl Product for Postgres {
    fn info(&self) -> ProductInfo {
        ProductInfo {
            version: self.version.clone(),
            settings: "`fsync` and `synchronous_commit` are `on`, `max_connections=300`, \
                       `shared_buffers=2GB`, `max_wal_size=4GB`; three B-tree indexes; a prepared \
                       `INSERT`, batches by `COPY`",
        }
    }

    fn connect(&self, _: usize) -> BoxFuture<'_, Result<Box<dyn Client>>> {
        async {
            let mut session = Session::connect(self.server.port).await?;
            session
                .prepare("INSERT INTO tasks VALUES ($1, $2, NULLIF($3, ''), $4)")
                .await?;
            Ok(Box::new(PostgresClient { session }) as Box<dyn Client>)
        }
        .boxed()
    }

    fn spawn_workers(
        &self,
        executions: &Arc<Executions>,
        workers: &mut JoinSet<Result<()>>,
    ) -> bool {
        for _ in 0..WORKERS {
            workers.spawn(run_worker(self.server.port, executions.clone()));
        }
        true
    }
}

struct PostgresClient {
    session: Session,
}

impl Client for PostgresClient {
    fn submit(&mut self, tasks: TaskBatch) -> BoxFuture<'_, Result<()>> {
        if tasks.count == 1 {
            for task in tasks.tasks() {
                let due = task.due_ms.to_string();
                let label = task.label.unwrap_or_default();
                self.session
                    .execute(&[&task.id, &due, &label, &task.payload]);
            }
        } else {
            self.session.message(b'Q', b"COPY tasks FROM STDIN\0");
            let mut rows = Vec::new();
            for task in tasks.tasks() {
                let id = task.id;
                let due = task.due_ms;
                let payload = task.payload;
                let label = task.label.as_deref().unwrap_or("\\N");
                let _ = writeln!(rows, "{id}\t{due}\t{label}\t{payload}"); // Writing to a `Vec` cannot fail.
            }
            self.session.message(b'd', &rows);
            self.session.message(b'c', b"");
        }
        async { self.session.round_trip().await.map(drop) }.boxed()
    }
}

/// Claims, runs and deletes due tasks in one transaction, so that a worker crash loses none.
async fn run_worker(port: u16, executions: Arc<Executions>) -> Result<()> {
    let mut session = Session::connect(port).await?;
    loop {
        let claim = format!(
            "BEGIN; SELECT id, payload FROM tasks WHERE due <= {} ORDER BY due LIMIT {CLAIM_BATCH_SIZE} \
             FOR UPDATE SKIP LOCKED",
            now_ms()
        );
        let due = session.query(&claim).await?;
        let ids: Vec<&str> = due.iter().step_by(2).map(String::as_str).collect();
        ids.iter().for_each(|id| executions.record(id.as_bytes()));
        if ids.is_empty() {
            session.query("COMMIT").await?;
            tokio::time::sleep(WORKER_POLL_INTERVAL).await;
        } else {
            let ids = ids.join(",");
            let delete = format!("DELETE FROM tasks WHERE id = ANY('{{{ids}}}'); COMMIT");
            session.query(&delete).await?;
        }
    }
}

struct Session(BufferedConnection);

impl Session {
    async fn connect(port: u16) -> Result<Session> {
        let mut session = Session(BufferedConnection::connect(port).await?);
        let hello = b"user\0postgres\0database\0postgres\0\0";
        let out = &mut session.0.out;
        out.extend_from_slice(&(hello.len() as i32 + 8).to_be_bytes());
        out.extend_from_slice(&PROTOCOL.to_be_bytes());
        out.extend_from_slice(hello);
        session.round_trip().await?;
        Ok(session)
    }

    fn message(&mut self, kind: u8, body: &[u8]) {
        let out = &mut self.0.out;
        out.push(kind);
        out.extend_from_slice(&(body.len() as i32 + 4).to_be_bytes());
        out.extend_from_slice(body);
    }

    /// Runs a simple query and returns the column values of all rows.
    async fn query(&mut self, sql: &str) -> Result<Vec<String>> {
        self.message(b'Q', format!("{sql}\0").as_bytes());
        self.round_trip().await
    }

    /// Prepares the statement that [`Session::execute`] runs.
    async fn prepare(&mut self, sql: &str) -> Result<()> {
        self.message(b'P', format!("\0{sql}\0\0\0").as_bytes());
        self.message(b'S', b"");
        self.round_trip().await.map(drop)
    }

    fn execute(&mut self, values: &[&str]) {
        // Start the Bind message with four zero bytes: empty names for the portal and the
        // statement, and no parameter format codes.
        let mut bind = vec![0; 4];
        bind.extend_from_slice(&(values.len() as i16).to_be_bytes());
        for value in values {
            bind.extend_from_slice(&(value.len() as i32).to_be_bytes());
            let _ = bind.write_all(value.as_bytes()); // Writing to a `Vec` cannot fail.
        }
        bind.extend_from_slice(&[0; 2]);
        self.message(b'B', &bind);
        self.message(b'E', &[0; 5]);
        self.message(b'S', b"");
    }

    /// Sends the buffered messages and reads until `ReadyForQuery`.
    async fn round_trip(&mut self) -> Result<Vec<String>> {
        self.0.send().await?;
        let mut columns = Vec::new();
        let mut error = None;
        loop {
            match next_message(&mut self.0.input) {
                Some((b'Z', _)) => break,
                Some((b'D', row)) => read_row(row, &mut columns).context("truncated row")?,
                Some((b'E', fields)) => {
                    error = Some(String::from_utf8_lossy(&fields).replace('\0', " "))
                }
                Some(_) => {}
                None => match self.0.read_more().await {
                    // A server that rejects a connection sends an error and then closes it.
                    Err(_) if error.is_some() => break,
                    more => more?,
                },
            }
        }
        match error {
            Some(error) => bail!("PostgreSQL returned an error: {error}"),
            None => Ok(columns),
        }
    }
}

/// Removes the next message from `input`, if it is complete.
fn next_message(input: &mut BytesMut) -> Option<(u8, BytesMut)> {
    let length = input.get(1..5)?.try_into().ok()?;
    let length = u32::from_be_bytes(length) as usize + 1;
    if input.len() < length {
        return None;
    }
    let mut message = input.split_to(length);
    let kind = message.get_u8();
    message.advance(4);
    Some((kind, message))
}

fn read_row(mut row: BytesMut, columns: &mut Vec<String>) -> Option<()> {
    for _ in 0..row.try_get_u16().ok()? {
        let length = row.try_get_u32().ok()? as usize;
        let value = row.get(..length)?;
        columns.push(String::from_utf8_lossy(value).into_owned());
        row.advance(length);
    }
    Some(())
}
