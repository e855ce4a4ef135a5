//! The flags of `horolog endpoint set`, and how they change an endpoint's settings.

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

use crate::cli::UsageError;
use crate::cli::flags::clear::Clearing::{Entries, Headers, Remove, Required, Reset};
use crate::cli::flags::clear::{CLEAR_HELP, Clearable, Cleared, Clearing, clear_value};
use crate::cli::input::{parse_pairs, read_input};

const PART_OF_OAUTH2: Clearing = Required("remove the whole OAuth2 client with --clear oauth2");

const CLEARABLE: Clearable = Clearable(&[
    ("url", Required("an endpoint needs a URL prefix")),
    ("rate", Remove(&["rate", "burst"])),
    ("burst", Remove(&["burst"])),
    ("concurrency", Remove(&["concurrency"])),
    ("key-label", Remove(&["per_key"])),
    ("key-rate", Remove(&["per_key.rate"])),
    ("key-concurrency", Remove(&["per_key.concurrency"])),
    (
        "key-ordered",
        Remove(&["per_key.ordered", "per_key.block_on_dead"]),
    ),
    ("key-block-on-dead", Remove(&["per_key.block_on_dead"])),
    ("success", Remove(&["statuses.success"])),
    ("permanent", Remove(&["statuses.permanent"])),
    ("retry-uncounted", Remove(&["statuses.retry_uncounted"])),
    ("header-file", Headers(&["credentials.headers"])),
    ("header-env", Headers(&["credentials.headers"])),
    ("oauth2", Reset("credentials.oauth2", "null")),
    ("oauth2-token-url", PART_OF_OAUTH2),
    ("oauth2-client-id", PART_OF_OAUTH2),
    ("oauth2-secret-file", PART_OF_OAUTH2),
    ("oauth2-secret-env", PART_OF_OAUTH2),
    (
        "oauth2-client-auth",
        Remove(&["credentials.oauth2.client_auth"]),
    ),
    ("oauth2-scope", Remove(&["credentials.oauth2.scopes"])),
    ("oauth2-param", Entries("credentials.oauth2.params")),
    (
        "oauth2-single-token",
        Reset("credentials.oauth2.single_token", "true"),
    ),
    (
        "client-cert",
        Reset("credentials.client_certificate", "null"),
    ),
    (
        "client-key",
        Required("remove it together with its certificate, with --clear client-cert"),
    ),
]);

#[derive(Debug, Args)]
pub struct EndpointFlags {
    /// The URL prefix of the tasks that the endpoint covers. Required to create one.
    #[arg(long)]
    url: Option<String>,
    #[arg(long, value_name = "FLAG,…", value_delimiter = ',', value_parser = CLEARABLE, help = CLEAR_HELP)]
    clear: Vec<Cleared>,

    /// Rate limit across the cluster, such as 500/s, 30/m or 10/h; `none` removes it.
    #[arg(long, help_heading = "Limits")]
    rate: Option<String>,
    /// Number of requests that may start at once after an idle period; `none` resets it to 1.
    #[arg(long, value_name = "N", help_heading = "Limits")]
    burst: Option<String>,
    /// Maximum number of requests in flight across the cluster; `none` removes the limit.
    #[arg(long, value_name = "N", help_heading = "Limits")]
    concurrency: Option<String>,
    /// The label whose value is a task's key; `none` removes all per-key settings.
    #[arg(long, value_name = "LABEL", help_heading = "Limits")]
    key_label: Option<String>,
    /// Rate limit per key; `none` removes it.
    #[arg(long, value_name = "RATE", help_heading = "Limits")]
    key_rate: Option<String>,
    /// Maximum number of requests in flight per key; `none` removes the limit.
    #[arg(long, value_name = "N", help_heading = "Limits")]
    key_concurrency: Option<String>,
    /// Deliver each key's tasks one at a time and in order, also across retries.
    #[arg(long, value_name = "BOOL", help_heading = "Limits")]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    key_ordered: Option<bool>,
    /// Let a task that dies block its ordered key until it is retried, replaced or purged.
    #[arg(long, value_name = "BOOL", help_heading = "Limits")]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    key_block_on_dead: Option<bool>,

    /// Statuses that mean success, such as 202,409; `none` clears the list.
    #[arg(long, value_name = "STATUSES", value_parser = parse_statuses, help_heading = "Statuses")]
    success: Option<Value>,
    /// Statuses that fail the task without a retry.
    #[arg(long, value_name = "STATUSES", value_parser = parse_statuses, help_heading = "Statuses")]
    permanent: Option<Value>,
    /// Statuses that are retried without counting the attempt.
    #[arg(long, value_name = "STATUSES", value_parser = parse_statuses, help_heading = "Statuses")]
    retry_uncounted: Option<Value>,

