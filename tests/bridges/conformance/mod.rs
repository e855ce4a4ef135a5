//! The behaviour that every source and every sink must show, each against its real server.

mod failover;
mod refusals;
mod sinks;
mod sources;
mod systems;

use super::external_servers;
use super::sql::TestDatabase;
use systems::{Kafka, Outbox, RedisKind, RedisServer, Table};

macro_rules! conformance {
    ($($name:ident: $check:path, $system:expr;)*) => {$(
        #[test]
        fn $name() {
            if let Some(mut system) = $system {
                $check(&mut system);
            }
        }
    )*};
}

fn redis(kind: RedisKind) -> Option<RedisServer> {
    external_servers::redis().map(|server| RedisServer { server, kind })
}

conformance! {
    kafka_source: sources::check, external_servers::kafka().map(Kafka::new);
    redis_list_source: sources::check, redis(RedisKind::List);
    redis_stream_source: sources::check, redis(RedisKind::Stream);
    redis_stream_source_with_own_ids: sources::check, redis(RedisKind::NumberedStream);
    sqlite_source: sources::check, TestDatabase::sqlite().map(Outbox::new);
    postgres_source: sources::check, TestDatabase::postgres().map(Outbox::new);
    pgbouncer_source: sources::check, TestDatabase::postgres().and_then(Outbox::behind_pgbouncer);
    mariadb_source: sources::check, TestDatabase::mariadb().map(Outbox::new);
    kafka_sink: sinks::check, external_servers::kafka().map(Kafka::new);
    redis_stream_sink: sinks::check, redis(RedisKind::Stream);
    redis_stages_sink: sinks::check, redis(RedisKind::Stages);
    sqlite_sink: sinks::check, TestDatabase::sqlite().map(Table::new);
    postgres_sink: sinks::check, TestDatabase::postgres().map(Table::new);
    pgbouncer_sink: sinks::check, TestDatabase::postgres().and_then(Table::behind_pgbouncer);
    mariadb_sink: sinks::check, TestDatabase::mariadb().map(Table::new);
}
