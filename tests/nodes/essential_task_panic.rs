//! Tests that a panic in one of a node's essential tokio tasks reaches the node's fatal-error
//! handler. In `horolog serve`, that handler logs the error and exits.
//!
//! The tests cause the panic with a `tracing` subscriber, because a subscriber runs inside
//! whichever task emits a log event.

use crate::support::ports::free_address;
use crate::support::{deadline, wait_for};
use horolog::node::{Config, Node, settings::Settings};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use tracing::{Dispatch, Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

/// A `tracing` subscriber that panics once, at the first log event from the given module.
struct PanicIn(&'static str, AtomicBool);

impl<S: Subscriber> Layer<S> for PanicIn {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let in_task = tokio::task::try_id().is_some();
        if in_task && event.metadata().target() == self.0 && !self.1.swap(true, Ordering::SeqCst) {
            panic!("injected");
        }
    }
}

#[test]
fn embedded_node_reports_panic_and_stops_participating() {
    for (module, task) in [
        ("openraft::core::raft_core", "a Raft task"),
        ("openraft::core::sm::worker", "a Raft task"),
        ("horolog::raft::leader::term_loop", "the leader loop"),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let flags = vec![
            ("node.id", "1".to_owned()),
            ("node.dir", dir.path().display().to_string()),
            ("http", free_address().to_string()),
            ("peer", free_address().to_string()),
        ];
        let config = Config::new(&Settings::read(None, flags).unwrap()).unwrap();
        let layer = PanicIn(module, AtomicBool::new(false));
        let dispatch = Dispatch::new(tracing_subscriber::registry().with(layer));
        let _subscriber = tracing::dispatcher::set_default(&dispatch);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .on_thread_start(move || std::mem::forget(tracing::dispatcher::set_default(&dispatch)))
            .enable_all()
            .build()
            .unwrap();
        let (sender, faults) = mpsc::channel();
        let handler = Arc::new(move |reason: String| drop(sender.send(reason)));
        let started = runtime.block_on(Node::start(config, handler));
        let expected = format!("{task} panicked: injected");
        assert_eq!(faults.recv_timeout(deadline()), Ok(expected), "{module}");
        // If the task panics early enough, `Node::start` itself fails and there is no node to
        // check.
        if let Ok(node) = started {
            wait_for("Raft to stop", || {
                node.cluster()
                    .ready()
                    .err()
                    .filter(|reason| reason == "Raft has stopped")
            });
            runtime.block_on(node.stop());
        }
    }
}