    /// A secret header whose value is in a file; `-` for standard input. Repeatable.
    #[arg(long, value_name = "NAME=FILE", help_heading = "Credentials")]
    header_file: Vec<String>,
    /// A secret header whose value is in an environment variable. Repeatable.
    #[arg(long, value_name = "NAME=VARIABLE", help_heading = "Credentials")]
    header_env: Vec<String>,
    /// URL from which OAuth2 access tokens are fetched.
    #[arg(long, value_name = "URL", help_heading = "Credentials")]
    oauth2_token_url: Option<String>,
    /// OAuth2 client id.
    #[arg(long, value_name = "ID", help_heading = "Credentials")]
    oauth2_client_id: Option<String>,
    /// File with the OAuth2 client secret; `-` for standard input.
    #[arg(long, value_name = "FILE", help_heading = "Credentials")]
    oauth2_secret_file: Option<PathBuf>,
    /// Environment variable with the OAuth2 client secret.
    #[arg(long, value_name = "VARIABLE", help_heading = "Credentials")]
    #[arg(conflicts_with = "oauth2_secret_file")]
    oauth2_secret_env: Option<String>,
    /// How the client id and secret are sent to the token URL; `basic` by default.
    #[arg(long, value_name = "METHOD", value_parser = ["basic", "body"], help_heading = "Credentials")]
    oauth2_client_auth: Option<String>,
    /// A scope to request. Repeatable; replaces the stored scopes.
    #[arg(long, value_name = "SCOPE", help_heading = "Credentials")]
    oauth2_scope: Vec<String>,
    /// A further parameter of the token request, such as audience=api. Repeatable; replaces the
    /// stored parameters.
    #[arg(long, value_name = "NAME=VALUE", help_heading = "Credentials")]
    oauth2_param: Vec<String>,
    /// Deliver from one node, so that the cluster uses one token. On for a new OAuth2 client.
    #[arg(long, value_name = "BOOL", help_heading = "Credentials")]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    oauth2_single_token: Option<bool>,
    /// PEM file with a TLS client certificate and its intermediates.
    #[arg(long, value_name = "FILE", help_heading = "Credentials")]
    client_cert: Option<PathBuf>,
    /// PEM file with the private key of the client certificate.
    #[arg(long, value_name = "FILE", help_heading = "Credentials")]
    client_key: Option<PathBuf>,
    /// Remove these stored credentials before the other flags are applied.
    #[arg(
        long,
        value_name = "KIND",
        value_delimiter = ',',
        help_heading = "Credentials"
    )]
    remove: Vec<CredentialKind>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum CredentialKind {
    Headers,
    Oauth2,
    ClientCert,
}

fn parse_statuses(text: &str) -> Result<Value> {
    if text == "none" {
        return Ok(json!([]));
    }
    let parse = |status: &str| status.trim().parse::<u16>();
    let statuses: Result<Vec<u16>, _> = text.split(',').map(parse).collect();
    let statuses = statuses
        .ok()
        .context("expected statuses such as 202,409, or none")?;
    Ok(statuses.into())
}

/// Converts a limit flag to JSON: a number, a rate, or null for `none`.
fn limit(flag: &Option<String>) -> Option<Value> {
    let text = flag.as_deref()?;
    Some(match text.parse::<u64>() {
        _ if text == "none" => Value::Null,
        Ok(number) => number.into(),
        Err(_) => text.into(),
    })
}

/// Reads a text file without its final line break and any blank lines after it.
fn read_text(file: &Path) -> Result<String> {
    let text = String::from_utf8(read_input(file)?).ok();
    let text = text.with_context(|| format!("{} is not UTF-8 text", file.display()))?;
    let (content, blank) = text.split_at(text.trim_end().len());
    Ok(content.to_owned() + blank.split(['\r', '\n']).next().unwrap_or_default())
}

fn read_env(variable: &str) -> Result<String> {
    // The standard error would quote a value that is not UTF-8.
    let value = std::env::var_os(variable).and_then(|value| value.into_string().ok());
    value.with_context(|| format!("the environment variable {variable} is not set, or not UTF-8"))
}

/// Sets the field at `path` if there is a value, and creates the objects above it.
fn set(settings: &mut Value, path: &[&str], value: Option<impl Into<Value>>) {
    if let Some(value) = value {
        *path.iter().fold(settings, |at, name| &mut at[*name]) = value.into();
    }
}

