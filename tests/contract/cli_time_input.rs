//! Durations and times on the command line are never misread silently.

use serde_json::json;

use super::cli_helpers::{is_quiet, refuses, schedule, succeeds, warns};
use super::schedule_files::file;

#[test]
fn duration_without_a_unit_is_milliseconds_with_a_warning() {
    let create = "schedule create cd-unit.a --every 3600 --timeout 60 --url URL --paused";
    let output = warns(
        create,
        "--every 3600 has no unit, so it means 3600 ms (3s600ms); write 3600s for seconds",
    );
    assert!(
        output.stderr.contains("--timeout 60 has no unit"),
        "{output:?}"
    );
    assert!(
        output.stdout.contains("every        3s600ms\n"),
        "{output:?}"
    );
    // The stored text is unchanged, so that repeating a create from an earlier release is no conflict.
    assert_eq!(schedule("cd-unit.a")["every"], "3600");
    assert_eq!(schedule("cd-unit.a")["target"]["http"]["timeout"], "60ms");

    for (line, subject) in [
        (
            "schedule update cd-unit.a --every '1h phase 500'",
            "--every 500",
        ),
        ("schedule update cd-unit.a --backoff 1s,30", "--backoff 30"),
        (
            r#"schedule update cd-unit.a --catch-up '{"all": {"window": 60}}'"#,
            "`catch_up.all.window`: 60",
        ),
        ("schedule next '@every 3600'", "@every 3600"),
        (
            "task submit --app cd-unit --id a --delay 1800000 --url URL",
            "--delay 1800000",
        ),
        (
            r#"task update cd-unit a --set '{"retry": {"max_age": 900}}'"#,
            "`retry.max_age`: 900",
        ),
        ("queue update cd-unit --lease 6000", "--lease 6000"),
        ("app key create cd-unit --retire 60", "--retire 60"),
        (
            "notification set cd-unit a --url URL --failures 9 --cooldown 60000",
            "--cooldown 60000",
        ),
    ] {
        warns(line, &format!("{subject} has no unit"));
    }
    let history = succeeds("schedule history cd-unit.a --wide").stdout;
    assert!(
        history.contains(r#"["3s600ms","1h phase 500ms"]"#),
        "{history}"
    );
    refuses("notification set cd-unit a --mute 3600", 1, "write 3600s");
    is_quiet(
        r#"task submit --app cd-unit --delay 0 --timeout 5s --queue cd-unit --payload '{"timeout": 5}'"#,
    );
}

#[test]
fn duration_without_a_unit_in_a_file_names_its_line() {
    let target = r#""target": {"queue": "cd-file", "payload": {"timeout": 5},
        "timeout": 6000}"#;
    let definition = file(format!(r#"{{"id": "cd-file.a", "every": "1d", {target}}}"#));
    let task = file(format!(r#"{{"app": "cd-file", {target}}}"#));
    for line in [
        format!("schedule create cd-file.a --file {definition}"),
        format!("schedule update cd-file.a --file {definition}"),
        format!("schedule apply {definition}"),
        format!("task submit --file {task}"),
    ] {
        let output = warns(&line, "line 2: `target.timeout`: 6000 has no unit");
        assert_eq!(output.stderr.lines().count(), 1, "{output:?}");
    }
}

#[test]
fn printed_times_are_accepted_as_input() {
    let instant = "2077-07-01T07:00:00.000Z";
    succeeds("schedule create cd-trip.a --cron '0 0 9 1 7 ? 2077' --zone Europe/Berlin --url URL");
    succeeds(&format!(
        "task submit --app cd-trip --id a --at {instant} --url URL"
    ));
    let mut printed = std::collections::BTreeSet::new();
    for line in [
        "schedule get cd-trip.a",
        "schedule list --group cd-trip",
        "schedule update cd-trip.a --dry-run",
        "schedule next '0 30 12 1 7 ? 2077' --zone +05:30",
        "task get cd-trip a",
        "task list --app cd-trip --wide",
    ] {
        // Columns and values are two spaces apart, or follow a colon.
        let output = succeeds(line).stdout.replace(": ", "  ");
        let cells = output.split('\n').flat_map(|line| line.split("  "));
        let times = Vec::from_iter(
            cells
                .map(str::trim)
                .filter(|cell| cell.contains("2077-07-01")),
        );
        assert!(!times.is_empty(), "{line}: {output}");
        printed.extend(times.into_iter().map(str::to_owned));
    }
    assert!(printed.len() >= 3, "{printed:?}");
    for time in printed {
        let json = |line: &str| succeeds(&format!("{line} '{time}' --json")).json();
        assert_eq!(json("task update cd-trip a --at")["due_at"], instant);
        assert_eq!(json("schedule update cd-trip.a --start")["start"], instant);
        assert_eq!(json("schedule next @daily --from")["from"], instant);
        assert_eq!(
            json("task list --app cd-trip --due-from")["tasks"][0]["id"],
            "a"
        );
        assert_eq!(json("task list --app cd-trip --due-to")["tasks"], json!([]));
    }
}

#[test]
fn local_time_is_read_in_the_zone_of_the_command() {
    warns(
        "schedule create cd-local.a --cron @daily --zone Europe/Berlin --start '2077-07-01 09:00' --url URL",
        "--start is read as 2077-07-01T09:00:00+02:00[Europe/Berlin]",
    );
    succeeds("schedule update cd-local.a --end 2078-01-01");
    let stored = schedule("cd-local.a");
    assert_eq!(
        [&stored["start"], &stored["end"]],
        ["2077-07-01T07:00:00.000Z", "2077-12-31T23:00:00.000Z"]
    );
    for subject in [
        "cd-local.a",
        "@daily --zone Europe/Berlin",
        "'CRON_TZ=Europe/Berlin 0 0 * * *'",
    ] {
        let next = succeeds(&format!(
            "schedule next {subject} --from 2077-08-01T12:00 --json"
        ));
        assert_eq!(next.json()["from"], "2077-08-01T10:00:00.000Z");
    }
    warns(
        "audit --schedule cd-local.a --from 2020-01-01",
        "2020-01-01T00:00:00+01:00",
    );
    succeeds("schedule create cd-local.b --cron @yearly --zone Asia/Tokyo --queue cd-local");
    let runs = succeeds("schedule backfill cd-local.b --from 2020-01-01 --to 2020-01-02 --json");
    assert_eq!(
        runs.json()["fires"][0]["planned"],
        "2019-12-31T15:00:00.000Z"
    );

    for (line, message) in [
        (
            "schedule update cd-local.a --start 2077-03-28T02:30",
            "does not exist in Europe/Berlin",
        ),
        (
            "schedule update cd-local.a --start 2077-10-31T02:30",
            "2077-10-31T02:30:00+02:00 for the first time or 2077-10-31T02:30:00+01:00",
        ),
        (
            "schedule create cd-local.c --at 2077-07-01T09:00 --url URL",
            "use 2077-07-01T09:00:00Z for UTC",
        ),
        (
            "task submit --app cd-local --at '2077-07-01 09:00:00' --url URL",
            "use 2077-07-01T09:00:00Z for UTC",
        ),
        (
            "task submit --app cd-local --at 'Mon 2077-07-01T09:00:00Z' --url URL",
            "is a Thursday",
        ),
    ] {
        refuses(line, 2, message);
    }
}
