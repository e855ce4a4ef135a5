//! A connection to one Redis server or to a cluster, behind one interface.

use redis::aio::MultiplexedConnection;
use redis::cluster::ClusterClientBuilder;
use redis::cluster_async::ClusterConnection;
use redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionInfo, FromRedisValue, IntoConnectionInfo as _,
    Pipeline, RedisError,
};
use std::time::Duration;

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

fn error_text(error: RedisError) -> String {
    error.to_string()
}

/// Checks that Redis is reachable.
pub async fn ping(settings: &RedisServers) -> Result<(), String> {
    RedisConnection::connect(settings)
        .await?
        .query(&redis::cmd("PING"))
        .await
}

impl RedisConnection {
    pub async fn connect(settings: &RedisServers) -> Result<RedisConnection, String> {
        let password = match &settings.password_file {
            Some(path) => {
                let read = std::fs::read_to_string(path);
                let read = read.map_err(|e| format!("password_file: {}: {e}", path.display()))?;
                Some(read.trim_end().to_owned())
            }
            None => None,
        };
        let info = |server: &Value| -> Result<ConnectionInfo, String> {
            let info = server
                .to_string()
                .into_connection_info()
                .map_err(error_text)?;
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
            let client = Client::open(one.clone()).map_err(error_text)?;
            let connection = client.get_multiplexed_async_connection_with_config(&config);
            return connection
                .await
                .map(RedisConnection::Single)
                .map_err(error_text);
        }
        let client = ClusterClientBuilder::new(servers)
            .connection_timeout(RESPONSE_TIMEOUT)
            .response_timeout(RESPONSE_TIMEOUT)
            .build();
        let connection = client.map_err(error_text)?.get_async_connection().await;
        connection.map(RedisConnection::Cluster).map_err(error_text)
    }

    pub async fn query<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, String> {
        match self.clone() {
            RedisConnection::Single(mut one) => command.query_async(&mut one).await,
            RedisConnection::Cluster(mut cluster) => command.query_async(&mut cluster).await,
        }
        .map_err(error_text)
    }

    /// Runs a pipeline of commands for one key, in order.
    pub async fn run_pipeline(&self, commands: &Pipeline) -> Result<(), String> {
        match self.clone() {
            RedisConnection::Single(mut one) => commands.query_async(&mut one).await,
            RedisConnection::Cluster(mut cluster) => commands.query_async(&mut cluster).await,
        }
        .map_err(error_text)
    }

    /// Runs commands concurrently, on any cluster nodes, and waits for all of them.
    pub async fn run_concurrently(&self, commands: &[Cmd]) -> Result<(), String> {
        let all = commands
            .iter()
            .map(|command| self.query::<redis::Value>(command));
        let done = futures::future::try_join_all(all).await;
        done.map(drop)
    }
}
