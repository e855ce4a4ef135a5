//! A connection to one Redis server or to a cluster, behind one interface.

use redis::aio::MultiplexedConnection;
use redis::cluster::ClusterClientBuilder;
use redis::cluster_async::ClusterConnection;
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionInfo, FromRedisValue, IntoConnectionInfo as _,
    Pipeline, RedisError,
};
use std::time::Duration;

use crate::bridge::error::{ConfigError, RedisBridgeError};
use crate::bridge::settings::{RedisServers, Value};

/// Timeout of a blocking read.
pub const BLOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// Connect and response timeout. Must be longer than a blocking read.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A multiplexed connection to a Redis server or cluster.
#[derive(Clone)]
pub enum RedisConnection {
    Single(MultiplexedConnection),
    Cluster(ClusterConnection),
}

/// Checks that Redis is reachable.
pub async fn ping(settings: &RedisServers) -> Result<(), RedisBridgeError> {
    RedisConnection::connect(settings)
        .await?
        .query(&redis::cmd("PING"))
        .await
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
            let config = AsyncConnectionConfig::new()
                .set_connection_timeout(Some(RESPONSE_TIMEOUT))
                .set_response_timeout(Some(RESPONSE_TIMEOUT));
            let client = Client::open(one.clone())?;
            let connection = client.get_multiplexed_async_connection_with_config(&config);
            return Ok(RedisConnection::Single(connection.await?));
        }
        let client = ClusterClientBuilder::new(servers)
            .connection_timeout(RESPONSE_TIMEOUT)
            .response_timeout(RESPONSE_TIMEOUT)
            .build()?;
        Ok(RedisConnection::Cluster(
            client.get_async_connection().await?,
        ))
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
