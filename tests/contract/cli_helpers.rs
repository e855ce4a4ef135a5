//! Runs command lines against the shared node.

use serde_json::Value;

use crate::support::node_process::{CliOutput, cli, shared};
use crate::support::ports::closed_url;

/// Runs a line whose words may be in single quotes. The word `URL` stands for a closed port.
pub fn command_with(line: &str, env: &[(&str, &str)]) -> CliOutput {
    let mut words = Vec::new();
    for (n, part) in line.split('\'').enumerate() {
        match n % 2 {
            0 => words.extend(part.split_whitespace()),
            _ => words.push(part),
        }
    }
    let words = Vec::from_iter(
        words
            .iter()
            .map(|word| if *word == "URL" { closed_url() } else { word }),
    );
    cli(
        &words,
        &[&[("HOROLOG_SERVER", shared().url().as_str())], env].concat(),
    )
}

#[track_caller]
pub fn succeeds(line: &str) -> CliOutput {
    let output = command_with(line, &[]);
    assert_eq!(output.code, Some(0), "{line}: {output:?}");
    output
}

#[track_caller]
pub fn warns(line: &str, message: &str) -> CliOutput {
    let output = succeeds(line);
    assert!(output.stderr.contains(message), "{line}: {output:?}");
    output
}

#[track_caller]
pub fn is_quiet(line: &str) -> CliOutput {
    let output = succeeds(line);
    assert!(!output.stderr.contains("warning"), "{line}: {output:?}");
    output
}

#[track_caller]
pub fn refuses(line: &str, code: i32, message: &str) {
    let output = command_with(line, &[]);
    assert_eq!(output.code, Some(code), "{line}: {output:?}");
    assert!(output.stderr.contains(message), "{line}: {output:?}");
}

pub fn schedule(id: &str) -> Value {
    shared().get(&format!("/v1/schedules/{id}")).json()
}
