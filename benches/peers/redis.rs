//! Benchmark adapter for Redis: a hash of tasks by id, a sorted set scored by due time, and a sorted
//! set of labels, all written in one transaction. One worker polls the earliest due times.

use anyhow::{Result, bail, ensure};
use bytes::Buf as _;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use std::io::Write as _;
use std::ops::Range;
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

/// A hash from the id to `LABEL PAYLOAD`.
const TASKS: &str = "tasks";
/// A sorted set of ids, scored by due time.
const DUE: &str = "due";
/// A sorted set of `LABEL:ID` with equal scores, which can be searched by prefix.
const LABELS: &str = "labels";

struct Redis {
    server: Server,
    replica: Option<Server>,
    version: String,
}

pub async fn start(replicated: bool) -> Result<Option<impl Product>> {
    if launch(external_servers::redis).await?.is_none() {
        return Ok(None);
    }
    // Disable RDB snapshots: the append-only file provides durability, and snapshots would only
    // cost time.
    let args = |more: &[&str]| {
        let more = [&["--save", ""], more].concat();
        more.into_iter().map(str::to_owned).collect::<Vec<_>>()
    };
    let more = args(&["--repl-diskless-sync-delay", "0"]);
    let server = launch(|| external_servers::start_redis(more)).await?;
    let mut connection = BufferedConnection::connect(server.port).await?;
    let about = call(&mut connection, &["INFO", "server"]).await?.concat();
    let found = about.split("redis_version:").nth(1).unwrap_or_default();
    let version = parse_version(found)?;
    let mut replica = None;
    if replicated {
        let more = args(&["--replicaof", "127.0.0.1", &server.port.to_string()]);
        replica = Some(launch(|| external_servers::start_redis(more)).await?);
        retry_until_ready(async || {
            call(&mut connection, &["SET", "replicated", "yes"]).await?;
            let replicas = call(&mut connection, &["WAIT", "1", "100"]).await?;
            ensure!(replicas == ["1"], "the replica has not caught up yet");
            Ok(())
        })
        .await?;
    }
    Ok(Some(Redis {
        server,
        replica,
        version,
    }))
}

impl Product for Redis {
    fn info(&self) -> ProductInfo {
        ProductInfo {
            version: self.version.clone(),
            settings: match self.replica {
                None => {
                    "`appendonly yes`, `appendfsync always`, `save \"\"`; `HSET` and a `ZADD` for each index, in `MULTI`"
                }
                Some(_) => "the same, and `WAIT 1 0` after each transaction",
            },
        }
    }

    fn connect(&self, _: usize) -> BoxFuture<'_, Result<Box<dyn Client>>> {
        async {
            let client = RedisClient {
                connection: BufferedConnection::connect(self.server.port).await?,
                wait: self.replica.is_some(),
            };
            Ok(Box::new(client) as Box<dyn Client>)
        }
        .boxed()
    }

    fn spawn_workers(
        &self,
        executions: &Arc<Executions>,
        workers: &mut JoinSet<Result<()>>,
    ) -> bool {
        workers.spawn(run_worker(
            self.server.port,
            self.replica.is_some(),
            executions.clone(),
        ));
        true
    }
}

struct RedisClient {
    connection: BufferedConnection,
    wait: bool,
}

impl Client for RedisClient {
    fn submit(&mut self, tasks: TaskBatch) -> BoxFuture<'_, Result<()>> {
        let mut records = Vec::new();
        let mut due = Vec::new();
        let mut labels = Vec::new();
        for task in tasks.tasks() {
            if let Some(label) = &task.label {
                labels.extend(["0".to_owned(), format!("{label}:{}", task.id)]);
            }
            let record = format!("{} {}", task.label.unwrap_or_default(), task.payload);
            records.extend([task.id.clone(), record]);
            due.extend([task.due_ms.to_string(), task.id]);
        }
        async move {
            let writes = [
                ("HSET", TASKS, records),
                ("ZADD", DUE, due),
                ("ZADD", LABELS, labels),
            ];
            let added = commit(&mut self.connection, &writes, self.wait).await?;
            let count = tasks.count.to_string();
            ensure!(
                added.iter().all(|added| *added == count),
                "{added:?} of {count} tasks were added"
            );
            Ok(())
        }
        .boxed()
    }
}

