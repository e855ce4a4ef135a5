//! `horolog serve`: runs one node.

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

use horolog::node::{Config, Node, Options, descriptors, telemetry};

use horolog::node::settings::Settings;
use horolog::node::settings_load::SettingsError;
use horolog::raft::REMOVED;

/// How long a graceful stop may take. It exceeds the sum of the deadlines of the stop's steps, so only
/// a call that hangs in the operating system reaches it.
const STOP_TIMEOUT: Duration = Duration::from_secs(40);
/// How long an idle thread stays. Work rotates through all threads, and the allocator keeps several
/// megabytes for each, so those that a burst of reads has started must go soon.
const THREAD_KEEP_ALIVE: Duration = Duration::from_millis(50);

/// The node settings that can be set by flags.
#[derive(Clone, Debug, Default, Args)]
pub struct ServeArgs {
    /// Id of this node, 1 or more.
    #[arg(long, value_name = "N")]
    pub id: Option<u64>,
    /// Data directory; created if it does not exist.
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Listen address for clients, HOST:PORT.
    #[arg(long, value_name = "ADDR")]
    pub http: Option<String>,
    /// Address for the other nodes, HOST:PORT.
    #[arg(long, value_name = "ADDR")]
    pub peer: Option<String>,
    /// For a new cluster: the peer addresses of all nodes. Use the same list on every node.
    #[arg(long, value_name = "1=ADDR,2=ADDR,…", conflicts_with = "join")]
    pub cluster: Option<String>,
    /// Join a running cluster through the node with this peer address.
    #[arg(long, value_name = "ADDR")]
    pub join: Option<String>,
    /// Settings file (TOML).
    #[arg(long, value_name = "FILE", env = "HOROLOG_CONFIG")]
    pub config: Option<PathBuf>,
    /// File with the secret shared by all nodes.
    #[arg(long, value_name = "FILE")]
    pub cluster_secret_file: Option<PathBuf>,
    /// File with the token that clients must send.
    #[arg(long, value_name = "FILE")]
    pub api_token_file: Option<PathBuf>,
    /// Stop when standard input is closed, so that the node does not outlive its parent process.
    #[arg(long, hide = true)]
    pub stop_with_stdin: bool,
}

/// Runs a node until it receives a stop signal or hits a fatal error.
///
/// # Errors
/// Fails if the node cannot start or continue. The message says what to do.
pub fn run(args: &ServeArgs) -> Result<()> {
    let (settings, options) = args.settings()?;
    telemetry::init(&settings.telemetry).map_err(|e| anyhow!(e))?;
    let mut config = Config::new(&settings).map_err(|e| anyhow!(e))?;
    config.check_implicit_bootstrap().map_err(|e| anyhow!(e))?;
    descriptors::provide(&mut config);
    disable_huge_pages();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(worker_threads())
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let removed_status = i32::from(settings.node.removed_status);
    runtime.spawn(horolog::stderr::probe());
    let result = runtime.block_on(serve(config, options, removed_status, args.stop_with_stdin));
    if result.is_ok() {
        drop(runtime);
    } else {
        runtime.shutdown_timeout(STOP_TIMEOUT);
    }
    telemetry::flush();
    result
}

/// Ends the process if it is still running after [`STOP_TIMEOUT`]. That is as safe as a crash.
fn start_stop_deadline() {
    // Without the thread, the stop only lacks its deadline.
    let _ = std::thread::Builder::new().spawn(|| {
        #[allow(clippy::disallowed_methods)] // The runtime's timers may be stuck or gone.
        std::thread::sleep(STOP_TIMEOUT);
        telemetry::last_words("it did not stop in time; check its disks");
        std::process::exit(1);
    });
}

/// Disables transparent huge pages, unless `MIMALLOC_ALLOW_THP` is set. The allocator's partly used
/// huge pages would add over 100 MiB to a busy node.
fn disable_huge_pages() {
    #[cfg(target_os = "linux")]
    if std::env::var_os("MIMALLOC_ALLOW_THP").is_none() {
        // A sandbox may refuse the call, which only costs memory.
        let _ = rustix::thread::disable_transparent_huge_pages(true);
    }
}

/// Returns the number of runtime threads: enough for Raft to make progress while some threads wait
/// for the state lock.
fn worker_threads() -> usize {
    const WORKERS_MIN: usize = 4;
    std::thread::available_parallelism().map_or(WORKERS_MIN, |cores| cores.get().max(WORKERS_MIN))
}

