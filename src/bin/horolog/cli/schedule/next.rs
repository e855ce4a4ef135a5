//! `horolog schedule next`: computes the next occurrences of cron expressions without a server.

use anyhow::{Result, bail};
use clap::Args;
use serde_json::{Value, json};

use crate::cli::UsageError;
use crate::cli::output::{print_data, print_note, print_table};
use horolog::calendar::{
    DayRule, DstPolicy, Effect, Gap, Jump, OverlapRule, Plan, PlanError, PlanSpec, Reading,
    SixFields, preview, tz_version,
};
use horolog::model::{Clock, Span, Time};
use horolog::node::SystemClock;

/// How far ahead DST transitions are shown.
const DST_HORIZON: Span = Span::days(366);

#[derive(Debug, Args)]
pub struct NextArgs {
    /// Cron expressions, such as '0 30 9 ? * MON-FRI'. Several are combined into one schedule.
    #[arg(required = true, value_name = "EXPR")]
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
    /// Print the occurrences after this time. Default: now.
    #[arg(long, value_name = "TIME", value_parser = Time::parse)]
    from: Option<Time>,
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
pub fn print_next_occurrences(args: &NextArgs, json: bool) -> Result<()> {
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
    let from = args.from.unwrap_or_else(|| SystemClock::default().wall());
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
    for transition in transitions {
        print_note(&describe_transition(transition));
    }
    print_note(&format!("time zone data {}", tz_version()));
}

/// Describes the effect of a DST transition in one sentence.
fn describe_transition(transition: &Jump) -> String {
    let (change, effect) = match transition.effect {
        Effect::Skipped => ("skips", "will be skipped"),
        Effect::MovedToEnd => ("skips", "will fire once, at the end of the gap"),
        Effect::FiresOnce => ("repeats", "will fire only once"),
        Effect::FiresTwice => ("repeats", "will fire both times"),
    };
    let more = match transition.count - transition.times.len() {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    format!(
        "at {} the clock {change} {} to {}, so {}{more} ({}) {effect}",
        transition.at,
        transition.wall_from,
        transition.wall_to,
        transition.times.join(", "),
        transition.member
    )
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
