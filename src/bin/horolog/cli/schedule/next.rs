//! `horolog schedule next`: computes the next occurrences of cron expressions without a server, or
//! asks the server for those of a schedule.

use anyhow::{Result, bail, ensure};
use clap::Args;
use http::StatusCode;
use serde_json::{Value, json};

use super::id::schedule_path;
use super::upcoming::print_upcoming_runs;
use super::zone::zone_in_crons;
use crate::cli::UsageError;
use crate::cli::client::{ApiClient, ClientArgs, is_rejected};
use crate::cli::flags::time::{TimeFlag, resolve_optional};
use crate::cli::output::table::enable_wide;
use crate::cli::output::{print_data, print_note, print_table};
use horolog::api::response_types::{JumpView, OpenEnum};
use horolog::calendar::{
    DayRule, DstPolicy, Effect, Gap, Jump, OverlapRule, Plan, PlanError, PlanSpec, Reading,
    SixFields, preview, tz_version,
};
use horolog::model::{Clock, Span, Time, schedule_id};
use horolog::node::SystemClock;

/// How far ahead DST transitions are shown.
const DST_HORIZON: Span = Span::days(366);

#[derive(Debug, Args)]
pub struct NextArgs {
    /// The id of a schedule, or cron expressions such as '0 30 9 ? * MON-FRI'. Several expressions
    /// are combined into one schedule.
    #[arg(required = true, value_name = "EXPR|ID")]
    expressions: Vec<String>,
    /// Time zone: an IANA name such as Europe/Berlin, a Windows name, or an offset. Default: UTC.
    #[arg(long)]
    zone: Option<String>,
    /// Dialect of expressions with six or seven fields: quartz, spring or unix.
    #[arg(long, value_parser = parse_dialect, default_value = "quartz")]
    dialect: SixFields,
    /// Number of occurrences to print.
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    count: u16,
    /// Print the occurrences after this time, which may be a local time in the zone. Default: now.
    #[arg(long, value_name = "TIME", value_parser = TimeFlag::parse)]
    from: Option<TimeFlag>,
    /// Daylight saving time policy: gap=skip or gap=after for skipped local times, overlap=once,
    /// overlap=last or overlap=twice for repeated ones.
    #[arg(long, value_name = "gap=…,overlap=…", value_parser = parse_dst, default_value = "gap=skip,overlap=once")]
    dst: DstPolicy,
    /// Schedule name. It is hashed to choose the value of H in a cron expression.
    #[arg(long, default_value = "")]
    name: String,
}

fn parse_dialect(text: &str) -> Result<SixFields> {
    Ok(serde_json::from_value(json!(text))?)
}

/// Parses a DST policy such as `gap=after,overlap=twice`.
pub fn parse_dst(text: &str) -> Result<DstPolicy> {
    let mut dst = DstPolicy::default();
    for part in text.split(',') {
        match part.trim() {
            "gap=skip" => dst.gap = Gap::Skip,
            "gap=after" => dst.gap = Gap::After,
            "overlap=once" => dst.overlap = OverlapRule::Once,
            "overlap=last" => dst.overlap = OverlapRule::Last,
            "overlap=twice" => dst.overlap = OverlapRule::Twice,
            other => {
                bail!(
                    "invalid policy {other:?}: expected gap=skip, gap=after, overlap=once, \
                     overlap=last or overlap=twice"
                );
            }
        }
    }
    Ok(dst)
}

/// Prints the next occurrences and how DST transitions affect them.
///
/// # Errors
/// Fails with [`UsageError`] if an expression or the zone is invalid.
pub async fn print_next_occurrences(args: &NextArgs, remote: &ClientArgs) -> Result<()> {
    if remote.wide {
        enable_wide();
    }
    match args.expressions.as_slice() {
        [id] if is_schedule_id(id) => print_for_schedule(args, id, remote).await,
        _ => print_for_expressions(args, remote.json),
    }
}

/// A cron expression has spaces, unless it is a shortcut such as `@daily`.
fn is_schedule_id(text: &str) -> bool {
    !text.contains(char::is_whitespace)
        && !text.starts_with(['@', '＠'])
        && schedule_id(text).is_ok()
}

async fn print_for_schedule(args: &NextArgs, id: &str, remote: &ClientArgs) -> Result<()> {
    let has_defaults = args.zone.is_none()
        && args.name.is_empty()
        && args.dialect == SixFields::default()
        && args.dst == DstPolicy::default();
    let message = "--zone, --dialect, --dst and --name apply only to cron expressions; to preview a \
                   change to a schedule, use `horolog schedule update --dry-run`";
    ensure!(
        has_defaults,
        UsageError(format!("{id:?} is not a cron expression, and {message}"))
    );
    let server = ApiClient::new(remote)?;
    let schedule = server.get(schedule_path(id)).await.map_err(|error| {
        // A word without a group is more likely to be a mistyped expression, such as `daily`.
        if is_rejected(&error, StatusCode::NOT_FOUND) || !id.contains(['.', '@']) {
            let expected = "a cron expression, such as '0 9 * * *' or @daily";
            UsageError(format!(
                "{id:?} is not {expected}, and cannot be read as a schedule: {error:#}"
            ))
            .into()
        } else {
            error
        }
    })?;
    let next = print_upcoming_runs(&server, &schedule, args.count, args.from).await?;
    if !remote.json && !next.fires.is_empty() {
        next.jumps
            .iter()
            .filter_map(describe_transition)
            .for_each(|note| print_note(&note));
    }
    Ok(())
}

