//! Runs the steps of `docs/guides/migrating.md` as they are written there.

use std::process::Command;

use crate::support::node_process::{Node, program, without_settings};

const GUIDE: &str = include_str!("../../docs/guides/migrating.md");

/// Returns the code blocks in `language` below a heading.
pub fn blocks(heading: &str, language: &str) -> Vec<String> {
    let (_, section) = GUIDE.split_once(&format!("# {heading}\n")).expect(heading);
    let section = section.split("\n##").next().unwrap();
    let code = section.split("```").skip(1).step_by(2);
    code.filter_map(|block| Some(block.strip_prefix(language)?.to_owned()))
        .collect()
}

/// Runs a shell block in the node's directory, with the variables that the guide asks for.
#[track_caller]
pub fn run(block: &str, node: &Node, variables: &[(&str, &str)]) -> Result<String, String> {
    let path = format!(
        "{}:{}",
        program().parent().unwrap().display(),
        std::env::var_os("PATH").unwrap().display()
    );
    let mut shell = without_settings(Command::new("bash"));
    shell
        .args(["-euo", "pipefail", "-c", block])
        .current_dir(node.dir.parent().unwrap());
    let output = shell
        .env("PATH", path)
        .env("HOROLOG_SERVER", node.url())
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(printed)
    } else {
        Err(printed)
    }
}
