//! Explains a schedule that has several kinds of timing. A flag adds its kind to the others, whereas
//! users often expect it to replace them.

use crate::cli::json_path;
use crate::cli::unitless::{crons_with_units, interval_with_units};

/// One kind of timing in a definition.
struct Timing {
    flag: &'static str,
    /// The flags that would set it, such as `--every 10m`.
    spelling: String,
}

/// The kinds of timing of a definition that has more than one.
pub struct MixedTiming {
    kinds: Vec<Timing>,
    /// The flags of the kinds that the command line did not ask for.
    kept: Vec<&'static str>,
}

impl MixedTiming {
    /// Returns `None` unless `definition` has several kinds, and one of them was `given` as a flag.
    pub fn find(definition: &str, given: &[&str]) -> Option<MixedTiming> {
        let crons = json_path::get(definition, "crons").unwrap_or_default();
        let crons =
            crons_with_units(&serde_json::from_str::<Vec<String>>(crons).unwrap_or_default());
        let crons = Vec::from_iter(crons.iter().map(|cron| format!("--cron '{cron}'")));
        let mut kinds = Vec::new();
        if !crons.is_empty() {
            kinds.push(Timing {
                flag: "cron",
                spelling: crons.join(" "),
            });
        }
        for (flag, field) in [
            ("every", "every"),
            ("at", "at"),
            ("fixed-delay", "fixed_delay"),
        ] {
            if let Some(value) = json_path::get(definition, field) {
                let value = value.trim_matches('"');
                let value = if flag == "at" {
                    value.to_owned()
                } else {
                    interval_with_units(value)
                };
                kinds.push(Timing {
                    flag,
                    spelling: format!("--{flag} {value}"),
                });
            }
        }
        let kept = kinds
            .iter()
            .map(|kind| kind.flag)
            .filter(|flag| !given.contains(flag))
            .collect();
        (kinds.len() > 1 && !given.is_empty()).then_some(MixedTiming { kinds, kept })
    }

    /// Says what the schedule runs on after the change, and how to remove the rest.
    pub fn warning(&self, id: &str, dry_run: bool) -> String {
        let runs = if dry_run { "would run" } else { "now runs" };
        let remedy = if self.kept.is_empty() {
            let choices = Vec::from_iter(
                self.kinds
                    .iter()
                    .map(|kind| format!("--clear {}", kind.flag)),
            );
            format!(
                "to remove one, use `horolog schedule update {id}` with {}",
                choices.join(" or ")
            )
        } else {
            let kept = self.kept.join(",");
            format!(
                "to remove the earlier timing, use `horolog schedule update {id} --clear {kept}`"
            )
        };
        format!(
            "{id} {runs} on {}; {remedy}",
            self.spellings().join(" and also on ")
        )
    }

    /// Says how to switch to or from a fixed delay, which the server refuses to combine.
    pub fn conflict(&self) -> Option<String> {
        let has_fixed_delay = self.kinds.iter().any(|kind| kind.flag == "fixed-delay");
        (has_fixed_delay && !self.kept.is_empty()).then(|| {
            let kinds = self.spellings().join(" and ");
            format!(
                "{kinds} cannot be combined; add --clear {} to switch",
                self.kept.join(",")
            )
        })
    }

    fn spellings(&self) -> Vec<&str> {
        self.kinds
            .iter()
            .map(|kind| kind.spelling.as_str())
            .collect()
    }
}
