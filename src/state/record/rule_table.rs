//! The parsed notification rules and their state, derived from the memos.

use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::Memo;
use crate::model::{NotificationRule, RuleId, RuleStatus, Streak};

/// A rule with its state. Cheap to clone, so that it can be evaluated without the state lock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActiveRule {
    /// The log index of the rule's last change.
    pub version: u64,
    pub rule: Arc<NotificationRule>,
    pub status: Arc<RuleStatus>,
    /// By the names in `Alert::Failures`.
    pub streaks: Arc<BTreeMap<String, Streak>>,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct RuleTable {
    /// By application and name.
    rules: BTreeMap<Arc<str>, BTreeMap<Arc<str>, ActiveRule>>,
    /// The number of streaks of all rules.
    pub streaks: usize,
}

fn parse<T: DeserializeOwned>(memo: Option<&Memo>) -> Option<T> {
    serde_json::from_str(&memo?.text).ok()
}

impl RuleTable {
    pub fn get(&self, id: &RuleId) -> Option<&ActiveRule> {
        self.rules.get(&id.app)?.get(&id.name)
    }

    /// Returns the applications that have rules, in order.
    pub fn apps(&self) -> impl Iterator<Item = &Arc<str>> {
        self.rules.keys()
    }

    pub fn of_app<'a>(
        &'a self,
        app: &str,
    ) -> impl Iterator<Item = (RuleId, &'a ActiveRule)> + use<'a> {
        let found = self.rules.get_key_value(app).into_iter();
        found.flat_map(|(app, rules)| {
            rules.iter().map(|(name, active)| {
                let app = app.clone();
                let name = name.clone();
                (RuleId { app, name }, active)
            })
        })
    }

    /// Returns the rules of `app`, and those for all applications.
    pub fn watching<'a>(
        &'a self,
        app: &str,
    ) -> impl Iterator<Item = (RuleId, &'a ActiveRule)> + use<'a> {
        self.of_app(app).chain(self.of_app(RuleId::ALL_APPS))
    }

    /// Applies a written or deleted memo. A rule's memos may come in any order.
    pub fn update(&mut self, name: &str, memo: Option<&Memo>) {
        if let Some((id, _)) = RuleId::of_memo(name, RuleId::RULE_PREFIX) {
            self.edit(&id, |active| {
                active.version = memo.map_or(0, |memo| memo.version);
                active.rule = parse(memo).unwrap_or_default();
            });
        } else if let Some((id, schedule)) = RuleId::of_memo(name, RuleId::STATE_PREFIX) {
            self.edit(&id, |active| match schedule {
                None => active.status = parse(memo).unwrap_or_default(),
                Some(schedule) => {
                    let streaks = Arc::make_mut(&mut active.streaks);
                    streaks.remove(schedule);
                    streaks.extend(parse(memo).map(|streak| (schedule.to_owned(), streak)));
                }
            });
        }
    }

    fn edit(&mut self, id: &RuleId, change: impl FnOnce(&mut ActiveRule)) {
        let rules = self.rules.entry(id.app.clone()).or_default();
        let active = rules.entry(id.name.clone()).or_default();
        self.streaks -= active.streaks.len();
        change(active);
        self.streaks += active.streaks.len();
        if active.version == 0 && *active == ActiveRule::default() {
            rules.remove(&id.name);
        }
        if rules.is_empty() {
            self.rules.remove(&id.app);
        }
    }
}
