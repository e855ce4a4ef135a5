//! Tests of the calendar module's public API, and shared test helpers.

mod dialects;
mod differential;
mod dst;
mod expressions;
mod named_calendars;
mod oracle;
mod previews;

use super::*;
use crate::model::Time;

fn time(text: &str) -> Time {
    Time::parse(text).unwrap()
}

fn plan(spec: &PlanSpec) -> Plan {
    Plan::parse("group.name", spec).unwrap_or_else(|e| panic!("{e}"))
}

/// Parses one expression in a zone, with the default DST policy.
fn cron(expression: &str, zone: &str) -> Plan {
    plan(&PlanSpec::cron(expression).in_zone(zone))
}

/// Returns the error message for an invalid expression.
fn parse_error(expression: &str) -> String {
    let result = Plan::parse("group.name", &PlanSpec::cron(expression));
    result.expect_err(expression).to_string()
}

/// Returns the next `n` occurrences as local times with offset.
fn next_local_times(plan: &Plan, after: &str, n: usize) -> Vec<String> {
    let next = plan.after(time(after)).take(n);
    next.map(|at| local_time(plan, at)).collect()
}

fn local_time(plan: &Plan, at: Time) -> String {
    plan.shown(at).split('[').next().unwrap().to_owned()
}
