//! Reference model of calendars and the times that they exclude. Occurrences that were planned with
//! an outdated version of a calendar are ignored.

use serde_json::Value;

use super::super::{EntryInfo, Model};
use crate::check::json_helpers::timestamp_ms;

impl Model {
    pub(super) fn apply_fire_observed(&mut self, at: EntryInfo, event: &Value) {
        let now = timestamp_ms(&event["now"]).unwrap_or(at.now);
        for observed in event["stretches"].as_array().into_iter().flatten() {
            let mut memos = observed["memos"].as_array().into_iter().flatten();
            let is_current = |memo: &Value| {
                let known = self.memo_versions.get(memo[0].as_str().unwrap_or_default());
                memo[1].as_u64() == Some(known.copied().unwrap_or(0))
            };
            if memos.all(is_current) {
                self.apply_range(at, now, &observed["stretch"], &observed["excluded"]);
            }
        }
    }

    /// Applies a write to a named memo, such as a calendar. It takes effect only if the
    /// memo has the version number that the event expects.
    pub(in super::super) fn write_memo(&mut self, at: EntryInfo, event: &Value) {
        let name = event["name"].as_str().unwrap_or_default();
        let known = self.memo_versions.get(name).copied().unwrap_or(0);
        if event["if_version"].as_u64() != Some(known) {
            return;
        }
        if event["text"].is_null() {
            self.memo_versions.remove(name)
        } else {
            self.memo_versions.insert(name.to_owned(), at.index)
        };
        let text = event["text"].as_str();
        self.update_policy(name, text.and_then(|text| serde_json::from_str(text).ok()));
        if let Some(calendar) = name.strip_prefix("calendar.") {
            let decided = (at.index, calendar.to_owned(), "keepmemo".to_owned());
            self.schedule_events.insert(decided);
        }
    }
}