impl EndpointFlags {
    /// Applies the flags to `settings`, which is null for a new endpoint.
    pub fn apply(&self, settings: &mut Value) -> Result<()> {
        clear_value(&self.clear, settings)?;
        set(settings, &["url"], self.url.clone());
        set(settings, &["rate"], limit(&self.rate));
        if self.rate.as_deref() == Some("none") {
            settings["burst"] = Value::Null;
        }
        set(settings, &["burst"], limit(&self.burst));
        set(settings, &["concurrency"], limit(&self.concurrency));
        self.apply_per_key(settings)?;
        for (name, statuses) in [
            ("success", &self.success),
            ("permanent", &self.permanent),
            ("retry_uncounted", &self.retry_uncounted),
        ] {
            set(settings, &["statuses", name], statuses.clone());
        }
        self.apply_credentials(settings)
    }

    fn apply_per_key(&self, settings: &mut Value) -> Result<()> {
        match self.key_label.as_deref() {
            Some("none") => settings["per_key"] = Value::Null,
            label => set(settings, &["per_key", "label"], label),
        }
        for (name, value) in [
            ("rate", limit(&self.key_rate)),
            ("concurrency", limit(&self.key_concurrency)),
            ("ordered", self.key_ordered.map(Value::from)),
            ("block_on_dead", self.key_block_on_dead.map(Value::from)),
        ] {
            if value.is_some() && settings["per_key"].is_null() {
                let name = name.replace('_', "-");
                return Err(UsageError(format!("--key-{name} needs --key-label")).into());
            }
            set(settings, &["per_key", name], value);
        }
        // The server refuses a label without a limit, so clearing the last limit removes both.
        let per_key = &settings["per_key"];
        let has_limit = !per_key["rate"].is_null()
            || !per_key["concurrency"].is_null()
            || per_key["ordered"] == true;
        if !has_limit && !self.clear.is_empty() && self.key_label.is_none() {
            settings["per_key"] = Value::Null;
        }
        Ok(())
    }

    fn apply_credentials(&self, settings: &mut Value) -> Result<()> {
        let mut set = |path: &[&str], value: Option<Value>| {
            set(settings, &[&["credentials"], path].concat(), value);
        };
        for kind in &self.remove {
            let name = match kind {
                CredentialKind::Headers => "headers",
                CredentialKind::Oauth2 => "oauth2",
                CredentialKind::ClientCert => "client_certificate",
            };
            set(&[name], Some(Value::Null));
        }

        let mut headers = Vec::new();
        for (name, file) in parse_pairs("--header-file", '=', &self.header_file)? {
            headers.push((name.to_ascii_lowercase(), read_text(Path::new(file))?));
        }
        for (name, variable) in parse_pairs("--header-env", '=', &self.header_env)? {
            headers.push((name.to_ascii_lowercase(), read_env(variable)?));
        }
        headers.sort();
        headers.dedup_by(|a, b| a.0 == b.0);
        if headers.len() < self.header_file.len() + self.header_env.len() {
            return Err(UsageError("a secret header is given twice".into()).into());
        }
        for (name, value) in headers {
            set(&["headers", &name], Some(value.into()));
        }

        set(
            &["oauth2", "single_token"],
            self.oauth2_single_token.map(Value::from),
        );
        let from_file = |file: &Option<PathBuf>| file.as_deref().map(read_text).transpose();
        let from_env = self.oauth2_secret_env.as_deref().map(read_env);
        let secret = from_file(&self.oauth2_secret_file)?.or(from_env.transpose()?);
        for (path, text) in [
            (["oauth2", "token_url"], self.oauth2_token_url.clone()),
            (["oauth2", "client_id"], self.oauth2_client_id.clone()),
            (["oauth2", "client_secret"], secret),
            (["oauth2", "client_auth"], self.oauth2_client_auth.clone()),
            (
                ["client_certificate", "certificate"],
                from_file(&self.client_cert)?,
            ),
            (["client_certificate", "key"], from_file(&self.client_key)?),
        ] {
            set(&path, text.map(Value::from));
        }
        let params = parse_pairs("--oauth2-param", '=', &self.oauth2_param)?;
        let scopes = &self.oauth2_scope;
        set(
            &["oauth2", "params"],
            (!params.is_empty()).then(|| json!(params)),
        );
        set(
            &["oauth2", "scopes"],
            (!scopes.is_empty()).then(|| json!(scopes)),
        );
        Ok(())
    }
}
