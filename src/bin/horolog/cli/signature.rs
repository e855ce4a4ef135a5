//! `horolog sign` and `horolog verify`: sign and verify webhook requests manually, for testing
//! receivers.

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Args;
use std::path::PathBuf;

use super::UsageError;
use super::flags::time::parse_time;
use super::input::read_input;
use super::output::{print_data, print_line};
use horolog::executor::signing::Secret;
use horolog::model::{Clock as _, Span, Time};
use horolog::node::SystemClock;

/// Clock difference between sender and receiver that Standard Webhooks libraries accept.
const TIMESTAMP_TOLERANCE: Span = Span::minutes(5);

/// The signing secret shared by sender and receiver.
#[derive(Debug, Args)]
struct SecretArgs {
    /// Signing secret: `whsec_…`.
    #[arg(
        long,
        value_name = "SECRET",
        env = "WEBHOOK_SECRET",
        hide_env_values = true
    )]
    secret: Option<String>,
    /// File that contains the secret; `-` for standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "secret")]
    secret_file: Option<PathBuf>,
}

impl SecretArgs {
    fn read(&self) -> Result<Secret> {
        let text = match (&self.secret, &self.secret_file) {
            (_, Some(file)) => String::from_utf8(read_input(file)?)?,
            (Some(text), None) => text.clone(),
            (None, None) => {
                let missing = "no secret given: use --secret-file, --secret or WEBHOOK_SECRET";
                return Err(UsageError(missing.into()).into());
            }
        };
        Ok(Secret::parse(&text).map_err(|e| UsageError(e.to_string()))?)
    }
}

/// The request to sign.
#[derive(Debug, Args)]
pub struct SignArgs {
    #[command(flatten)]
    shared: SecretArgs,
    /// Value of `webhook-id`.
    #[arg(long, default_value = "task_by_hand")]
    id: String,
    /// Timestamp of the request. Default: now. Use an old one to test that the receiver rejects it.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<Time>,
    /// File with the request body; `-` for standard input. Default: an empty body.
    body: Option<PathBuf>,
}

/// The received request to verify, and the secret.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    shared: SecretArgs,
    /// File with the request headers, one per line. Only `webhook-…` headers are used.
    #[arg(long, value_name = "FILE")]
    headers: PathBuf,
    /// Skip the timestamp check, to verify a recorded request.
    #[arg(long)]
    any_time: bool,
    /// File with the exact request body; `-` for standard input. Default: an empty body.
    body: Option<PathBuf>,
}

/// Prints the headers of a signed request.
///
/// # Errors
/// Fails if the secret or the body cannot be read.
pub fn sign(args: &SignArgs) -> Result<()> {
    let secret = args.shared.read()?;
    let body = read_body(args.body.as_ref())?;
    if args.id.contains('.') {
        return Err(UsageError(
            "--id must not contain a dot, which separates the signed fields".into(),
        )
        .into());
    }
    let Time(at) = args.at.unwrap_or_else(|| SystemClock::default().wall());
    let timestamp = (at / 1_000).to_string();
    let signature = secret.sign(&args.id, &timestamp, &body);
    print_data(&format!("webhook-id: {}", args.id));
    print_data(&format!("webhook-timestamp: {timestamp}"));
    print_data(&format!("webhook-signature: {signature}"));
    Ok(())
}

/// Verifies a request's signature and timestamp as a receiver would.
///
/// # Errors
/// Fails if verification fails or an input cannot be read.
pub fn verify(args: &VerifyArgs) -> Result<()> {
    let secret = args.shared.read()?;
    let body = read_body(args.body.as_ref())?;
    let text = read_input(&args.headers)?;
    let text = String::from_utf8_lossy(&text);
    let header = |name: &str| {
        let lines = text.lines().filter_map(|line| line.split_once(':'));
        let mut named = lines.filter(|(key, _)| key.trim().eq_ignore_ascii_case(name));
        let found = named.next().map(|(_, value)| value.trim());
        found.ok_or_else(|| {
            anyhow!("missing header {name}: does the application have a signing key?")
        })
    };
    let id = header("webhook-id")?;
    let timestamp = header("webhook-timestamp")?;
    let signatures = header("webhook-signature")?;
    let is_signed = |body: &[u8]| secret.verify(signatures, id, timestamp, body);
    if !is_signed(&body) {
        let trimmed = body.strip_suffix(b"\n").unwrap_or(&body);
        let trimmed = trimmed.strip_suffix(b"\r").unwrap_or(trimmed);
        if is_signed(trimmed) {
            bail!("the signature matches the body only without its trailing line break");
        }
        bail!(
            "no signature matches key {}: either the secret is wrong, or the body is not byte \
             for byte as received",
            secret.fingerprint()
        );
    }
    let sent = timestamp.parse::<u64>();
    let sent = Time(
        sent.context("webhook-timestamp is not a number")?
            .saturating_mul(1_000),
    );
    let now = SystemClock::default().wall();
    let skew = now.since(sent).max(sent.since(now));
    if skew > TIMESTAMP_TOLERANCE && !args.any_time {
        bail!(
            "signed by key {}, but at {sent}, and receivers only accept timestamps within \
             {TIMESTAMP_TOLERANCE} of their clock; use --any-time for a recorded request",
            secret.fingerprint()
        );
    }
    print_line(&format!("signed by key {} at {sent}", secret.fingerprint()));
    Ok(())
}

fn read_body(file: Option<&PathBuf>) -> Result<Vec<u8>> {
    // Read the file directly, because `read_input` strips a byte order mark, which would change the
    // signed bytes.
    let name = |file: &PathBuf| format!("cannot read {}", file.display());
    match file {
        None => Ok(Vec::new()),
        Some(file) if file.as_os_str() == "-" => {
            let mut bytes = Vec::new();
            std::io::Read::read_to_end(&mut std::io::stdin(), &mut bytes)?;
            Ok(bytes)
        }
        Some(file) => std::fs::read(file).with_context(|| name(file)),
    }
}
