//! A program with a node inside, which does what tasks and schedules ask for by name.
//!
//! ```sh
//! HOROLOG_NODE_ID=1 HOROLOG_NODE_DIR=data/embedded cargo run --example embedded
//! horolog task submit --app shop --invoke "demoTask.demoMethod('a', 'b', true, 2L, 3D, 4)"
//! ```
//!
//! Its settings are those of `horolog serve`, from the environment, or from a file that is named as
//! its argument. `docs/guides/embedding.md` prints all that follows, and says what there is to know.

use std::path::PathBuf;
use std::sync::Arc;

use horolog::node::settings::Settings;
use horolog::node::{Config, HandlerError, Handlers, Node, RegisterError};
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};

/// Registers this program's handlers.
fn handlers() -> Result<Handlers, RegisterError> {
    Handlers::default()
        // demoTask.demoMethod("a", 'b', true, 2L, 3D, 4)
        .handler("demoTask.demoMethod", |call| async move {
            let first: &str = call.argument(0)?;
            let second: &str = call.argument(1)?;
            let flag: bool = call.argument(2)?;
            let long: i64 = call.argument(3)?;
            let double: f64 = call.argument(4)?;
            let int: i32 = call.argument(5)?;
            Ok(format!("{first} {second} {flag} {long} {double:?} {int}"))
        })?
        // stock.take("nails", 3): fails on the first attempt.
        .handler("stock.take", |call| async move {
            let article: &str = call.argument(0)?;
            let count: i64 = call.argument(1)?;
            match (count, call.attempt) {
                (..=0, _) => Err(HandlerError::Final(format!("{count} {article} are none"))),
                (_, 1) => Err(HandlerError::Retry("the warehouse does not answer".into())),
                (_, attempt) => Ok(format!("{count} {article}, at attempt {attempt}")),
            }
        })?
        // clock.tick: returns the schedule and occurrence that started this run.
        .handler("clock.tick", |call| async move {
            let run_of = call.run_of.as_ref();
            Ok(run_of.map(|run| format!("{} at {}", run.schedule, run.planned)))
        })
}

/// Runs the node until Ctrl-C.
pub fn run(file: Option<PathBuf>) -> anyhow::Result<()> {
    let (settings, options) = Settings::read_with_options(file.as_deref(), Vec::new())?;
    let mut config = Config::new(&settings).map_err(anyhow::Error::msg)?;
    config.handlers = handlers()?;
    tokio::runtime::Runtime::new()?.block_on(async {
        // Called on a fatal error, such as a failing disk. The data on disk stays consistent, so
        // exit and let a supervisor restart the program.
        let fault = Arc::new(|reason| {
            eprintln!("fatal node error: {reason}");
            std::process::exit(1);
        });
        // Installed first: the node may run tasks before `start` returns.
        let mut interrupt = signal(SignalKind::interrupt())?;
        let node = Node::start_with(config, options, fault).await?;
        println!("the node takes part; its API is http://{}", node.http());
        // The rest of the program goes here. Any part of it can use a clone of the client.
        let task = json!({ "app": "shop", "target": { "invoke": "stock.take('screws', 5)" } });
        if let Err(error) = node.client().submit(&task).await {
            eprintln!("cannot submit: {error}");
        }
        interrupt.recv().await;
        node.stop().await;
        Ok(())
    })
}

fn main() -> anyhow::Result<()> {
    run(std::env::args_os().nth(1).map(PathBuf::from))
}
