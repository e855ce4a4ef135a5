//! `horolog cluster certs`: generates a private CA, node certificates and an API certificate.

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Args;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use crate::cli::output::{print_line, print_note};
use horolog::model::{Clock as _, Span};
use horolog::node::SystemClock;
use horolog::rpc::{CertificateAuthority, IssueError, IssuedCertificate};

const CA_CERT_FILE: &str = "ca.pem";
const CA_KEY_FILE: &str = "ca-key.pem";
const API_CERT_NAME: &str = "api";
/// The CA is valid ten times as long as the certificates that it signs.
const CA_VALIDITY_FACTOR: u64 = 10;
/// Maximum certificate validity (100 years). Anything longer is assumed to be a typo.
const DAYS_MAX: u64 = 36_500;

#[derive(Debug, Args)]
pub struct CertsArgs {
    /// Output directory; created if it does not exist.
    #[arg(long, value_name = "DIR")]
    dir: PathBuf,
    /// Number of nodes. Creates one certificate for each node from 1 to N.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u64).range(1..=1000))]
    nodes: u64,
    /// Validity of the certificates, in days.
    #[arg(long, value_name = "N", default_value_t = 365, value_parser = clap::value_parser!(u64).range(1..=DAYS_MAX))]
    days: u64,
    /// Also create a certificate for the API, for these host names and IP addresses.
    #[arg(long, value_name = "NAME,ADDR,…", value_delimiter = ',')]
    api: Vec<String>,
    /// Replace existing certificates with new ones signed by the same CA.
    #[arg(long)]
    renew: bool,
}

/// Writes the certificates and prints the TLS settings that refer to them.
///
/// # Errors
/// Fails if a file cannot be written, or if the existing CA files are incomplete or invalid.
pub fn run(args: &CertsArgs) -> Result<()> {
    let dir = &args.dir;
    fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let now = SystemClock::default().wall();
    let validity = Span::days(args.days);
    let ca = load_or_create_ca(
        dir,
        Span::days(args.days.saturating_mul(CA_VALIDITY_FACTOR).min(DAYS_MAX)),
    )?;
    for node in 1..=args.nodes {
        let issue = || ca.issue(node, now, validity);
        write_cert(dir, &format!("node-{node}"), args.renew, issue)?;
    }
    if !args.api.is_empty() {
        let issue = || ca.issue_server(&args.api, now, validity);
        write_cert(dir, API_CERT_NAME, args.renew, issue)?;
    }
    print_note(
        "Copy ca.pem and each node's certificate and key to that node. Keep ca-key.pem secret.",
    );
    if !args.api.is_empty() {
        print_note("Copy api.pem and api-key.pem to all nodes, and ca.pem to the clients (--ca).");
    }
    for node in 1..=args.nodes {
        print_line(&format!("# node {node}"));
        print_line("[cluster.tls]");
        print_line(&format!(
            "ca = {:?}",
            dir.join(CA_CERT_FILE).display().to_string()
        ));
        print_cert_settings(dir, &format!("node-{node}"));
        if !args.api.is_empty() {
            print_line("[api.tls]");
            print_cert_settings(dir, API_CERT_NAME);
        }
    }
    Ok(())
}

/// Returns the paths of a certificate and its key.
fn cert_paths(dir: &Path, name: &str) -> (PathBuf, PathBuf) {
    let file = |suffix: &str| dir.join(format!("{name}{suffix}.pem"));
    (file(""), file("-key"))
}

/// Prints the `cert` and `key` settings for a certificate.
fn print_cert_settings(dir: &Path, name: &str) {
    let (cert, key) = cert_paths(dir, name);
    print_line(&format!("cert = {:?}", cert.display().to_string()));
    print_line(&format!("key = {:?}", key.display().to_string()));
}

/// Issues and writes a certificate and its key, unless both exist and `renew` is false.
fn write_cert(
    dir: &Path,
    name: &str,
    renew: bool,
    issue: impl FnOnce() -> Result<IssuedCertificate, IssueError>,
) -> Result<()> {
    let (cert, key) = cert_paths(dir, name);
    if cert.exists() && key.exists() && !renew {
        let cert = cert.display();
        print_note(&format!(
            "keeping existing {cert}; use --renew to replace it"
        ));
        return Ok(());
    }
    let issued = issue().map_err(|e| anyhow!(e))?;
    write_atomic(&key, &issued.key, 0o600)?;
    write_atomic(&cert, &issued.cert, 0o644)
}

/// Loads the CA in `dir`, or creates one.
fn load_or_create_ca(dir: &Path, validity: Span) -> Result<CertificateAuthority> {
    let cert = dir.join(CA_CERT_FILE);
    let key = dir.join(CA_KEY_FILE);
    match (cert.exists(), key.exists()) {
        (true, true) => {
            let text = fs::read_to_string(&key)
                .with_context(|| format!("cannot read {}", key.display()))?;
            CertificateAuthority::from_key(&text).map_err(|e| anyhow!("{}: {e}", key.display()))
        }
        (false, false) => {
            let now = SystemClock::default().wall();
            let (ca, issued) = CertificateAuthority::new(now, validity).map_err(|e| anyhow!(e))?;
            write_atomic(&key, &issued.key, 0o600)?;
            write_atomic(&cert, &issued.cert, 0o644)?;
            Ok(ca)
        }
        (cert_exists, _) => {
            let (present, missing) = if cert_exists {
                (CA_CERT_FILE, CA_KEY_FILE)
            } else {
                (CA_KEY_FILE, CA_CERT_FILE)
            };
            bail!(
                "{}: {present} exists, but {missing} does not: restore it, or choose an empty \
                 --dir",
                dir.display()
            )
        }
    }
}

/// Replaces a file atomically, so that a node never reads a partial certificate.
fn write_atomic(path: &Path, text: &str, mode: u32) -> Result<()> {
    let temp_path = path.with_extension("new");
    let failed = || format!("cannot write {}", path.display());
    // An interrupted run may have left the temporary file behind, with a different mode.
    let _ = fs::remove_file(&temp_path);
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&temp_path)
        .with_context(failed)?;
    file.write_all(text.as_bytes()).with_context(failed)?;
    file.sync_all().with_context(failed)?;
    fs::rename(&temp_path, path).with_context(failed)
}
