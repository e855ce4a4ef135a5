//! The README's first program. Its other examples are doctests.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use crate::node::{DEADLINE, Node, Process};

#[tokio::test]
async fn first_example_runs_its_task() {
    let example = include_str!("../../examples/quickstart.rs");
    assert!(include_str!("../../README.md").contains(&format!("```rust,no_run\n{example}```")));

    let node = Node::start();
    // `cargo test` builds the examples beside the directory of the tests.
    let tests = std::env::current_exe().unwrap();
    let mut command = Command::new(
        tests
            .parent()
            .unwrap()
            .with_file_name("examples")
            .join("quickstart"),
    );
    command.env_clear().env("HOROLOG_SERVER", &node.url);
    let mut program = Process(command.stdout(Stdio::piped()).spawn().unwrap());
    let mut output = BufReader::new(program.0.stdout.take().unwrap()).lines();
    let first = output.next().unwrap().unwrap();
    let id = first.strip_prefix("enqueued ").unwrap();
    let task = node.client.wait("shop", id, DEADLINE).await.unwrap();
    assert_eq!(task.result.as_deref(), Some("sent"));
}
