//! The command line: runs nodes and sends requests to a running server.
//!
//! Results go to standard output; notes and errors go to standard error. `--json` prints the
//! server's response unchanged. The exit status is 1 for a failure and 2 for a usage error.

mod app;
mod backup;
mod bench;
mod bridge;
mod calendar;
mod client;
mod cluster;
mod demo;
mod dev;
mod endpoint;
mod examples;
mod flags;
mod import;
mod input;
mod json_file;
mod json_path;
mod key;
mod local_cluster;
mod log;
mod notification;
mod output;
mod queue;
mod read_back;
mod receiver;
mod restore_pauses;
mod schedule;
mod serve;
mod shards;
mod signature;
mod task;
mod token;
mod top;
mod unitless;
mod work_dir;

use anyhow::{Context, Result};
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use std::path::PathBuf;
use std::process::ExitCode;

use bench::BenchArgs;
use client::RemoteCommand;
use dev::DevArgs;
use serve::ServeArgs;

/// An event-sourced scheduler for delayed HTTP tasks. A single binary; three nodes form a cluster.
#[derive(Debug, Parser)]
#[command(name = "horolog", version = env!("BUILD_VERSION"), about, max_term_width = 100)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Starts a local development cluster and a receiver that prints each delivery.
    Dev(DevArgs),
    /// Starts one node.
    ///
    /// Flags override environment variables, which override the --config file, which overrides the
    /// defaults.
    Serve(Box<ServeArgs>),
    /// Starts a test HTTP endpoint that prints and responds to each request.
    Receiver(receiver::ReceiverArgs),
    /// Benchmarks a cluster and the machine that it runs on.
    ///
    /// Each result is shown next to its baseline: the best value possible on this machine, measured
    /// in the same run. If tasks were lost or delivered early, the run is invalid and the exit
    /// status is 1.
    Bench(Box<BenchArgs>),
    /// Submits, inspects and updates tasks.
    Task(RemoteCommand<task::TaskCommand>),
    /// Manages shard sets, which partition tasks among consumers.
    Shards(RemoteCommand<shards::ShardsCommand>),
    /// Manages schedules and previews cron expressions.
    Schedule(RemoteCommand<schedule::ScheduleCommand>),
    /// Manages calendars: holidays and freeze periods shared by schedules.
    Calendar(RemoteCommand<calendar::CalendarCommand>),
    /// Verifies that schedules fired when they should have.
    ///
    /// Recomputes all occurrences and compares them with the server's run history. The exit status
    /// is 1 if they differ.
    Audit(schedule::audit::AuditArgs),
    /// Shows a live dashboard of cluster activity.
    ///
    /// If the output is not a terminal, prints the dashboard once.
    Top(top::TopArgs),
    /// Shows cluster status; adds, removes and drains nodes.
    Cluster(RemoteCommand<cluster::ClusterCommand>),
    /// Saves and verifies backups, and restores them as a new cluster.
    Backup(RemoteCommand<backup::BackupCommand>),
    /// Pauses and resumes applications, and manages their signing keys.
    App(RemoteCommand<app::AppCommand>),
    /// Manages endpoints: limits, status rules and credentials for the tasks under a URL prefix.
    Endpoint(RemoteCommand<endpoint::EndpointCommand>),
    /// Manages notification rules, which call a webhook when tasks fail or fall behind.
    Notification(RemoteCommand<notification::NotificationCommand>),
    /// Lists, pauses and checks bridges (connectors to other systems).
    Bridge(RemoteCommand<bridge::BridgeCommand>),
    /// Lists queues and workers; sets queue limits; pauses and resumes queues.
    Queue(RemoteCommand<queue::QueueCommand>),
    /// Creates, lists and revokes API tokens.
    Token(RemoteCommand<token::TokenCommand>),
    /// Prints the headers of a signed webhook request, for testing a receiver.
    Sign(signature::SignArgs),
    /// Verifies the signature of a received webhook request.
    ///
    /// If the signature is invalid, prints the reason and exits with status 1.
    Verify(signature::VerifyArgs),
    /// Imports tasks from a file or a database, or schedules from Quartz.
    ///
    /// The import is idempotent: tasks that were already submitted are not created again.
    Import(Box<import::ImportArgs>),
    /// Inspects and verifies the data directory of a stopped node.
    Log(log::LogArgs),
    /// Forms a new cluster from one surviving node after the quorum is permanently lost.
    ///
    /// Without --accept-loss, changes nothing and shows the state of the surviving node.
    Recover(cluster::recover::RecoverArgs),
    /// Prints a completion script for a shell.
    Completions {
        /// Shell to generate the script for.
        shell: Shell,
    },
    /// Generates a manual page for each command.
    Manual {
        /// Output directory.
        dir: PathBuf,
    },
}

