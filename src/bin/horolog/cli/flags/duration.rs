//! Warns about durations without a unit, in any flag of any command.

use clap::{Arg, ArgMatches, Command};
use serde_json::json;
use std::any::TypeId;

use crate::cli::unitless::{check_cron, check_duration, check_request};
use horolog::model::Span;

/// Returns the warnings for a parsed command line.
pub fn unitless_warnings(command: &Command, matches: &ArgMatches) -> Vec<String> {
    let mut warnings = Vec::new();
    for arg in command.get_arguments() {
        let values = matches.try_get_raw(arg.get_id().as_str()).ok().flatten();
        for value in values.into_iter().flatten() {
            warnings.extend(check(arg, &value.to_string_lossy()));
        }
    }
    if let Some((name, matches)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        warnings.extend(unitless_warnings(command, matches));
    }
    warnings
}

/// Returns whether a flag is parsed as a duration, or is called one in the help.
pub(super) fn is_duration(arg: &Arg) -> bool {
    arg.get_value_parser().type_id() == TypeId::of::<Span>()
        || matches!(value_name(arg), "DURATION" | "DURATION,…")
}

pub(super) fn value_name(arg: &Arg) -> &str {
    let name = arg.get_value_names().and_then(<[_]>::first);
    name.map_or("", |name| name.as_str())
}

fn check(arg: &Arg, value: &str) -> Vec<String> {
    let flag = arg
        .get_long()
        .map_or("the expression".to_owned(), |long| format!("--{long}"));
    if is_duration(arg) {
        return Vec::from_iter(check_duration(&flag, value));
    }
    if value_name(arg).starts_with("EXPR") {
        return Vec::from_iter(check_cron(&flag, value));
    }
    if !value.trim_start().starts_with('{') {
        return Vec::new();
    }
    // `--set` takes a whole request. Any other JSON is the field that the flag is named after.
    let request = match arg.get_id().as_str() {
        "set" => value.trim().to_owned(),
        field => format!("{{{}:{value}}}", json!(field)),
    };
    let fields = check_request(&request).into_iter();
    fields
        .map(|field| format!("{flag}: {}", field.warning))
        .collect()
}
