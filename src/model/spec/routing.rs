//! The fields of an encoded spec that decide a task's flow, decoded without copying its payload.

use bincode::BorrowDecode;

use super::http::{NOTIFICATION_HEADER, SCHEDULE_HEADER};
use super::placement::Placement;
use super::retry::Retry;
use super::run_of::Cause;
use crate::model::primitives::codec;
use crate::model::primitives::span::Span;
use crate::model::primitives::time::Time;

/// Where a task goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoutingDestination<'a> {
    Url(&'a str),
    /// A handler's name, without arguments.
    Handler(&'a str),
    Queue {
        name: &'a str,
        key: Option<&'a str>,
        priority: u8,
    },
}

/// A borrowed view of an encoded `Spec`.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RoutingFields<'a> {
    pub labels: Vec<(&'a str, &'a str)>,
    pub destination: RoutingDestination<'a>,
    pub expires_at: Option<Time>,
    pub max_age: Option<Span>,
    pub placement: Option<Placement>,
    /// For a run, the id of its schedule.
    pub schedule: Option<&'a str>,
    /// For a notification, its rule and the version of its webhook.
    pub notification: Option<&'a str>,
}

/// Mirrors `Spec` up to `placement`.
type SpecPrefix<'a> = (
    Vec<(&'a str, &'a str)>,
    EncodedTarget<'a>,
    Option<Retry>,
    Option<Span>,
    Option<Time>,
    Option<Placement>,
);

/// Mirrors `RunOf`.
type EncodedRun<'a> = Option<(&'a str, u32, Time, Cause)>;

/// Mirrors `Target`. Text that is only skipped is read as bytes, which avoids validating it.
#[derive(BorrowDecode)]
enum EncodedTarget<'a> {
    Http {
        _method: Option<&'a [u8]>,
        url: &'a str,
        headers: Vec<(&'a [u8], &'a [u8])>,
        _body: EncodedBody<'a>,
        _timeout: Option<Span>,
    },
    Handler {
        invoke: &'a str,
        _params: Option<&'a [u8]>,
        _timeout: Option<Span>,
        run_of: EncodedRun<'a>,
    },
    Queue {
        name: &'a str,
        key: Option<&'a str>,
        priority: u8,
        _payload: Option<&'a [u8]>,
        _invoke: Option<&'a [u8]>,
        _timeout: Option<Span>,
        run_of: EncodedRun<'a>,
        _trace: Option<&'a [u8]>,
    },
}

/// Mirrors `Body`.
#[derive(BorrowDecode)]
enum EncodedBody<'a> {
    Empty,
    Text { _text: &'a [u8] },
    Json { _text: &'a [u8] },
    Bytes { _bytes: &'a [u8] },
}

impl<'a> RoutingFields<'a> {
    /// Returns `None` if the bytes are not an encoded spec.
    pub fn of(encoded: &'a [u8]) -> Option<RoutingFields<'a>> {
        let (labels, target, retry, _, expires_at, placement) =
            codec::decode_prefix_borrowed::<SpecPrefix<'a>>(encoded)?;
        let (schedule, notification) = match &target {
            EncodedTarget::Http { headers, .. } => {
                let header = |wanted: &str| {
                    let (_, value) = headers
                        .iter()
                        .find(|(name, _)| *name == wanted.as_bytes())?;
                    str::from_utf8(value).ok()
                };
                (header(SCHEDULE_HEADER), header(NOTIFICATION_HEADER))
            }
            EncodedTarget::Handler { run_of, .. } | EncodedTarget::Queue { run_of, .. } => {
                (run_of.map(|(schedule, ..)| schedule), None)
            }
        };
        let destination = match target {
            EncodedTarget::Http { url, .. } => RoutingDestination::Url(url),
            EncodedTarget::Handler { invoke, .. } => {
                RoutingDestination::Handler(invoke.split('(').next().unwrap_or_default().trim())
            }
            EncodedTarget::Queue {
                name,
                key,
                priority,
                ..
            } => RoutingDestination::Queue {
                name,
                key,
                priority,
            },
        };
        Some(RoutingFields {
            labels,
            destination,
            expires_at,
            max_age: retry.and_then(|retry| retry.max_age),
            placement,
            schedule,
            notification,
        })
    }

    pub fn label(&self, name: &str) -> Option<&'a str> {
        let found = self.labels.iter().find(|(label, _)| *label == name);
        found.map(|(_, value)| *value)
    }
}

/// Returns whether an encoded spec is that of a notification.
pub(crate) fn is_notification(encoded: &[u8]) -> bool {
    RoutingFields::of(encoded).is_some_and(|fields| fields.notification.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{Backoff, Body, Handled, Http, Next, RunOf, Spec, Target, Work};

    #[test]
    fn reads_the_fields_after_every_kind_of_target() {
        let run_of = Some(RunOf {
            schedule: "shop.report".into(),
            version: 3,
            planned: Time(7),
            cause: Cause::Manual,
        });
        let http = |body| {
            let target = Target::Http(Http {
                method: Some("PUT".into()),
                url: "http://shop/hook".into(),
                headers: [("a".into(), "b".into())].into(),
                body,
                timeout: Some(Span(1)),
            });
            (target, RoutingDestination::Url("http://shop/hook"))
        };
        let handler = Target::Handler(Handled {
            invoke: "mail.send (1)".into(),
            params: Some("{}".into()),
            timeout: None,
            run_of: run_of.clone(),
        });
        let queue = Target::Queue(Work {
            queue: "mail".into(),
            key: Some("tenant".into()),
            priority: 9,
            payload: Some("[]".into()),
            invoke: Some("a.b".into()),
            timeout: Some(Span(2)),
            run_of,
            trace: Some("00".into()),
        });
        let in_queue = RoutingDestination::Queue {
            name: "mail",
            key: Some("tenant"),
            priority: 9,
        };
        for (target, destination) in [
            http(Body::Empty),
            http(Body::Text("a".into())),
            http(Body::Json("1".into())),
            http(Body::Bytes(vec![0xff])),
            (handler, RoutingDestination::Handler("mail.send")),
            (queue, in_queue),
        ] {
            let spec = Spec {
                labels: [("tenant".into(), "acme".into())].into(),
                target,
                retry: Some(Retry {
                    backoff: Some(Backoff::List(vec![Span(1)])),
                    max_age: Some(Span(5)),
                    ..Retry::default()
                }),
                accept_timeout: Some(Span(6)),
                expires_at: Some(Time(8)),
                placement: Some(Placement::Leader),
                next: Next::default(),
            };
            let encoded = spec.encode();
            let fields = RoutingFields::of(&encoded).unwrap();
            assert_eq!(fields.destination, destination);
            assert_eq!(fields.label("tenant"), Some("acme"));
            assert_eq!(fields.placement, Some(Placement::Leader));
            assert_eq!(fields.max_age, Some(Span(5)));
            assert_eq!(fields.expires_at, Some(Time(8)));
        }
    }
}