/// Reads, runs and then removes due tasks, so that a worker crash loses none.
async fn run_worker(port: u16, wait: bool, executions: Arc<Executions>) -> Result<()> {
    let mut connection = BufferedConnection::connect(port).await?;
    let limit = CLAIM_BATCH_SIZE.to_string();
    loop {
        let now = now_ms().to_string();
        let range = ["ZRANGEBYSCORE", DUE, "-inf", &now, "LIMIT", "0", &limit];
        let due = call(&mut connection, &range).await?;
        if due.is_empty() {
            tokio::time::sleep(WORKER_POLL_INTERVAL).await;
            continue;
        }
        let mut read = vec!["HMGET", TASKS];
        read.extend(due.iter().map(String::as_str));
        let records = call(&mut connection, &read).await?;
        let mut labels = Vec::new();
        for (id, record) in due.iter().zip(&records) {
            executions.record(id.as_bytes());
            let label = record.split(' ').next().filter(|label| !label.is_empty());
            labels.extend(label.map(|label| format!("{label}:{id}")));
        }
        let writes = [
            ("HDEL", TASKS, due.clone()),
            ("ZREM", DUE, due),
            ("ZREM", LABELS, labels),
        ];
        commit(&mut connection, &writes, wait).await?;
    }
}

/// Runs `writes`, each a command with its key and arguments, in one transaction. Those without
/// arguments are skipped. Returns the replies once the transaction is durable, and replicated if
/// `wait` is set.
async fn commit(
    connection: &mut BufferedConnection,
    writes: &[(&str, &str, Vec<String>)],
    wait: bool,
) -> Result<Vec<String>> {
    let out = &mut connection.out;
    let mut queued = 0;
    command(out, &["MULTI"]);
    for (name, key, arguments) in writes.iter().filter(|write| !write.2.is_empty()) {
        write_array_header(out, 2 + arguments.len());
        write_bulk_string(out, name);
        write_bulk_string(out, key);
        arguments
            .iter()
            .for_each(|text| write_bulk_string(out, text));
        queued += 1;
    }
    command(out, &["EXEC"]);
    if wait {
        command(&mut connection.out, &["WAIT", "1", "0"]);
    }
    connection.send().await?;
    // `MULTI` and each queued command are acknowledged separately.
    for _ in 0..=queued {
        read_reply(connection).await?;
    }
    let reply = read_reply(connection).await?;
    if wait {
        let replicas = self::read_reply(connection).await?;
        ensure!(
            replicas == ["1"],
            "{replicas:?} replicas acknowledged the write"
        );
    }
    Ok(reply)
}

async fn call(connection: &mut BufferedConnection, words: &[&str]) -> Result<Vec<String>> {
    command(&mut connection.out, words);
    connection.send().await?;
    read_reply(connection).await
}

fn command(out: &mut Vec<u8>, words: &[&str]) {
    write_array_header(out, words.len());
    words.iter().for_each(|text| write_bulk_string(out, text));
}

/// Writes the RESP array header of a command with `words` arguments.
fn write_array_header(out: &mut Vec<u8>, words: usize) {
    let _ = write!(out, "*{words}\r\n"); // Writing to a `Vec` cannot fail.
}

fn write_bulk_string(out: &mut Vec<u8>, text: &str) {
    let _ = write!(out, "${}\r\n{text}\r\n", text.len());
}

/// Reads the next reply: a single value, or the elements of an array.
async fn read_reply(connection: &mut BufferedConnection) -> Result<Vec<String>> {
    loop {
        let mut end = 0;
        let mut texts = Vec::new();
        if parse_reply(&connection.input, &mut end, &mut texts)? {
            let text = |range| String::from_utf8_lossy(&connection.input[range]).into_owned();
            let texts = texts.into_iter().map(text).collect();
            connection.input.advance(end);
            return Ok(texts);
        }
        connection.read_more().await?;
    }
}

/// Parses the RESP reply at `at`, collecting the byte ranges of its values. Returns `false` if the
/// reply is incomplete.
fn parse_reply(input: &[u8], at: &mut usize, texts: &mut Vec<Range<usize>>) -> Result<bool> {
    let begin = *at + 1;
    let Some(length) = input[*at..].windows(2).position(|pair| pair == b"\r\n") else {
        return Ok(false);
    };
    let end = *at + length;
    let text = String::from_utf8_lossy(&input[begin..end]);
    *at = end + 2;
    match input[begin - 1] {
        b'+' | b':' => texts.push(begin..end),
        b'$' => {
            let length: usize = text.parse()?;
            texts.push(*at..*at + length);
            *at += length + 2;
        }
        b'*' => {
            for _ in 0..text.parse()? {
                if *at >= input.len() || !parse_reply(input, at, texts)? {
                    return Ok(false);
                }
            }
        }
        _ => bail!("Redis returned an error: {text}"),
    }
    Ok(*at <= input.len())
}
