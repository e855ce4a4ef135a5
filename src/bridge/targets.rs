//! Kafka topics and Redis lists as task targets: a due task is published there instead of sent as
//! an HTTP request.
//!
//! Each target is registered as a handler, like those of an embedding program: `"target":
//! {"invoke": "NAME.send", "params": …}`. Retries, placement, chains and schedules therefore work
//! as for any task.

use std::collections::BTreeMap;

use super::error::{BridgeTargetError, ConfigError};
use super::settings::TargetSettings;
use crate::executor::Handlers;

#[cfg(any(feature = "kafka", feature = "redis"))]
use crate::api::SEND_METHOD;
#[cfg(any(feature = "kafka", feature = "redis"))]
use crate::executor::{HandlerError, Invocation};

/// Registers a handler for each configured target.
///
/// # Errors
/// A target's name is not a valid handler name, or its client settings are invalid.
pub fn add_targets(
    targets: &BTreeMap<String, TargetSettings>,
    mut handlers: Handlers,
) -> Result<Handlers, BridgeTargetError> {
    for (name, target) in targets {
        handlers = match target {
            #[cfg(feature = "kafka")]
            TargetSettings::Kafka(topic) => {
                let topic = std::sync::Arc::new(super::kafka::KafkaTarget::open(topic)?);
                register_sender(handlers, name, move |invocation, value| {
                    let topic = topic.clone();
                    async move { topic.send(&invocation.id, &value).await }
                })
            }
            #[cfg(feature = "redis")]
            TargetSettings::RedisList(list) => {
                let list = std::sync::Arc::new(super::redis::ListTarget::new(list));
                register_sender(handlers, name, move |_, value| {
                    let list = list.clone();
                    async move { list.send(&value).await }
                })
            }
            #[allow(unreachable_patterns)] // reason: unreachable if all bridge features are enabled
            _ => Err(BridgeTargetError::Config {
                name: name.clone(),
                source: ConfigError::UnsupportedTarget,
            }),
        }?;
    }
    Ok(handlers)
}

/// Registers the handler `NAME.send`, which publishes the task's parameters unchanged.
#[cfg(any(feature = "kafka", feature = "redis"))]
fn register_sender<Sent, E>(
    handlers: Handlers,
    name: &str,
    send: impl Fn(Invocation, String) -> Sent + Send + Sync + 'static,
) -> Result<Handlers, BridgeTargetError>
where
    Sent: Future<Output = Result<(), E>> + Send + 'static,
    E: std::error::Error,
{
    let handler = move |invocation: Invocation| {
        let value = invocation.params.clone().unwrap_or_else(|| "{}".to_owned());
        let sent = send(invocation, value);
        async move {
            match sent.await {
                Ok(()) => Ok("sent".to_owned()),
                Err(error) => Err(HandlerError::Retry(error.to_string())),
            }
        }
    };
    let added = handlers.handler(&format!("{name}.{SEND_METHOD}"), handler);
    added.map_err(|source| BridgeTargetError::Register {
        name: name.to_owned(),
        source,
    })
}
