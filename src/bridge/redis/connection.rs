//! A connection to one Redis server or to a cluster, behind one interface.

use redis::aio::MultiplexedConnection;
use redis::cluster::ClusterClientBuilder;
use redis::cluster_async::ClusterConnection;
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionInfo, FromRedisValue, IntoConnectionInfo as _,
    Pipeline, RedisError,
};
use std::collections::HashMap;
use std::time::Duration;

use super::sentinel;
use crate::bridge::error::{ConfigError, RedisBridgeError};
use crate::bridge::settings::{RedisServers, Value};

/// Timeout of a blocking read.
pub const BLOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// Connect and response timeout. Must be longer than a blocking read.
pub const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A multiplexed connection to a Redis server or cluster.
#[derive(Clone)]
pub enum RedisConnection {
    Single(MultiplexedConnection),
    Cluster(ClusterConnection),
}

impl RedisConnection {
    pub async fn connect(settings: &RedisServers) -> Result<RedisConnection, RedisBridgeError> {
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
        if let Some(master) = sentinel::find_master(&settings.servers, password.as_deref()).await? {
            return RedisConnection::single(&master).await;
        }
        let info = |server: &Value| -> Result<ConnectionInfo, RedisError> {
            let info = server.to_string().into_connection_info()?;
            let Some(password) = &password else {
                return Ok(info);
            };
            let login = info.redis_settings().clone().set_password(password);
            Ok(info.set_redis_settings(login))
        };
        let servers: Vec<ConnectionInfo> = settings
            .servers
            .iter()
            .map(info)
            .collect::<Result<_, _>>()?;
        if let [one] = &servers[..] {
            let client = Client::open(one.clone())?;
            let connection = RedisConnection::single(&client).await?;
            match connection.mode().await.as_deref() {
                Some("cluster") => {}
                Some("sentinel") => return Err(ConfigError::UnexpectedSentinel.into()),
                Some(_) => return Ok(connection),
                // A proxy may close the connection on a command that it does not know.
                None => return RedisConnection::single(&client).await,
            }
        }
        let client = ClusterClientBuilder::new(servers)
            .connection_timeout(RESPONSE_TIMEOUT)
            .response_timeout(RESPONSE_TIMEOUT)
            .build()?;
        Ok(RedisConnection::Cluster(
            client.get_async_connection().await?,
        ))
    }

    async fn single(client: &Client) -> Result<RedisConnection, RedisBridgeError> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(RESPONSE_TIMEOUT))
            .set_response_timeout(Some(RESPONSE_TIMEOUT));
        let connection = client.get_multiplexed_async_connection_with_config(&config);
        Ok(RedisConnection::Single(connection.await?))
    }

    /// Returns `standalone`, `cluster` or `sentinel`. Unlike `INFO`, `HELLO` needs no permission.
    async fn mode(&self) -> Option<String> {
        let hello: HashMap<String, redis::Value> = self.query(&redis::cmd("HELLO")).await.ok()?;
        String::from_redis_value_ref(hello.get("mode")?).ok()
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
        match self.clone() {
            RedisConnection::Single(mut one) => command.query_async(&mut one).await,
            RedisConnection::Cluster(mut cluster) => command.query_async(&mut cluster).await,
        }
        .map_err(RedisBridgeError::Client)
    }

    /// Runs a pipeline of commands in order. All of them must use the same Redis key.
    pub async fn run_pipeline(&self, commands: &Pipeline) -> Result<(), RedisBridgeError> {
        match self.clone() {
            RedisConnection::Single(mut one) => commands.query_async(&mut one).await,
            RedisConnection::Cluster(mut cluster) => commands.query_async(&mut cluster).await,
        }
        .map_err(RedisBridgeError::Client)
    }

    /// Runs commands concurrently, on any cluster nodes, and waits for all of them.
    pub async fn run_concurrently(&self, commands: &[Cmd]) -> Result<(), RedisBridgeError> {
        let all = commands
            .iter()
            .map(|command| self.query::<redis::Value>(command));
        let done = futures::future::try_join_all(all).await;
        done.map(drop)
    }
}
