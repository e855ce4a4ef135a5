//! A connection to one Redis server, to a cluster or to the master that Sentinels name, behind one
//! interface.

use redis::aio::MultiplexedConnection;
use redis::cluster::ClusterClientBuilder;
use redis::cluster_async::ClusterConnection;
use redis::{
    Arg, AsyncConnectionConfig, Client, Cmd, ConnectionInfo, FromRedisValue,
    IntoConnectionInfo as _, Pipeline, RedisError, cmd,
};
use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use super::sentinel::{WAIT_PARAMETER, WatchedMaster};
use crate::bridge::error::{ConfigError, RedisBridgeError};
use crate::bridge::settings::{RedisServers, Value};

/// Timeout of a blocking read.
pub const BLOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// Connect and response timeout. Must be longer than a blocking read.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long replicas may take to confirm a write.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);
/// Runs the command in its arguments although the server is at `maxmemory`. Needs Redis 7.
const ALLOW_OOM_SCRIPT: &str = "#!lua flags=allow-oom\nreturn redis.call(unpack(ARGV))";

/// A multiplexed connection to Redis.
#[derive(Clone)]
pub struct RedisConnection {
    link: Link,
    master: Option<Arc<WatchedMaster>>,
    wait_replicas: Option<NonZeroU32>,
    /// Whether to write although the server is at `maxmemory`.
    overrides_maxmemory: bool,
}

#[derive(Clone)]
enum Link {
    Single(MultiplexedConnection),
    Cluster(ClusterConnection),
}

/// Returns the greatest `wait_replicas` in the URLs.
fn wait_replicas(servers: &[Value]) -> Result<Option<NonZeroU32>, ConfigError> {
    let mut greatest = None;
    for url in servers.iter().map(Value::to_string) {
        let (_, query) = url.split_once('?').unwrap_or_default();
        for parameter in query.split('&') {
            if let (WAIT_PARAMETER, count) = parameter.split_once('=').unwrap_or((parameter, "")) {
                let count = count
                    .parse()
                    .map_err(|_| ConfigError::InvalidWaitReplicas)?;
                greatest = greatest.max(Some(count));
            }
        }
    }
    Ok(greatest)
}

impl RedisBridgeError {
    pub(super) fn is_out_of_memory(&self) -> bool {
        matches!(self, RedisBridgeError::Client(error) if error.code() == Some("OOM"))
    }
}

impl RedisConnection {
    /// Connects, and fails unless a write could be confirmed now.
    pub async fn connect(settings: &RedisServers) -> Result<RedisConnection, RedisBridgeError> {
        let wait_replicas = wait_replicas(&settings.servers)?;
        let password = match &settings.password_file {
            Some(path) => {
                let read = std::fs::read_to_string(path);
                let read = read.map_err(|source| ConfigError::ReadFile {
                    setting: "password".to_owned(),
                    path: path.clone(),
                    source,
                })?;
                Some(read.trim_end().to_owned())
            }
            None => None,
        };
        let master = WatchedMaster::find(&settings.servers, password.as_deref()).await?;
        let link = match &master {
            Some(master) => Link::single(&master.client).await?,
            None => Link::open(&settings.servers, password).await?,
        };
        if master.is_some() && link.hello("role").await.as_deref() == Some("replica") {
            return Err(RedisBridgeError::MasterSwitched);
        }
        let connection = RedisConnection {
            link,
            master: master.map(Arc::new),
            wait_replicas,
            overrides_maxmemory: false,
        };
        connection.confirm_writes().await?;
        Ok(connection)
    }

    /// Lets the connection write at `maxmemory`. A source must, or it could never free the memory.
    pub fn for_source(self) -> RedisConnection {
        RedisConnection {
            overrides_maxmemory: true,
            ..self
        }
    }

    /// Returns a number that changes with each Sentinel failover.
    pub fn epoch(&self) -> Option<u64> {
        self.master.as_ref().map(|master| master.epoch)
    }

    /// Fails if Sentinel is replacing this server, or has replaced it.
    pub async fn check_master(&self) -> Result<(), RedisBridgeError> {
        match &self.master {
            Some(master) => master.check().await,
            None => Ok(()),
        }
    }

    /// Fails unless the writes so far count: enough replicas have them, and no failover had begun
    /// when they arrived. The second matters even with `WAIT`, because other replicas keep following
    /// the old master for a while.
    pub async fn confirm_writes(&self) -> Result<(), RedisBridgeError> {
        if let Some(required) = self.wait_replicas.map(NonZeroU32::get) {
            let timeout = REPLICATION_TIMEOUT.as_millis() as u64;
            let confirmed: u32 = self.query(cmd("WAIT").arg(required).arg(timeout)).await?;
            if confirmed < required {
                self.check_master().await?;
                return Err(RedisBridgeError::NotReplicated {
                    confirmed,
                    required,
                });
            }
        }
        self.check_master().await
    }

