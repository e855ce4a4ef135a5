//! `dev`: a cluster on this machine to try things out.

use anyhow::{Context as _, Result};
use clap::Args;
use indicatif::ProgressBar;
use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

use super::nodes::Nodes;
use super::output::{line, say};
use super::receiver::{Answers, listen};
use super::{block_on, demo};

/// The receiver listens at `port + RECEIVER_PORT`, beyond the ports of nine nodes.
const RECEIVER_PORT: u16 = 50;
/// How often the processes of the nodes are checked.
const LOOK: Duration = Duration::from_millis(200);

/// A cluster on loopback, one process per node, and a receiver that shows each call.
#[derive(Clone, Debug, Args)]
pub struct DevArgs {
    /// Folder for the data; by default a temporary one, deleted at the end.
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Port of the first node; the others follow.
    ///
    /// Peer ports begin at this port + 100. The receiver listens at this port + 50.
    #[arg(long, default_value_t = 7400)]
    pub port: u16,
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: u16,
    /// Submit tasks, show each as it fires, and explain how to kill the leader.
    #[arg(long)]
    pub demo: bool,
    /// Restart nodes whose process has ended; --demo always does.
    #[arg(long)]
    pub restart: bool,
}

/// Runs the cluster until it is told to stop.
///
/// # Errors
/// When it cannot be started.
pub fn run(args: &DevArgs) -> Result<()> {
    let folder = Folder::new(args.dir.as_deref())?;
    block_on(cluster(args, folder.path()))?;
    line(&match folder.temporary {
        true => "stopped; the data is deleted (--dir DIR keeps it)".to_owned(),
        false => format!("stopped; the data is in {}", folder.path().display()),
    });
    Ok(())
}

async fn cluster(args: &DevArgs, dir: &Path) -> Result<()> {
    let mut stop = Box::pin(stop_signal()?);
    let mut nodes = Nodes::start(dir, args.port, args.nodes)?;
    for node in &nodes.nodes {
        line(&format!(
            "node {}  {}  log: {}",
            node.id,
            node.url,
            node.log.display()
        ));
    }
    let ready = tokio::select! {
        ready = nodes.ready() => ready.map(|()| true),
        () = &mut stop => Ok(false),
    };
    let nodes = RefCell::new(nodes);
    let ended = match ready {
        Ok(true) => run_on(args, &nodes, &mut stop).await,
        other => other.map(drop),
    };
    nodes.into_inner().stop().await;
    ended
}

async fn run_on(
    args: &DevArgs,
    nodes: &RefCell<Nodes>,
    stop: &mut (impl Future<Output = ()> + Unpin),
) -> Result<()> {
    line("ready");
    let at = |port: u16| format!("127.0.0.1:{port}");
    let (receiver, mut calls) =
        match listen(&at(args.port + RECEIVER_PORT), Answers::default()).await {
            Ok(listens) => listens,
            // Another process has the port: any other will do.
            Err(_) => listen(&at(0), Answers::default()).await?,
        };
    let receiver = format!("http://{receiver}/");
    line(&format!("console   {}/ui", nodes.borrow().nodes[0].url));
    line(&format!(
        "receiver  {receiver}  answers every call and shows it here"
    ));
    let shown = demo::Shown::new(args.demo);
    let showing = async {
        if args.demo {
            return demo::run(nodes, &receiver, &mut calls, &shown).await;
        }
        line(&first_task(&nodes.borrow().nodes[0].url, &receiver));
        while let Some(call) = calls.recv().await {
            // A script that waited for `ready` may have closed the pipe; the nodes go on.
            let _ = call.show();
        }
        Ok(())
    };
    let ended = tokio::select! {
        ended = showing => ended,
        ended = watch(nodes, args.restart || args.demo, &shown.status) => ended,
        () = stop => Ok(()),
    };
    shown.last_words();
    ended
}

/// A first command to paste.
fn first_task(server: &str, receiver: &str) -> String {
    let given = |name: &str| std::env::var_os(name).is_some();
    let mut more = String::new();
    if given("HOROLOG_TOKEN") {
        more.push_str(" -H \"authorization: Bearer $HOROLOG_TOKEN\"");
    }
    if given("HOROLOG_CA") && server.starts_with("https") {
        more.push_str(" --cacert \"$HOROLOG_CA\"");
    }
    format!(
        r#"
Submit a first task, from another terminal:

curl {server}/v1/tasks{more} -H 'content-type: application/json' -d '{{
  "app": "shop", "id": "order-17", "delay": "5s",
  "target": {{ "http": {{ "url": "{receiver}hook", "body": {{ "order": 17 }} }} }}
}}'

Ctrl-C stops everything.
"#
    )
}

/// Tells when the process of a node has ended; with `restart`, starts it again.
async fn watch(nodes: &RefCell<Nodes>, restart: bool, status: &ProgressBar) -> Result<()> {
    loop {
        let ended = nodes.borrow_mut().ended(restart)?;
        for id in ended {
            let then = match restart {
                true => "it is started again",
                false => "--restart would start it again",
            };
            status.suspend(|| say(&format!("node {id} has ended; {then}")));
        }
        #[allow(clippy::disallowed_methods)] // A process that ends wakes nobody here.
        tokio::time::sleep(LOOK).await;
    }
}

fn stop_signal() -> Result<impl Future<Output = ()>> {
    let mut terminated = signal(SignalKind::terminate()).context("cannot wait for signals")?;
    Ok(async move {
        tokio::select! {
            _ = tokio::signal::ctrl_c() => {}
            _ = terminated.recv() => {}
        }
    })
}

/// A folder for data: kept, or deleted when this process ends.
pub(super) struct Folder {
    path: PathBuf,
    temporary: bool,
}

impl Folder {
    fn new(kept: Option<&Path>) -> Result<Folder> {
        let Some(path) = kept else {
            return Folder::temporary(&std::env::temp_dir(), "dev");
        };
        Folder::make(path.to_path_buf(), false)
    }

    /// A folder within another one, deleted when this process ends.
    pub(super) fn temporary(parent: &Path, verb: &str) -> Result<Folder> {
        let name = format!("horolog-{verb}-{}", std::process::id());
        Folder::make(parent.join(name), true)
    }

    /// A new temporary folder with a random name, which only this user can enter.
    pub(super) fn private(parent: &Path, verb: &str) -> Result<Folder> {
        use std::os::unix::fs::DirBuilderExt as _;
        let path = parent.join(format!("horolog-{verb}-{:032x}", crate::node::random()?));
        std::fs::DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Folder {
            path,
            temporary: true,
        })
    }

    fn make(path: PathBuf, temporary: bool) -> Result<Folder> {
        std::fs::create_dir_all(&path)
            .with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Folder { path, temporary })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        if self.temporary {
            // What cannot be deleted lies in a folder for temporary files.
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}
