//! `horolog app key`: manages an application's webhook signing keys.

use anyhow::Result;
use clap::Subcommand;
use http::Method;
use serde_json::json;
use std::path::PathBuf;

use super::client::{ApiClient, api_path};
use super::input::read_input;
use super::output::{cell, print_line, print_note, print_rows};
use horolog::api::response_types::{CreatedKey, KeyView, Keys};
use horolog::model::Span;

#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// Creates a signing key and prints its secret, which receivers need. The secret is shown only
    /// once.
    ///
    /// The application's deliveries are then signed with the new key as well as the existing keys.
    #[command(alias = "make")]
    Create {
        /// Application name.
        app: String,
        /// Expire the other keys after this duration, which gives receivers time to switch to the
        /// new key.
        #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
        retire: Option<Span>,
        /// Use the existing secret in this file instead of generating one; `-` for standard input.
        #[arg(long, value_name = "FILE")]
        secret_file: Option<PathBuf>,
    },
    /// Lists the keys of an application.
    List {
        /// Application name.
        app: String,
    },
    /// Deletes a key, so that deliveries are no longer signed with it.
    #[command(alias = "remove")]
    Delete {
        /// Application name.
        app: String,
        /// Key id, as shown by `list`.
        key: String,
        /// Keep signing with the key for this duration first.
        #[arg(long, value_name = "DURATION", value_parser = Span::parse)]
        after: Option<Span>,
    },
}

/// Runs an `app key` subcommand.
pub async fn run(server: &ApiClient, command: KeyCommand) -> Result<()> {
    match command {
        KeyCommand::Create {
            app,
            retire,
            secret_file,
        } => {
            let mut body = json!({});
            if let Some(file) = secret_file {
                body["secret"] = json!(String::from_utf8(read_input(&file)?)?);
            }
            if let Some(retire) = retire {
                body["retire"] = json!(retire.to_string());
            }
            let request = server.post(api_path(["apps", &app, "keys"])).json(&body);
            request.await?.print(|created: &CreatedKey| {
                print_line(&cell(&created.secret));
                let id = cell(&created.key.id);
                print_note(&format!("key {id} now signs the deliveries of {app}"));
            })
        }
        KeyCommand::List { app } => {
            let response = server.get(api_path(["apps", &app, "keys"])).await?;
            response.print(print_keys)
        }
        KeyCommand::Delete { app, key, after } => {
            let path = api_path(["apps", &app, "keys", &key]);
            let request = server.request(Method::DELETE, path).query("after", after);
            request.await?.print(|deleted: &KeyView| {
                let id = cell(&deleted.id);
                if after.is_some_and(|after| after > Span::ZERO) {
                    print_line(&format!("key {id} expires at {}", cell(&deleted.ends)))
                } else {
                    print_line(&format!("key {id} no longer signs deliveries"))
                }
            })
        }
    }
}

fn print_keys(list: &Keys) {
    print_rows(
        &list.keys,
        &[
            ("id", |key| cell(&key.id)),
            ("state", |key| cell(&key.state)),
            ("expires", |key| cell(&key.ends)),
            ("created", |key| cell(&key.made)),
            ("by", |key| cell(&key.by)),
            ("encrypted", |key| cell(&key.encrypted)),
        ],
    );
}
