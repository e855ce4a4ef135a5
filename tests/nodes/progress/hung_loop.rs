//! A node in which one control loop hangs, without a hook in the product.
//!
//! The test binary runs itself again as an embedded node. Its `tracing` subscriber runs inside
//! whichever loop emits an event, and can block that thread for ever. `TEST_BINARY` therefore does
//! not apply to this node.

use horolog::node::{Config, settings::Settings};
use std::fmt::Debug;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use crate::support::node_process::{Node, without_settings};

/// Names the file that says which loop must hang. That loop deletes the file.
const SWITCH_VAR: &str = "HUNG_LOOP_SWITCH";
/// The events at which a loop can hang. Watched loops emit the first kind in every round.
const EVENTS: &str =
    "horolog::progress=trace,horolog::raft::leader=trace,horolog::raft::shards=trace";
/// As many threads as `horolog serve` has on a small machine.
const WORKER_THREADS: usize = 4;

/// The switch that makes a loop hang, shared by the test and the embedded node.
pub struct HungLoop {
    switch: PathBuf,
}

impl HungLoop {
    /// Prepares a node that has not started yet.
    pub fn attach(node: &mut Node) -> HungLoop {
        let switch = node.dir.with_extension("hang");
        node.env
            .push((SWITCH_VAR.into(), switch.display().to_string()));
        node.embedded = Some(command);
        HungLoop { switch }
    }

    /// Blocks the next thread that emits an event with this `name` field, or from this module.
    pub fn hang(&self, name: &str) {
        std::fs::write(&self.switch, name).unwrap();
    }

    /// Returns whether a loop has blocked since [`HungLoop::hang`].
    pub fn has_hung(&self) -> bool {
        !self.switch.exists()
    }
}

impl<S: Subscriber> Layer<S> for HungLoop {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let name = std::fs::read_to_string(&self.switch).unwrap_or_default();
        if name.is_empty() {
            return;
        }
        let mut is_match = event.metadata().target().starts_with(&name);
        event.record(&mut |field: &Field, value: &dyn Debug| {
            is_match |= field.name() == "name" && format!("{value:?}").trim_matches('"') == name;
        });
        if is_match && std::fs::remove_file(&self.switch).is_ok() {
            eprintln!("injected fault: {name} hangs");
            loop {
                std::thread::park();
            }
        }
    }
}

fn command(node: &Node) -> Command {
    let members = node
        .args
        .iter()
        .skip_while(|arg| *arg != "--cluster")
        .nth(1);
    let mut command = without_settings(Command::new(std::env::current_exe().unwrap()));
    command
        .args([
            "progress::hung_loop::embedded_node",
            "--exact",
            "--ignored",
            "--nocapture",
        ])
        .env("HOROLOG_NODE_ID", node.id.to_string())
        .env("HOROLOG_NODE_DIR", &node.dir)
        .env("HOROLOG_HTTP", node.http.to_string())
        .env("HOROLOG_PEER", node.peer.to_string())
        .env("HOROLOG_CLUSTER_NODES", members.unwrap());
    command
}

#[test]
#[ignore = "the child process of the tests with a hung loop"]
fn embedded_node() {
    let Some(switch) = std::env::var_os(SWITCH_VAR).map(PathBuf::from) else {
        return;
    };
    let (settings, options) = Settings::read_with_options(None, Vec::new()).unwrap();
    let lines = tracing_subscriber::fmt::layer().with_ansi(false);
    tracing_subscriber::registry()
        .with(lines.with_filter(EnvFilter::new(&settings.telemetry.filter)))
        .with(HungLoop { switch }.with_filter(EnvFilter::new(EVENTS)))
        .init();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(WORKER_THREADS)
        .enable_all()
        .build()
        .unwrap();
    let exit = Arc::new(|reason: String| {
        eprintln!("this node cannot go on: {reason}");
        std::process::exit(1);
    });
    let start = horolog::node::Node::start_with(Config::new(&settings).unwrap(), options, exit);
    let _node = runtime.block_on(start).unwrap();
    // Standard input ends with the parent. Dropping the runtime would wait for the hung thread.
    let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    std::process::exit(0);
}
