//! Sets the version string for `--version`: the package version and, if known, the Git commit.
//!
//! Only release builds include the commit. Otherwise every commit would rerun this script and
//! recompile debug builds.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let version = env!("CARGO_PKG_VERSION");
    let is_release = std::env::var_os("PROFILE").is_some_and(|profile| profile == "release");
    let version = match is_release.then(commit).flatten() {
        Some(commit) => format!("{version} ({commit})"),
        None => version.to_owned(),
    };
    // This variable's name must not start with `HOROLOG_`. Cargo also sets it for the programs that
    // it runs, and a node rejects unknown `HOROLOG_…` variables.
    println!("cargo::rustc-env=BUILD_VERSION={version}");
}

/// Returns the commit of this checkout, with `+` appended if it has local changes. Returns `None`
/// for a packaged crate or if Git is unavailable.
fn commit() -> Option<String> {
    // Ask Git only if this directory is itself a checkout. In a packaged or vendored copy, Git
    // would report the enclosing repository's commit.
    if !Path::new(".git").exists() {
        return None;
    }
    let described = git(&[
        "describe",
        "--always",
        "--exclude=*",
        "--abbrev=9",
        "--dirty=+",
    ])?;
    // Rerun when HEAD moves, and when the sources change, which triggers a rebuild anyway.
    let head_log = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    for path in [&*head_log, "src", "Cargo.toml", "Cargo.lock"] {
        if Path::new(path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    Some(described)
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    let text = text.trim();
    (output.status.success() && !text.is_empty()).then(|| text.to_owned())
}
