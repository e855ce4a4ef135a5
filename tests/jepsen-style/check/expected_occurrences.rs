//! Computes the times at which a schedule should fire, without using the product's code. Supports
//! only the few simple interval and cron expressions that the test workloads use.

use serde_json::Value;
use std::collections::BTreeSet;

use super::json_helpers::{duration_ms, timestamp_ms};

/// A supported form of schedule expression.
enum Recurrence {
    /// Every `period` milliseconds since the Unix epoch, offset by `phase`.
    Every {
        period: u64,
        phase: u64,
    },
    /// At these seconds of every minute.
    Seconds(BTreeSet<u64>),
    At(u64),
}

/// Returns the occurrences of `plan` in `(from, until]`, or `None` if the plan uses an unsupported
/// form.
pub fn occurrences_between(plan: &Value, from: u64, until: u64) -> Option<BTreeSet<u64>> {
    // The schedule fields that this function supports. Calendars can be ignored, because a time
    // that a calendar excludes still counts as an occurrence and gets a run history entry.
    const SUPPORTED_FIELDS: [&str; 12] = [
        "crons",
        "every",
        "at",
        "zone",
        "dst",
        "exclude",
        "calendars",
        "max_runs",
        "max_runs_scope",
        "delete_when_finished",
        "jitter",
        "pause_after_failures",
    ];
    let fields = plan.as_object()?;
    let mut excludes = plan["exclude"].as_object().into_iter().flatten();
    let excludes = excludes.any(|(_, list)| list.as_array().is_some_and(|list| !list.is_empty()));
    if fields
        .keys()
        .any(|name| !SUPPORTED_FIELDS.contains(&name.as_str()))
        || excludes
    {
        return None;
    }
    let mut all = BTreeSet::new();
    let crons = plan["crons"].as_array().into_iter().flatten();
    let texts = crons.map(|cron| cron.as_str());
    let mut forms = texts
        .map(|cron| cron.and_then(parse_cron))
        .collect::<Option<Vec<Recurrence>>>()?;
    if let Some(text) = plan["every"].as_str() {
        forms.push(parse_interval(text)?);
    }
    if !plan["at"].is_null() {
        forms.push(Recurrence::At(timestamp_ms(&plan["at"])?));
    }
    for form in forms {
        match form {
            Recurrence::Every { period, phase } => {
                let first = (from + 1 + period - phase).div_ceil(period) * period + phase - period;
                all.extend((first..=until).step_by(period as usize));
            }
            Recurrence::Seconds(seconds) => {
                let second = (from + 1).div_ceil(1_000) * 1_000;
                let each = (second..=until).step_by(1_000);
                all.extend(each.filter(|at| seconds.contains(&(at / 1_000 % 60))));
            }
            Recurrence::At(at) => all.extend((at > from && at <= until).then_some(at)),
        }
    }
    Some(all)
}

/// Parses `@every 2s`, or a Quartz expression that restricts only the seconds.
fn parse_cron(text: &str) -> Option<Recurrence> {
    if let Some(period) = text.strip_prefix("@every ") {
        return parse_interval(period);
    }
    let (seconds, rest) = text.split_once(' ')?;
    if rest != "* * * * ?" {
        return None;
    }
    let number = |text: &str| text.parse::<u64>().ok().filter(|n| *n < 60);
    let seconds = match seconds.split_once('/') {
        Some((first, step)) => {
            let first = if first == "*" { 0 } else { number(first)? };
            (first..60).step_by(number(step)?.max(1) as usize).collect()
        }
        None => seconds.split(',').map(number).collect::<Option<_>>()?,
    };
    Some(Recurrence::Seconds(seconds))
}

/// Parses an interval such as `2s` or `2s phase 300ms`.
fn parse_interval(text: &str) -> Option<Recurrence> {
    let (period, phase) = match text.split_once(" phase ") {
        Some((period, phase)) => (period, duration_ms(&phase.into())?),
        None => (text, 0),
    };
    let period = duration_ms(&period.into()).filter(|period| *period > phase)?;
    Some(Recurrence::Every { period, phase })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn computes_occurrences_of_each_form() {
        let occurrences = |plan: Value, from, until| {
            let all = occurrences_between(&plan, from, until).map(Vec::from_iter);
            all.unwrap_or_else(|| vec![0])
        };
        assert_eq!(
            occurrences(json!({ "every": "2s" }), 2_000, 6_500),
            [4_000, 6_000]
        );
        let phased = json!({ "every": "2s phase 300ms", "zone": "UTC" });
        assert_eq!(occurrences(phased.clone(), 2_300, 6_300), [4_300, 6_300]);
        assert_eq!(occurrences(phased, 200, 2_299), [300]);
        let cron = json!({ "crons": ["*/20 * * * * ?", "@every 45s"], "at": 61_001 });
        assert_eq!(
            occurrences(cron, 20_000, 90_000),
            [40_000, 45_000, 60_000, 61_001, 80_000, 90_000]
        );
        let from = json!({ "crons": ["50/7 * * * * ?"] });
        assert_eq!(occurrences(from, 0, 60_000), [50_000, 57_000]);
        for unsupported in [
            json!({ "crons": ["0 0 9 * * ?"] }),
            json!({ "every": "2s", "start": 5 }),
            json!({ "every": "2s", "exclude": { "weekdays": ["SUN"] } }),
        ] {
            assert_eq!(
                occurrences_between(&unsupported, 0, 9),
                None,
                "{unsupported}"
            );
        }
    }
}
