//! Command-line options for reaching a server.

use clap::{Args, Subcommand};
use std::path::PathBuf;

/// A subcommand together with the options for reaching the server.
#[derive(Debug, Args)]
pub struct RemoteCommand<V: Subcommand> {
    #[command(subcommand)]
    pub verb: V,
    #[command(flatten)]
    pub remote: ClientArgs,
}

/// Server connection and output options.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Server and output")]
pub struct ClientArgs {
    /// URL of any node of the cluster. Of several, separated by commas, the first that accepts a
    /// connection is used.
    #[arg(
        long,
        global = true,
        value_name = "URL",
        env = "HOROLOG_SERVER",
        default_value = "http://127.0.0.1:7400"
    )]
    pub server: String,
    /// API token, if the server requires one.
    #[arg(
        long,
        global = true,
        value_name = "TOKEN",
        env = "HOROLOG_TOKEN",
        hide_env_values = true
    )]
    pub token: Option<String>,
    /// PEM file with a CA to trust for HTTPS, in addition to the public and system CAs.
    #[arg(long, global = true, value_name = "FILE", env = "HOROLOG_CA")]
    pub ca: Option<PathBuf>,
    /// Print the server's response as JSON.
    #[arg(long, global = true)]
    pub json: bool,
    /// Print all table columns, even if they exceed the terminal width.
    #[arg(long, global = true)]
    pub wide: bool,
}

impl ClientArgs {
    /// Returns default options for the server at `url`.
    pub fn for_url(url: &str, token: Option<String>) -> ClientArgs {
        ClientArgs {
            server: url.to_owned(),
            token,
            ca: None,
            json: false,
            wide: false,
        }
    }
}
