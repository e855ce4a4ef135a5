//! `horolog token`: creates, lists and revokes API tokens.

use anyhow::Result;
use clap::{Subcommand, ValueEnum};
use serde_json::json;

use super::client::{ApiClient, RemoteCommand, api_path};
use super::output::{cell, print_line, print_rows};
use horolog::api::response_types::{CreatedToken, TokenView, Tokens};

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Creates a token and prints it. The token is shown only once.
    #[command(alias = "make")]
    Create {
        /// Token name. Changes made with the token are logged as `token:NAME`.
        name: String,
        /// Role of the token.
        #[arg(long, value_enum)]
        role: RoleArg,
        /// Applications whose tasks and schedules the token may change, comma-separated. Requires
        /// --role manage, or --role read with --isolated. Default: all.
        #[arg(long, value_name = "APP", value_delimiter = ',')]
        apps: Vec<String>,
        /// Also restrict reads and the use of queues to --apps.
        #[arg(long, requires = "apps")]
        isolated: bool,
        /// Queues that an isolated token may use besides those named like its applications,
        /// comma-separated. A final * matches any suffix.
        #[arg(
            long,
            value_name = "QUEUE",
            value_delimiter = ',',
            requires = "isolated"
        )]
        queues: Vec<String>,
    },
    /// Lists the tokens.
    List,
    /// Revokes a token. Requests that use it are rejected from now on.
    #[command(alias = "revoke")]
    #[command(alias = "remove")]
    Delete {
        /// Token name.
        name: String,
    },
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum RoleArg {
    /// Can read everything.
    Read,
    /// Can also submit and change tasks and schedules.
    Manage,
    /// Full access.
    Operate,
}

/// Runs a `token` subcommand.
pub async fn run(args: RemoteCommand<TokenCommand>) -> Result<()> {
    let server = ApiClient::new(&args.remote)?;
    match args.verb {
        TokenCommand::Create {
            name,
            role,
            apps,
            isolated,
            queues,
        } => {
            let role = format!("{role:?}").to_lowercase();
            let mut body = json!({ "name": name, "role": role, "apps": apps });
            // Older servers reject these fields.
            if isolated {
                (body["isolated"], body["queues"]) = (json!(true), json!(queues));
            }
            let created = server.post("/v1/tokens").json(&body).await?;
            created.print(|created: &CreatedToken| print_line(&cell(&created.token)))
        }
        TokenCommand::List => server.get("/v1/tokens").await?.print(print_tokens),
        TokenCommand::Delete { name } => {
            let request = server.request(http::Method::DELETE, api_path(["tokens", &name]));
            request.await?.print(|token: &TokenView| {
                print_line(&format!("revoked {}", cell(&token.name)));
            })
        }
    }
}

fn print_tokens(list: &Tokens) {
    print_rows(
        &list.tokens,
        &[
            ("name", |token| cell(&token.name)),
            ("role", |token| cell(&token.role)),
            ("apps", |token| {
                cell(&(!token.apps.is_empty()).then_some(&token.apps))
            }),
            ("created", |token| cell(&token.made)),
            ("by", |token| cell(&token.by)),
            ("isolated", |token| cell(&token.isolated)),
            ("queues", |token| {
                cell(&(!token.queues.is_empty()).then_some(&token.queues))
            }),
        ],
    );
}
