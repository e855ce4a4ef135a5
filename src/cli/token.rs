//! `token …`: makes, lists and removes tokens of the cluster.

use anyhow::Result;
use clap::{Subcommand, ValueEnum};
use serde_json::json;

use super::client::{Asked, Server, path};
use super::output::{line, rows, text};

#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Makes a token and prints it. It cannot be shown again.
    Make {
        /// Name; the log shows `token:NAME` for whatever is changed with it.
        name: String,
        /// What it is for.
        #[arg(long, value_enum)]
        role: Role,
        /// Applications whose tasks and schedules it may change; several with commas. Omit it for an
        /// unrestricted token.
        #[arg(long, value_name = "APP", value_delimiter = ',')]
        apps: Vec<String>,
    },
    /// Lists the tokens.
    List,
    /// Removes a token: whoever has it is refused from now on.
    Remove {
        /// Name.
        name: String,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Role {
    /// Reads everything.
    Read,
    /// Also submits and changes tasks and schedules.
    Manage,
    /// Everything.
    Operate,
}

/// Does what a `token` line says.
pub async fn run(args: Asked<Verb>) -> Result<()> {
    let server = Server::new(&args.remote)?;
    match args.verb {
        Verb::Make { name, role, apps } => {
            let role = format!("{role:?}").to_lowercase();
            let asked = json!({ "name": name, "role": role, "apps": apps });
            let made = server.post("/v1/tokens").json(&asked).await?;
            made.show(|made| line(&text(made, "token")));
        }
        Verb::List => {
            let answer = server.get("/v1/tokens").await?;
            let members = ["name", "role", "apps", "made", "by"];
            answer.show(|answer| rows(&answer["tokens"], &members));
        }
        Verb::Remove { name } => {
            let removed = server.request(http::Method::DELETE, path(["tokens", &name]));
            removed.await?.show(|token| {
                line(&format!("{} is removed", text(token, "name")));
            });
        }
    }
    Ok(())
}