fn print_for_expressions(args: &NextArgs, json: bool) -> Result<()> {
    let usage_error = |e: PlanError| UsageError(e.to_string());
    let spec = PlanSpec {
        crons: args.expressions.clone(),
        dst: args.dst.to_public(),
        ..PlanSpec::default()
    };
    // Interpret the expression with the cron dialect options that a newly created schedule would
    // get.
    let reading = Reading {
        dialect: args.dialect,
        day_rule: DayRule::Cron,
    };
    let zone = spec.kept(args.zone.as_deref()).map_err(usage_error)?.zone;
    let spec = PlanSpec { zone, ..spec };
    let plan = Plan::read(&args.name, &spec, reading)
        .map_err(usage_error)?
        .with_dst(args.dst);
    let zone = args
        .zone
        .clone()
        .or_else(|| zone_in_crons(args.expressions.clone()));
    let from = resolve_optional(args.from, "--from", zone.as_deref())?;
    let from = from.unwrap_or_else(|| SystemClock::default().wall());
    let fires: Vec<Time> = plan.after(from).take(usize::from(args.count)).collect();
    let transitions = preview(&plan, from, DST_HORIZON);
    if json {
        print_data(&to_json(&plan, &spec, args.dst, from, &fires, &transitions).to_string())
    } else {
        print_text(&plan, args.count, &fires, &transitions)
    }
    Ok(())
}

fn to_json(
    plan: &Plan,
    spec: &PlanSpec,
    dst: DstPolicy,
    from: Time,
    fires: &[Time],
    transitions: &[Jump],
) -> Value {
    let fires = fires
        .iter()
        .map(|at| json!({ "at": at, "local": plan.shown(*at), "weekday": plan.weekday(*at) }));
    json!({
        "expressions": spec.crons,
        "dialects": plan.dialects().collect::<Vec<_>>(),
        "zone": plan.zone(),
        "tz_version": tz_version(),
        "dst": dst,
        "from": from,
        "fires": fires.collect::<Vec<_>>(),
        "notes": plan.notes(),
        "jumps": transitions,
    })
}

fn print_text(plan: &Plan, count: u16, fires: &[Time], transitions: &[Jump]) {
    let row = |at: &Time| {
        vec![
            at.to_string(),
            plan.weekday(*at).to_owned(),
            plan.shown(*at),
        ]
    };
    print_table(&["time", "day", "local time"], fires.iter().map(row));
    if fires.len() < usize::from(count) {
        print_note("no further occurrences");
    }
    plan.notes().iter().for_each(|note| print_note(note));
    let transitions = transitions.iter().cloned().map(JumpView::from);
    for note in transitions.filter_map(|transition| describe_transition(&transition)) {
        print_note(&note);
    }
    print_note(&format!("time zone data {}", tz_version()));
}

/// Describes the effect of a DST transition in one sentence, unless only a newer server knows it.
fn describe_transition(transition: &JumpView) -> Option<String> {
    let OpenEnum::Known(effect) = &transition.effect else {
        return None;
    };
    let (change, effect) = match effect {
        Effect::Skipped => ("skips", "will be skipped"),
        Effect::MovedToEnd => ("skips", "will fire once, at the end of the gap"),
        Effect::FiresOnce => ("repeats", "will fire only once"),
        Effect::FiresTwice => ("repeats", "will fire both times"),
    };
    let more = match transition.count - transition.times.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    Some(format!(
        "at {} the clock {change} {} to {}, so {}{more} ({}) {effect}",
        transition.at,
        transition.wall_from,
        transition.wall_to,
        transition.times.join(", "),
        transition.member
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_dst_policies() {
        let after = DstPolicy {
            gap: Gap::After,
            overlap: OverlapRule::Once,
        };
        assert_eq!(parse_dst("gap=after").unwrap(), after);
        let both = DstPolicy {
            gap: Gap::After,
            overlap: OverlapRule::Twice,
        };
        assert_eq!(parse_dst("overlap=twice, gap=after").unwrap(), both);
        for bad in ["", "gap", "gap=twice", "gap=skip,", "overlap=never"] {
            assert!(
                parse_dst(bad)
                    .unwrap_err()
                    .to_string()
                    .contains("expected gap=skip"),
                "{bad}"
            );
        }
    }
}
