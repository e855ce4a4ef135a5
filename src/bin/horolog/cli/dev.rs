//! `horolog dev`: runs a local development cluster.

use anyhow::{Context as _, Result};
use clap::Args;
use indicatif::ProgressBar;
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

use super::local_cluster::LocalCluster;
use super::output::{print_line, print_note};
use super::receiver::{ResponseArgs, listen};
use super::work_dir::WorkDir;
use super::{block_on, demo};

/// The test webhook receiver listens on `--port` plus this offset, which is above the ports of all
/// nine possible nodes.
const RECEIVER_PORT_OFFSET: u16 = 50;
/// How often the node processes are checked for exit.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A cluster on loopback with one process per node, and a receiver that prints each delivery.
#[derive(Clone, Debug, Args)]
pub struct DevArgs {
    /// Data directory. Default: a temporary directory that is deleted on exit.
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// HTTP port of the first node; the other nodes use the following ports.
    ///
    /// Peer ports start at this port + 100. The receiver listens on this port + 50.
    #[arg(long, default_value_t = 7400)]
    pub port: u16,
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: u16,
    /// Submit tasks, show each as it fires, and explain how to kill the leader.
    #[arg(long)]
    pub demo: bool,
    /// Restart nodes that exit. Implied by --demo.
    #[arg(long)]
    pub restart: bool,
}

/// Runs the cluster until SIGINT or SIGTERM.
///
/// # Errors
/// Fails if the cluster cannot be started.
pub fn run(args: &DevArgs) -> Result<()> {
    let work_dir = WorkDir::new(args.dir.as_deref())?;
    block_on(run_cluster(args, work_dir.path()))?;
    print_line(&if work_dir.temporary {
        "stopped; the data was deleted (use --dir DIR to keep it)".to_owned()
    } else {
        format!("stopped; the data is in {}", work_dir.path().display())
    });
    Ok(())
}

async fn run_cluster(args: &DevArgs, dir: &Path) -> Result<()> {
    let mut stop = Box::pin(stop_signal()?);
    let mut nodes = LocalCluster::start(dir, args.port, args.nodes)?;
    for node in &nodes.nodes {
        print_line(&format!(
            "node {}  {}  log: {}",
            node.id,
            node.url,
            node.log.display()
        ));
    }
    let ready = tokio::select! {
        ready = nodes.wait_ready() => ready.map(|()| true),
        () = &mut stop => Ok(false),
    };
    let nodes = RefCell::new(nodes);
    let result = match ready {
        Ok(true) => run_until_stopped(args, &nodes, &mut stop).await,
        other => other.map(drop),
    };
    nodes.into_inner().stop().await;
    result
}

async fn run_until_stopped(
    args: &DevArgs,
    nodes: &RefCell<LocalCluster>,
    stop: &mut (impl Future<Output = ()> + Unpin),
) -> Result<()> {
    print_line("ready");
    let at = |port: u16| format!("127.0.0.1:{port}");
    let (receiver, mut calls) = match listen(
        &at(args.port + RECEIVER_PORT_OFFSET),
        ResponseArgs::default(),
    )
    .await
    {
        Ok(listening) => listening,
        // The port is in use, so fall back to any free port.
        Err(_) => listen(&at(0), ResponseArgs::default()).await?,
    };
    let receiver = format!("http://{receiver}/");
    print_line(&format!("console   {}/ui", nodes.borrow().nodes[0].url));
    print_line(&format!(
        "receiver  {receiver}  accepts every request and prints it here"
    ));
    let output = demo::DemoOutput::new(args.demo);
    let printing = async {
        if args.demo {
            return demo::run(nodes, &receiver, &mut calls, &output).await;
        }
        print_line(&example_command(&nodes.borrow().nodes[0].url, &receiver));
        while let Some(call) = calls.recv().await {
            // Ignore a write error and keep the nodes running: a script may have closed standard
            // output after reading the `ready` line.
            let _ = call.print();
        }
        Ok(())
    };
    let result = tokio::select! {
        result = printing => result,
        result = supervise(nodes, args.restart || args.demo, &output.status) => result,
        () = stop => Ok(()),
    };
    output.print_totals();
    result
}

/// Returns an example `curl` command that submits a task.
fn example_command(server: &str, receiver: &str) -> String {
    let is_set = |name: &str| std::env::var_os(name).is_some();
    let mut extra_args = String::new();
    if is_set("HOROLOG_TOKEN") {
        extra_args.push_str(" -H \"authorization: Bearer $HOROLOG_TOKEN\"");
    }
    if is_set("HOROLOG_CA") && server.starts_with("https") {
        extra_args.push_str(" --cacert \"$HOROLOG_CA\"");
    }
    format!(
        r#"
Submit a first task, from another terminal:

curl {server}/v1/tasks{extra_args} -H 'content-type: application/json' -d '{{
  "app": "shop", "id": "order-17", "delay": "5s",
  "target": {{ "http": {{ "url": "{receiver}hook", "body": {{ "order": 17 }} }} }}
}}'

Ctrl-C stops everything.
"#
    )
}

/// Reports nodes that exit, and restarts them if `restart` is set.
async fn supervise(
    nodes: &RefCell<LocalCluster>,
    restart: bool,
    status: &ProgressBar,
) -> Result<()> {
    loop {
        let exited = nodes.borrow_mut().reap_exited(restart)?;
        for id in exited {
            let hint = if restart {
                "restarting it"
            } else {
                "use --restart to restart nodes automatically"
            };
            status.suspend(|| print_note(&format!("node {id} exited; {hint}")));
        }
        #[allow(clippy::disallowed_methods)]
        // This sleep is the interval between checks for exited processes.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn stop_signal() -> Result<impl Future<Output = ()>> {
    let mut terminated =
        signal(SignalKind::terminate()).context("cannot install the signal handler")?;
    Ok(async move {
        tokio::select! {
            _ = tokio::signal::ctrl_c() => {}
            _ = terminated.recv() => {}
        }
    })
}