    /// Tests commands, each given as words, for which `key` stands wherever a word is `KEY`.
    ///
    /// A command that would change something must have an invalid argument. Redis reports that only
    /// after it has checked the permissions, the key's slot, and that it is not a replica.
    pub async fn probe(&self, key: &str, commands: &[&[&str]]) -> Result<(), RedisBridgeError> {
        for words in commands {
            let mut command = Cmd::new();
            for word in *words {
                command.arg(if *word == "KEY" { key } else { word });
            }
            let Err(RedisBridgeError::Client(source)) = self.query::<redis::Value>(&command).await
            else {
                continue;
            };
            let is_unknown = source
                .detail()
                .is_some_and(|detail| detail.starts_with("unknown command"));
            if !matches!(source.code(), Some("ERR" | "NOGROUP")) || is_unknown {
                return Err(RedisBridgeError::Probe {
                    command: words[0].to_owned(),
                    key: key.to_owned(),
                    source,
                });
            }
        }
        Ok(())
    }

    pub async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, RedisBridgeError> {
        let full = match self.query_as_is(command).await {
            Err(error) if self.overrides_maxmemory && error.is_out_of_memory() => error,
            result => return result,
        };
        match self.link.query(&allowing_oom(command)).await {
            // The server is too old for the script, or does not permit scripts.
            Err(error) if error.code() == Some("NOPERM") => Err(full),
            Err(error) if error.to_string().contains("compiling script") => Err(full),
            result => Ok(result?),
        }
    }

    /// Like `query`, but never overrides `maxmemory`, which a blocking command cannot.
    pub async fn query_as_is<T: FromRedisValue>(
        &self,
        command: &Cmd,
    ) -> Result<T, RedisBridgeError> {
        Ok(self.link.query(command).await?)
    }

    /// Runs a pipeline of commands in order. All of them must use the same Redis key.
    pub async fn run_pipeline<T: FromRedisValue>(
        &self,
        commands: &Pipeline,
    ) -> Result<T, RedisBridgeError> {
        match self.link.clone() {
            Link::Single(mut one) => commands.query_async(&mut one).await,
            Link::Cluster(mut cluster) => commands.query_async(&mut cluster).await,
        }
        .map_err(RedisBridgeError::Client)
    }

    /// Runs commands concurrently, on any cluster nodes, and confirms their writes.
    pub async fn run_concurrently(&self, commands: &[Cmd]) -> Result<(), RedisBridgeError> {
        let all = commands
            .iter()
            .map(|command| self.query::<redis::Value>(command));
        futures::future::try_join_all(all).await?;
        self.confirm_writes().await
    }
}

impl Link {
    async fn open(servers: &[Value], password: Option<String>) -> Result<Link, RedisBridgeError> {
        let info = |server: &Value| -> Result<ConnectionInfo, RedisError> {
            let info = server.to_string().into_connection_info()?;
            let Some(password) = &password else {
                return Ok(info);
            };
            let login = info.redis_settings().clone().set_password(password);
            Ok(info.set_redis_settings(login))
        };
        let servers: Vec<ConnectionInfo> = servers.iter().map(info).collect::<Result<_, _>>()?;
        if let [one] = &servers[..] {
            let client = Client::open(one.clone())?;
            let link = Link::single(&client).await?;
            match link.hello("mode").await.as_deref() {
                Some("cluster") => {}
                Some("sentinel") => return Err(ConfigError::UnexpectedSentinel.into()),
                Some(_) => return Ok(link),
                // A proxy may close the connection on a command that it does not know.
                None => return Link::single(&client).await,
            }
        }
        let client = ClusterClientBuilder::new(servers)
            .connection_timeout(RESPONSE_TIMEOUT)
            .response_timeout(RESPONSE_TIMEOUT)
            .build()?;
        Ok(Link::Cluster(client.get_async_connection().await?))
    }

    async fn single(client: &Client) -> Result<Link, RedisBridgeError> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(RESPONSE_TIMEOUT))
            .set_response_timeout(Some(RESPONSE_TIMEOUT));
        let connection = client.get_multiplexed_async_connection_with_config(&config);
        Ok(Link::Single(connection.await?))
    }

    /// Returns the server's `mode` or `role`. Unlike `INFO`, `HELLO` needs no permission.
    async fn hello(&self, field: &str) -> Option<String> {
        let hello: HashMap<String, redis::Value> = self.query(&cmd("HELLO")).await.ok()?;
        String::from_redis_value_ref(hello.get(field)?).ok()
    }

    async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, RedisError> {
        match self.clone() {
            Link::Single(mut one) => command.query_async(&mut one).await,
            Link::Cluster(mut cluster) => command.query_async(&mut cluster).await,
        }
    }
}

/// Wraps a command in a script that a server at `maxmemory` accepts.
fn allowing_oom(command: &Cmd) -> Cmd {
    let words = command.args_iter().filter_map(|word| match word {
        Arg::Simple(word) => Some(word),
        _ => None,
    });
    let words: Vec<&[u8]> = words.collect();
    let key = if words.first() == Some(&&b"XGROUP"[..]) {
        2
    } else {
        1
    };
    let mut script = cmd("EVAL");
    script.arg(ALLOW_OOM_SCRIPT).arg(1).arg(words.get(key));
    for word in words {
        script.arg(word);
    }
    script
}