/// A usage error: an argument is invalid regardless of server state. Exits with status 2.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct UsageError(String);

/// Parses the process arguments and runs the command.
pub fn run() -> ExitCode {
    // The storage code catches panics caused by corrupt files and returns them as errors, so
    // install a hook that does not print their backtraces.
    horolog::log::install_engine_panic_hook();
    // Exits with status 2 on a usage error.
    let mut command = examples::add_to_help(Cli::command());
    let matches = command.get_matches_mut();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|e| e.exit());
    for warning in flags::duration::unitless_warnings(&command, &matches) {
        output::print_warning(&warning);
    }
    let result = match cli.command {
        Command::Dev(args) => dev::run(&args),
        Command::Serve(args) => serve::run(&args),
        Command::Receiver(args) => block_on(receiver::run(args)),
        Command::Bench(args) => bench::run(&args),
        Command::Task(args) => block_on(task::run(args)),
        Command::Shards(args) => block_on(shards::run(args)),
        Command::Schedule(args) => block_on(schedule::run(args)),
        Command::Calendar(args) => block_on(calendar::run(args)),
        Command::Top(args) => block_on(top::run(args)),
        Command::Audit(args) => block_on(schedule::audit::run(args)),
        Command::Cluster(args) => block_on(cluster::run(args)),
        Command::Backup(args) => block_on(backup::run(args)),
        Command::App(args) => block_on(app::run(args)),
        Command::Endpoint(args) => block_on(endpoint::run(args)),
        Command::Notification(args) => block_on(notification::run(args)),
        Command::Bridge(args) => block_on(bridge::run(args)),
        Command::Queue(args) => block_on(queue::run(args)),
        Command::Token(args) => block_on(token::run(args)),
        Command::Sign(args) => signature::sign(&args),
        Command::Verify(args) => signature::verify(&args),
        Command::Import(args) => block_on(import::run(*args)),
        Command::Log(args) => log::run(&args),
        Command::Recover(args) => cluster::recover::run(&args),
        Command::Completions { shell } => {
            // Generate into a buffer, because `generate` panics on a write error.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "horolog", &mut script);
            output::print_data(String::from_utf8_lossy(&script).trim_end());
            Ok(())
        }
        Command::Manual { dir } => std::fs::create_dir_all(&dir)
            .and_then(|()| clap_mangen::generate_to(examples::add_to_help(Cli::command()), &dir))
            .with_context(|| dir.display().to_string()),
    };
    let is_broken_pipe = |error: &anyhow::Error| {
        let stdout_error = error.downcast_ref::<output::StdoutError>();
        stdout_error.is_some_and(output::StdoutError::is_broken_pipe)
    };
    match result.and_then(|()| output::check_stdout()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            output::print_error(&error);
            if error.is::<UsageError>() {
                ExitCode::from(2)
            } else {
                ExitCode::FAILURE
            }
        }
    }
}

