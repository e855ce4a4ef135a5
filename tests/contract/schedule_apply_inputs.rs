//! What `schedule apply` reads: several files, comments and environment variables.

use serde_json::json;
use std::fs;

use super::cli_helpers::{command_with, is_quiet, refuses, schedule, succeeds, warns};
use super::schedule_files::file;
use crate::support::mock_webhook_receiver::receiver;
use crate::support::node_process::shared;

fn yearly(id: &str) -> String {
    json!({ "id": id, "crons": ["@yearly"], "target": { "queue": "sa" } }).to_string()
}

#[test]
fn files_and_directories_are_applied_together() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().display();
    refuses(
        &format!("schedule apply {dir}"),
        1,
        "has no file that ends in .json",
    );
    fs::create_dir(root.path().join("team")).unwrap();
    for (name, text) in [
        ("a.json", yearly("sa-many.a")),
        ("team/b.JSONC", yearly("sa-many.b")),
        (".a.json", yearly("sa-many.a")),
        ("README.md", "# Schedules".to_owned()),
        ("c.yaml", "id: c".to_owned()),
    ] {
        fs::write(root.path().join(name), text).unwrap();
    }
    let extra = file(yearly("sa-many.extra"));
    succeeds("schedule create sa-many.old --cron @yearly --queue sa");
    let prune = "--prune --group sa-many";
    refuses(
        &format!("schedule apply {dir} {} {prune}", file(yearly("sa-many@b"))),
        1,
        &format!("also defined in {dir}/team/b.JSONC, line 1"),
    );
    shared().get("/v1/schedules/sa-many.a").problem(404);
    let output = warns(
        &format!("schedule apply {dir} {extra} {prune}"),
        "c.yaml is skipped",
    );
    assert!(
        output
            .stdout
            .starts_with("+ sa-many.a\n+ sa-many.b\n+ sa-many.extra\n- sa-many.old\n"),
        "{output:?}"
    );
}

#[test]
fn each_export_is_pruned_within_its_own_scope() {
    let create =
        |rest: &str| succeeds(&format!("schedule create {rest} --cron @yearly --queue sa"));
    create("sa-one.kept --label sa=one");
    create("sa-one.unlabelled");
    create("sa-two.kept");
    let one = file(succeeds("schedule export --group sa-one --label sa=one").stdout);
    let two = file(succeeds("schedule export --group sa-two").stdout);
    create("sa-one.later --label sa=one");
    create("sa-two.later");
    for (flags, expected) in [
        ("", "- sa-one.later\n- sa-two.later\n0 "),
        ("--group sa-one", "- sa-one.later\n0 "),
    ] {
        let output = succeeds(&format!(
            "schedule apply {one} {two} --prune --dry-run {flags}"
        ));
        assert!(output.stdout.starts_with(expected), "{output:?}");
    }
}

#[test]
fn comments_are_ignored_and_keep_the_line_numbers() {
    let text = r#"// Owned by the shop team.
        [ /* The first
             schedule. */
          { "id": "sa-comment.a", # yearly
            "crons": ["@yearly"],
            "description": "a // b /* c */ # d", "target": { "queue": "sa" }, },
        ]"#;
    refuses(
        &format!(
            "schedule apply {}",
            file(text.replace("@yearly", "0 25 * * *"))
        ),
        1,
        "line 5",
    );
    is_quiet(&format!("schedule apply {}", file(text)));
    assert_eq!(
        schedule("sa-comment.a")["description"],
        "a // b /* c */ # d"
    );
    let unclosed = file(format!(
        "{} /* {}",
        yearly("sa-comment.b"),
        yearly("sa-comment.a")
    ));
    refuses(
        &format!("schedule apply {unclosed} --prune --group sa-comment"),
        1,
        "does not end with */",
    );
}

#[test]
fn placeholders_are_literal_without_the_flag() {
    let path = file(yearly("sa-literal.a").replace("\"sa\"", r#""sa", "payload": "${HOME}""#));
    warns(
        &format!("schedule apply {path}"),
        "line 1: ${HOME} is sent as it is written",
    );
    assert_eq!(schedule("sa-literal.a")["target"]["payload"], "${HOME}");
    warns(
        &format!("schedule create sa-literal.b --file {path}"),
        "${HOME} is sent as it is written",
    );
}

#[test]
fn variables_are_expanded_and_never_printed() {
    let url = receiver().url("/sa-env");
    let text = format!(
        r#"{} // ${{IN_A_COMMENT}}
        {{"id": "sa-env.b", "crons": ["@yearly"], "overlap": "allow", "target": {{"http": {{"url": "{url}",
          "headers": {{"authorization": "Bearer ${{SA_TOKEN}}"}},
          "body": {{"n": 1.0, "key": "${{SA_TOKEN}}", "text": "$${{SA_TOKEN}} $5"}}}}}}}}"#,
        yearly("sa-env.a")
    );
    let line =
        |text: &str, flags: &str| format!("schedule apply {} --expand-env {flags}", file(text));
    refuses(
        &line(&text, ""),
        1,
        "line 3: the environment variable SA_TOKEN is not set",
    );
    refuses(
        &line(&text.replace("SA_TOKEN", "SA_TOKEN:-x"), ""),
        1,
        "write $${ for a literal",
    );
    shared().get("/v1/schedules/sa-env.a").problem(404);

    let apply = |text: &str, flags: &str, token: &str, code: i32| {
        let output = command_with(&line(text, flags), &[("SA_TOKEN", token)]);
        assert_eq!(output.code, Some(code), "{output:?}");
        let printed = output.stdout + &output.stderr;
        assert!(
            !printed.contains("walrus") && !printed.contains("pelican"),
            "{printed}"
        );
        printed
    };
    let first = r#"walrus", "x": "\${HOME}"#;
    apply(&text, "", first, 0);
    succeeds("schedule run sa-env.b");
    let request = &receiver().wait("/sa-env", 1)[0];
    assert_eq!(request.header("authorization"), format!("Bearer {first}"));
    let body = format!(
        r#"{{"n": 1.0, "key": {}, "text": "${{SA_TOKEN}} $5"}}"#,
        json!(first)
    );
    assert_eq!(String::from_utf8_lossy(&request.body), body);
    assert!(apply(&text, "", first, 0).contains("2 unchanged"));

    let edited = text.replace("allow", "skip");
    let diff = apply(&edited, "--dry-run", "pelican", 0);
    assert!(
        diff.contains("+ overlap: \"skip\"") && diff.contains("+ target: \"***"),
        "{diff}"
    );
    apply(&edited, "--json", "pelican", 0);
    for invalid in [
        text.replace("allow", "${SA_TOKEN}"),
        text.replace("@yearly", "${SA_TOKEN}"),
    ] {
        assert!(apply(&invalid, "", "pelican 1 * * *", 1).contains("***"));
    }
}