/// Runs the node. `removed_status` is the exit status to use if the node is removed from its
/// cluster.
async fn serve(
    config: Config,
    options: Options,
    removed_status: i32,
    stop_with_stdin: bool,
) -> Result<()> {
    let id = config.id;
    let dir = config.dir.display().to_string();
    let fault: Arc<dyn Fn(String) + Send + Sync> = Arc::new(move |reason| {
        // Exit immediately on a fatal error: the files are intact, so a restart can recover.
        telemetry::last_words(&reason);
        let status = if reason.contains(REMOVED) {
            removed_status
        } else {
            1
        };
        std::process::exit(status);
    });
    let mut hangups = signal(SignalKind::hangup()).context("cannot listen for SIGHUP")?;
    // Install the signal handlers before starting the node. It may report that it is ready before
    // this task first yields, and a stop signal could follow immediately.
    let listen = |kind| signal(kind).context("cannot listen for signals");
    let signals = [
        listen(SignalKind::interrupt())?,
        listen(SignalKind::terminate())?,
    ];
    // A separate task starts the stop deadline even if this one hangs on a disk.
    let mut stop = tokio::spawn(shutdown_signal(signals, stop_with_stdin));
    let node = tokio::select! {
        node = Node::start_with(config, options, fault) => node?,
        _ = &mut stop => return Ok(()),
    };
    // Do not reword this message: the test harnesses of the Go and Java clients read the node's
    // address from it.
    tracing::info!(id, %dir, http = %node.http(), "node started and takes part in the cluster");
    loop {
        tokio::select! {
            _ = &mut stop => break,
            Some(()) = hangups.recv() => node.reload_in_background(),
        }
    }
    tracing::info!(id, "stopping");
    node.stop().await;
    Ok(())
}

/// Waits for Ctrl-C, SIGTERM or, if `with_stdin`, the end of standard input.
async fn shutdown_signal([mut interrupt, mut terminate]: [Signal; 2], with_stdin: bool) {
    let stdin_ends = async {
        if with_stdin {
            drop(stdin_end().await)
        } else {
            std::future::pending().await
        }
    };
    tokio::select! {
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
        () = stdin_ends => {}
    }
    start_stop_deadline();
}

/// Waits for the end of standard input, on a thread that is never joined.
fn stdin_end() -> tokio::sync::oneshot::Receiver<()> {
    let (tx, rx) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        // Treat a read error as the end of input.
        let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
        tx.send(())
    });
    rx
}

impl ServeArgs {
    /// Loads the settings. Flags override the environment, which overrides the file.
    pub fn settings(&self) -> Result<(Settings, Options), SettingsError> {
        Settings::read_with_options(self.config.as_deref(), self.flags())
    }

    fn flags(&self) -> Vec<(&'static str, String)> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|p| p.to_string_lossy().into_owned());
        [
            ("node.id", self.id.map(|id| id.to_string())),
            ("node.dir", path(&self.dir)),
            ("http", self.http.clone()),
            ("peer", self.peer.clone()),
            ("cluster.nodes", self.cluster.clone()),
            ("cluster.join", self.join.clone()),
            ("cluster.secret_file", path(&self.cluster_secret_file)),
            ("api.token_file", path(&self.api_token_file)),
        ]
        .into_iter()
        .filter_map(|(key, value)| Some((key, value?)))
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use horolog::node::settings_keys::{KEYS, find};
    use std::collections::BTreeSet;

    #[test]
    fn flags_match_settings_table() {
        let args = ServeArgs {
            id: Some(1),
            dir: Some("d".into()),
            http: Some("a:1".into()),
            peer: Some("a:2".into()),
            cluster: Some("1=a:2".into()),
            join: Some("a:3".into()),
            config: None,
            cluster_secret_file: Some("s".into()),
            api_token_file: Some("t".into()),
            stop_with_stdin: false,
        };
        let used: BTreeSet<_> = args
            .flags()
            .iter()
            .map(|(key, _)| find(key).unwrap().path)
            .collect();
        let documented = KEYS
            .iter()
            .filter(|key| !key.flag.is_empty())
            .map(|key| key.path)
            .collect();
        assert_eq!(used, documented);
    }
}
