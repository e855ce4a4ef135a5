//! Reads notification rules, and the backlogs that they watch.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::model::limits::ALERT_ERROR_BYTES_MAX;
use crate::model::{
    FailedTask, Key, Paused, RoutingDestination, RoutingFields, RuleId, Task, Time,
    is_notification, shorten,
};
use crate::state::apply::State;
use crate::state::record::rule_table::ActiveRule;
use crate::state::store::StoreResult;
use crate::state::table::flows::{ResidentBacklog, app_scopes};

impl State {
    pub(crate) fn notification_rule(&self, id: &RuleId) -> Option<&ActiveRule> {
        self.memos.rules().get(id)
    }

    /// Returns the rules of the applications that `is_wanted` accepts, by application and name.
    pub(crate) fn notification_rules(
        &self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Vec<(RuleId, ActiveRule)> {
        let rules = self.memos.rules();
        let apps = rules.apps().filter(|app| is_wanted(app));
        let found = apps.flat_map(|app| rules.of_app(app));
        found.map(|(id, active)| (id, active.clone())).collect()
    }

    /// Returns whether the rules of `app` wait because a restore has paused what they watch.
    pub(crate) fn are_rules_held(&self, app: &str) -> bool {
        if app != RuleId::ALL_APPS {
            return self.is_held_by_restore(app);
        }

        // Rules for all applications wait only for the pauses that `backup resume` lifts. An
        // operator's own pause must not silence the alerts of the other applications. Nor must the
        // pause of `*` that a restore by 0.2.0 has left behind.
        self.restore_pauses().any(|app| &**app != RuleId::ALL_APPS)
    }

    /// Returns the applications whose pause a restore has made, and no operator has renewed.
    pub(crate) fn restore_pauses(&self) -> impl Iterator<Item = &Arc<str>> {
        self.paused_apps()
            .filter(|(app, pause)| {
                &*pause.by == State::RESTORE_ACTOR && self.is_held_by_restore(app)
            })
            .map(|(app, _)| app)
    }

    /// Describes the latest task with `key` whose attempt has failed.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub(crate) fn failed_task(&self, key: &Key) -> StoreResult<FailedTask> {
        let histories = self.histories(key)?;
        let rows = histories
            .iter()
            .flat_map(|history| history.rows.iter().rev());
        let failed = rows
            .filter_map(|row| row.end.as_ref())
            .find(|end| end.error.is_some());
        let response = failed.and_then(|end| end.answer.as_deref());
        let live = histories.first().filter(|history| !history.purged);
        let fields = live.and_then(|history| RoutingFields::of(&history.task.spec));
        let url = fields.as_ref().and_then(|fields| match fields.destination {
            RoutingDestination::Url(url) => url.split(['?', '#']).next(),
            _ => None,
        });
        let labels = fields.iter().flat_map(|fields| &fields.labels);
        Ok(FailedTask {
            url: url.map(|url| shorten(url, ALERT_ERROR_BYTES_MAX)),
            labels: labels
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            response: response.map(|text| shorten(text, ALERT_ERROR_BYTES_MAX)),
            message: (failed.and_then(|end| end.message()))
                .map(|text| shorten(&text, ALERT_ERROR_BYTES_MAX)),
        })
    }

    pub(crate) fn rules_with_delivery_errors(&self) -> usize {
        let rules = self.notification_rules(|_| true).into_iter();
        rules
            .filter(|(_, active)| active.status.undelivered.is_some())
            .count()
    }

    /// Returns the pause of a task's application, unless the task ignores it.
    pub(crate) fn pause_of(&self, task: &Task) -> Option<&Paused> {
        let app = &task.key.app;
        (self.paused(app)).filter(|_| !is_notification(&task.spec) || self.is_held_by_restore(app))
    }

    /// Returns the input of [`State::measure_backlog`] for the applications `named`. With `others`,
    /// adds those whose tasks have waited longest.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub(crate) fn app_backlogs(
        &self,
        named: &BTreeSet<Arc<str>>,
        others: bool,
    ) -> StoreResult<BTreeMap<Arc<str>, ResidentBacklog>> {
        self.table.app_backlogs(named, others, self.backlog_end())
    }

    /// Returns the number of an application's due tasks that have not started, apart from its
    /// notifications, and their earliest due time.
    ///
    /// # Errors
    /// The store cannot be read; the node must stop.
    pub(crate) fn measure_backlog(
        &self,
        app: &Arc<str>,
        resident: ResidentBacklog,
    ) -> StoreResult<(u64, Option<Time>)> {
        let scopes = app_scopes(app);
        let tasks = self.table.backlog_of(&scopes)? + resident.triggered;
        Ok((tasks, self.oldest_of(resident, &scopes)?))
    }
}