fn block_on<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the async runtime")?
        .block_on(future)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_definition_is_valid() {
        Cli::command().debug_assert();
    }

    /// Command lines from earlier releases must still parse. Some use the old names of renamed
    /// subcommands, which are kept as aliases.
    #[test]
    fn released_command_lines_still_parse() {
        for line in [
            "horolog dev",
            "horolog dev --dir d --port 7400 --nodes 3 --demo --restart",
            "horolog serve --id 1 --dir d --http 127.0.0.1:1 --peer 127.0.0.1:2",
            "horolog serve --id 1 --dir d --http a:1 --peer a:2 --cluster 1=a:2,2=b:2,3=c:2",
            "horolog serve --id 4 --dir d --http a:1 --peer a:2 --join a:3 --config f",
            "horolog serve --config f --cluster-secret-file s --api-token-file t",
            "horolog task submit --app shop --id order-17 --delay 5s --url http://a/",
            "horolog task submit --file -",
            "horolog task submit --file - --json --server http://127.0.0.1:7401",
            "horolog task get shop order-17 --json",
            "horolog --help",
            "horolog task explain shop order-17 --server http://127.0.0.1:7401",
            "horolog task explain --label order=17 --label size=l --json",
            "horolog task explain shop --label order=17",
            "horolog task --json list --app shop --stage dead --label order=17 --all",
            "horolog task run shop order-17 --wait 10s --again",
            "horolog task done shop order-17 --failed --error broken",
            "horolog task cancel shop order-17",
            "horolog task tail --app shop --kinds done,dead --label order=17 --from oldest --end",
            "horolog task events shop order-17",
            "horolog schedule next @daily --zone Europe/Berlin --count 3 --json",
            "horolog schedule next @daily @hourly --from 2027-01-01T00:00:00Z --dst gap=after",
            "horolog shards make eu 12",
            "horolog shards pop eu --shard 3 --limit 5 --json",
            "horolog task submit --app a --url http://a/ --placement label:gpu=yes",
            "horolog schedule create shop.report --cron @daily --url http://a/ --overlap skip",
            "horolog schedule create shop.report --file - --json",
            "horolog schedule update shop.report --every 5s --if-version 3 --dry-run",
            "horolog schedule pause shop.report --reason holidays",
            "horolog schedule backfill a.b --from 2027-01-01T00:00:00Z --to 2027-01-02T00:00:00Z",
            "horolog schedule fires a.b --outcome missed --server http://127.0.0.1:7401",
            "horolog schedule revert a.b 3",
            "horolog audit --from 2027-01-01T00:00:00Z --schedule a.b --json",
            "horolog cluster status --json",
            "horolog cluster add 4 a:1",
            "horolog cluster remove 4",
            "horolog cluster replace 3 4 a:1 --json",
            "horolog cluster lead",
            "horolog cluster lead 2 --server http://127.0.0.1:7401",
            "horolog cluster run load",
            "horolog cluster run watchdog --json",
            "horolog cluster run retire --server http://127.0.0.1:7401",
            "horolog cluster run checkpoint",
            "horolog app key make shop --retire 1d --secret-file -",
            "horolog app key remove shop 0123456789ab --after 1h --json",
            "horolog sign --secret-file s --at 2026-01-01T00:00:00Z body.json",
            "horolog verify --secret whsec_x --headers h --any-time -",
            "horolog import tasks.ndjson --state s --rejects r --json",
            "horolog import -",
            "horolog bridge check horolog.toml",
            "horolog bridge create horolog.toml --print",
            "horolog bridge from outcomes oldest --json",
            "horolog log show d",
            "horolog log export d --from 3 --to 9",
            "horolog log verify d",
            "horolog log verify --data d",
            "horolog log export d --history",
            "horolog backup save /backups/today --server http://127.0.0.1:7401",
            "horolog backup check /backups/today --deep --json",
            "horolog backup restore - --dir data/1 --id 3",
            "horolog backup resume shop bank --overdue skip",
            "horolog backup resume --pace 100/s",
            "horolog recover data/1",
            "horolog recover data/1 --accept-loss",
            "horolog bench floors --json",
            "horolog completions bash",
            "horolog manual target/man",
        ] {
            let parsed = Cli::try_parse_from(line.split(' '));
            let is_help = |e: &clap::Error| e.kind() == clap::error::ErrorKind::DisplayHelp;
            assert!(
                parsed.as_ref().map_or_else(is_help, |_| true),
                "{line}: {parsed:?}"
            );
        }
    }

    #[test]
    fn usage_error_exits_with_status_2() {
        for line in [
            "horolog task get shop",
            "horolog task explain shop",
            "horolog task explain shop order-17 --label order=17",
            "horolog task submit --app a --url http://a --at 1 --delay 1s",
            "horolog serve --join a:1 --cluster 1=a:1",
            "horolog schedule next",
            "horolog schedule next @daily --count 0",
            "horolog schedule next @daily --from yesterday",
            "horolog schedule next @daily --dst gap=maybe",
            "horolog cluster run sleep",
            "horolog nonsense",
            "horolog log verify",
            "horolog log verify d --data e",
        ] {
            let error = Cli::try_parse_from(line.split(' ')).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{line}");
        }
    }
}
