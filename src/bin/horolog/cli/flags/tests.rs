//! Walks the whole command tree, so that a new flag cannot skip the rules for its kind.

use clap::{Arg, ArgMatches, Command, CommandFactory as _};
use std::any::TypeId;

use super::duration::{is_duration, unitless_warnings, value_name};
use super::time::TimeFlag;
use crate::cli::Cli;
use crate::cli::unitless::check_request;
use horolog::model::{Span, Time};

/// Returns every command with its path, such as `horolog task update`.
fn commands() -> Vec<(String, Command)> {
    let mut all = Vec::new();
    let mut pending = vec![("horolog".to_owned(), Cli::command())];
    while let Some((path, command)) = pending.pop() {
        let below = |inner: &Command| (format!("{path} {}", inner.get_name()), inner.clone());
        pending.extend(command.get_subcommands().map(below));
        all.push((path, command));
    }
    all
}

/// Returns every argument that takes a value, with its command and name.
fn arguments() -> Vec<(String, Arg)> {
    let mut all = Vec::new();
    for (path, command) in commands() {
        let args = command
            .get_arguments()
            .filter(|arg| arg.get_action().takes_values());
        all.extend(args.map(|arg| (format!("{path} {}", arg.get_id()), arg.clone())));
    }
    all
}

/// Parses `value` with a command that has only a copy of `arg`, named `--flag`.
fn parse(arg: &Arg, value: &str) -> Option<(Command, ArgMatches)> {
    let copy = Arg::new("flag")
        .long("flag")
        .value_parser(arg.get_value_parser().clone());
    let copy = copy.value_names(arg.get_value_names().unwrap_or_default().to_vec());
    let command = Command::new("test").arg(copy);
    let matches = command
        .clone()
        .try_get_matches_from(["test", "--flag", value]);
    Some((command, matches.ok()?))
}

#[test]
fn every_duration_flag_warns_without_a_unit() {
    // `--mute` refuses a number that is not a time; the others are no durations, despite their help
    // or their name.
    let exempt = ["horolog notification set mute", "horolog receiver every"];
    let mut count = 0;
    for (name, arg) in arguments()
        .iter()
        .filter(|(name, _)| !exempt.contains(&name.as_str()))
    {
        let parses_durations = parse(arg, "100ms").is_some() && parse(arg, "100xs").is_none();
        let is_text = arg.get_value_parser().type_id() == TypeId::of::<String>();
        let is_duration_field = !check_request(&format!(r#"{{"{}":1}}"#, arg.get_id())).is_empty();
        let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
        let is_example =
            |word: &str| word.ends_with(['s', 'm', 'h', 'd']) && Span::parse(word).is_ok();
        let has_example = help.split([' ', ',', '.']).any(is_example);
        let suggests_duration = value_name(arg).contains("DURATION") || has_example;
        if parses_durations || is_duration_field || (is_text && suggests_duration) {
            assert!(is_duration(arg), "{name} needs value_name = \"DURATION\"");
        }
        if !is_duration(arg) {
            continue;
        }
        count += 1;
        for (value, expected) in [("100", 1), ("100ms", 0), ("0", 0)] {
            // A flag may refuse a value as too short or too long.
            if let Some((command, matches)) = parse(arg, value) {
                assert_eq!(
                    unitless_warnings(&command, &matches).len(),
                    expected,
                    "{name} {value}"
                );
            }
        }
    }
    assert!(count > 30, "found only {count} duration flags");
}

#[test]
fn every_time_flag_accepts_every_printed_form() {
    let expected = Time::parse("2027-07-01T07:00:00Z").unwrap();
    let is_time = |arg: &Arg| {
        let parsed = arg.get_value_parser().type_id();
        value_name(arg).split('|').any(|name| name == "TIME")
            || parsed == TypeId::of::<Time>()
            || parsed == TypeId::of::<TimeFlag>()
    };
    for (name, arg) in arguments().iter().filter(|(_, arg)| is_time(arg)) {
        for text in [
            "2027-07-01T07:00:00.000Z",
            "2027-07-01T09:00:00+02:00[Europe/Berlin]",
            "Thu 2027-07-01T09:00:00+02:00[Europe/Berlin]",
            "Thu  2027-07-01T12:30:00+05:30[+05:30]",
            "Thursday 2027-07-01 09:00:00+02:00",
            "2027-07-01 07:00:00 UTC",
            "2027-07-01T09:00[Europe/Berlin]",
        ] {
            let (_, matches) = parse(arg, text).unwrap_or_else(|| panic!("{name} refuses {text}"));
            let time = if let Ok(Some(time)) = matches.try_get_one::<Time>("flag") {
                Some(*time)
            } else if let Ok(Some(time)) = matches.try_get_one::<TimeFlag>("flag") {
                time.resolve("--flag", None).ok()
            } else {
                Time::parse(matches.get_one::<String>("flag").unwrap()).ok()
            };
            assert_eq!(time, Some(expected), "{name} {text}");
        }
        assert!(parse(arg, "Fri 2027-07-01T07:00:00Z").is_none(), "{name}");
    }
}

#[test]
fn every_flag_of_an_update_is_clearable_or_required() {
    let not_settings = [
        "clear",
        "current-definition",
        "dry-run",
        "file",
        "if-version",
        "remove",
        "set",
        "wait",
    ];
    for (path, command) in commands() {
        let clear = command.get_arguments().find(|arg| arg.get_id() == "clear");
        // `calendar update` replaces the whole calendar, so an omitted flag is cleared.
        let is_update =
            matches!(command.get_name(), "update" | "set") && !path.contains("calendar");
        let Some(clear) = clear else {
            assert!(!is_update, "{path} needs --clear");
            continue;
        };
        let rows = clear.get_possible_values();
        for flag in command.get_arguments().filter_map(Arg::get_long) {
            let has_row = rows.iter().any(|row| row.get_name() == flag);
            assert!(
                has_row || not_settings.contains(&flag),
                "{path} --{flag} needs a row in its `Clearable`"
            );
        }
    }
}
