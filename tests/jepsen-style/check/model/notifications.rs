//! Reference model of the rule that `clients/alerter.rs` sets, written from
//! docs/reference/notifications.md. Checks invariant I-46: an alert fires and ends in turn, and
//! only for cause.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

use super::super::json_helpers::{number, text};
use super::{EntryInfo, Model, ModelTask};
use crate::clients::alerter::{APP, FAILURES, is_notification};

const RULE_MEMO: &str = "secret.rule.watched/ops";

#[derive(Default)]
pub struct RuleState {
    sent: u64,
    firing: BTreeSet<String>,
    /// By the last segment of the target URL, and under the empty name for all tasks.
    streaks: BTreeMap<String, Streak>,
}

#[derive(Default)]
struct Streak {
    count: u64,
    /// Whether the streak has been long enough since the last recovery.
    may_fire: bool,
    /// Whether a task has succeeded since it became long enough.
    may_recover: bool,
}

impl Streak {
    fn succeed(&mut self) {
        self.count = 0;
        self.may_recover = self.may_fire;
    }

    /// Returns whether the streak is long enough to fire.
    fn fail(&mut self) -> bool {
        self.count += 1;
        self.may_fire |= self.count >= FAILURES;
        self.count >= FAILURES
    }
}

impl Model {
    pub(super) fn forget_deleted_rule(&mut self) {
        if !self.memo_versions.contains_key(RULE_MEMO) {
            self.rule = RuleState::default();
        }
    }

    pub(super) fn count_outcome(&mut self, seq: u64, stage: &str) {
        let ModelTask { key, policy, .. } = &self.tasks[&seq];
        if key.0 != APP || is_notification(key) || !self.memo_versions.contains_key(RULE_MEMO) {
            return;
        }
        // A failure counts for all tasks only while its target is below the threshold.
        for name in [last_segment(&policy.url), ""] {
            let streak = self.rule.streaks.entry(name.to_owned()).or_default();
            match stage {
                "done" => streak.succeed(),
                "dead" if streak.fail() => return,
                _ => {}
            }
        }
    }

    pub(super) fn notify(&mut self, at: EntryInfo, event: &Value) {
        let rule = &mut self.rule;
        let is_current = self.memo_versions.get(RULE_MEMO) == Some(&number(&event["version"]));
        if !is_current || event["number"] != rule.sent {
            return;
        }
        rule.sent += 1;
        let alert = event["alert"].to_string();
        let fires = event["firing"] == true;
        let mut is_valid = rule.firing.contains(&alert) != fires;
        if let Some(name) = event["alert"]["failures"].as_str() {
            let streak = rule
                .streaks
                .entry(last_segment(name).to_owned())
                .or_default();
            if fires {
                is_valid &= streak.may_fire;
            } else {
                is_valid &= streak.may_recover;
                streak.may_fire = streak.count >= FAILURES;
                streak.may_recover = false;
            }
        }
        if !is_valid {
            let index = at.index;
            let change = if fires { "fires" } else { "ends" };
            (self.violations).push(format!(
                "I-46: index {index}: {alert} {change} again or without cause"
            ));
        }
        super::set_contains(&mut rule.firing, alert, fires);
        let key = (
            APP.to_owned(),
            text(&event["submit"]["key"]["id"]).to_owned(),
        );
        self.submit(at, &key, &event["submit"]);
    }
}

fn last_segment(url: &str) -> &str {
    url.rsplit('/').next().unwrap_or_default()
}
