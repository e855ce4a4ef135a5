//! Repeats a request, with backoff and on other nodes, until horolog answers or time runs out.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Client;
use crate::error::Origin;
use crate::timing::after;
use crate::transport::{Request, Response};
use crate::{Error, ErrorKind};

impl Client {
    pub(crate) async fn send<T>(
        &self,
        request: &Request,
        decode: impl Fn(&Response) -> Result<T, String>,
    ) -> Result<T, Error> {
        let cluster = &*self.cluster;
        let deadline = after(self.timeout);
        // The first try that may have taken effect. A later failure does not prove that it did not.
        let mut unknown: Option<Error> = None;
        let mut failures = 0;
        let mut untrusted = 0;
        loop {
            let current = cluster.current.load(Relaxed);
            let node = &cluster.nodes[current % cluster.nodes.len()];
            let mut try_timeout = request.try_timeout;
            if failures == 0 && cluster.nodes.len() > 1 {
                // An unresponsive node must leave time for another.
                try_timeout = try_timeout.min(self.timeout / 2);
            }
            let response = node.send(request, deadline.min(after(try_timeout)));
            let result = response
                .await
                .and_then(|response| response.interpret(&node.url, &request.path, &decode));
            let origin = result.as_ref().err().map_or(Origin::Cluster, Error::origin);
            if origin == Origin::Cluster {
                cluster.was_reached.store(true, Relaxed);
            }
            let error = match result {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };

            // The cluster's limits are the same on every node.
            let fails_over = origin == Origin::Gateway
                || error.is_retryable() && error.kind() != ErrorKind::TooFast;
            if fails_over {
                // Of the calls that fail on one node, only the first moves on.
                let next = current.wrapping_add(1);
                let _ = cluster
                    .current
                    .compare_exchange(current, next, Relaxed, Relaxed);
            }
            if !error.is_retryable() {
                // An earlier try may be the very change that makes the condition fail.
                let is_ambiguous = request.if_match.is_some()
                    && matches!(error.kind(), ErrorKind::Changed | ErrorKind::NotFound);
                // A try that the cluster never looked at says nothing about an earlier one.
                let is_refusal = origin == Origin::Gateway || error.kind() == ErrorKind::Denied;
                return Err(unknown
                    .filter(|_| is_ambiguous || is_refusal)
                    .unwrap_or(error));
            }
            if error.kind() == ErrorKind::Unknown && unknown.is_none() {
                unknown = Some(error.clone());
            }

            failures += 1;
            untrusted = if origin == Origin::Certificate {
                untrusted + 1
            } else {
                0
            };
            let nodes = cluster.nodes.len() as u32;
            let pause = if fails_over && failures % nodes != 0 {
                Duration::ZERO
            } else {
                error.pause(failures.div_ceil(nodes))
            };
            if untrusted == nodes
                || request.is_single_round && !pause.is_zero()
                || Instant::now() + pause >= deadline
            {
                return Err(unknown.unwrap_or(error));
            }
            if !pause.is_zero() {
                sleep(pause).await;
            }

            // The pause may end late, and a try without any time would hide this error.
            if Instant::now() >= deadline {
                return Err(unknown.unwrap_or(error));
            }
        }
    }

    /// Whether a worker or a wait continues after this error. Only horolog's own rejection ends
    /// them, or a certificate that was wrong from the start.
    pub(crate) fn is_transient(&self, error: &Error) -> bool {
        match error.origin() {
            Origin::Local | Origin::Cluster => error.is_retryable(),
            Origin::Gateway | Origin::Network => true,
            Origin::Certificate => self.was_reached(),
        }
    }

    pub(crate) fn was_reached(&self) -> bool {
        self.cluster.was_reached.load(Relaxed)
    }
}
