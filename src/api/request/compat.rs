//! The `compat.*` settings: field names, stage numbers and error statuses of the legacy routes.
//!
//! The legacy platform's documentation gives no field names, so the defaults are assumptions and
//! each can be overridden.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use std::collections::{BTreeMap, BTreeSet};

use crate::api::types::body::parse;
use crate::api::types::problem::Problem;
use crate::model::Stage;

/// The fields of the legacy routes that can be renamed.
pub const FIELDS: [&str; 25] = [
    "appId",
    "uuid",
    "expireTime",
    "delay",
    "url",
    "method",
    "headers",
    "body",
    "timeout",
    "retryCount",
    "retryInterval",
    "sync",
    "code",
    "success",
    "message",
    "data",
    "stage",
    "stageName",
    "k",
    "total",
    "id",
    "shard",
    "current",
    "tasks",
    "next",
];

/// Overrides for the wire format of the legacy routes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Compat {
    /// Whether the legacy routes report errors with an HTTP error status, or always respond with
    /// 200.
    pub status: CompatStatus,
    /// Field name overrides, such as `appId = "app_id"`.
    pub fields: BTreeMap<String, String>,
    /// The numeric codes that legacy responses use for their three task stages.
    pub stages: LegacyStages,
    /// Applications whose tasks are still delivered by the legacy platform. Maps each application
    /// name to the destination that its tasks are forwarded to when they are due.
    pub calls: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CompatStatus {
    /// Errors use the same HTTP status as on the `/v1` routes.
    #[default]
    Http,
    /// The HTTP status is always 200; errors are only reported in the `code` field of the response
    /// body.
    #[serde(rename = "always_200")]
    Always200,
}

/// The numeric codes that legacy responses use for task stages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct LegacyStages {
    pub init: i64,
    pub todo: i64,
    pub done: i64,
}

impl Default for LegacyStages {
    fn default() -> LegacyStages {
        LegacyStages {
            init: 0,
            todo: 1,
            done: 2,
        }
    }
}

impl Compat {
    /// Parses a body that uses the configured field names.
    pub fn parse<T: serde::de::DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, Problem> {
        if self.fields.is_empty() {
            return parse(bytes);
        }
        let fields: BTreeMap<String, Box<RawValue>> = parse(bytes)?;
        let mut renamed = BTreeMap::new();
        for (name, value) in fields {
            let canonical = self
                .fields
                .iter()
                .find(|(_, configured)| **configured == name);
            let canonical = match canonical {
                Some((canonical, _)) => canonical,
                // The settings give this field another name, so reject its default name. Accepting
                // both could silently drop one of the values.
                None if self.fields.contains_key(&name) => {
                    return Err(Problem::invalid(format!("unknown field `{name}`")));
                }
                None => &name,
            };
            renamed.insert(canonical.to_owned(), value);
        }
        let text = serde_json::to_vec(&renamed).unwrap_or_default();
        parse(&text)
    }

    /// Returns the configured name of a field.
    pub fn name<'a>(&'a self, canonical: &'a str) -> &'a str {
        self.fields.get(canonical).map_or(canonical, String::as_str)
    }

    /// Validates the field name overrides.
    pub fn check(&self) -> Result<(), String> {
        for (canonical, name) in &self.fields {
            if !FIELDS.contains(&canonical.as_str()) {
                return Err(format!(
                    "compat.fields.{canonical}: unknown field; expected one of {}",
                    FIELDS.join(", ")
                ));
            }
            if name.is_empty() {
                return Err(format!("compat.fields.{canonical}: must not be empty"));
            }
        }
        let mut names = BTreeSet::new();
        match FIELDS.iter().find(|field| !names.insert(self.name(field))) {
            Some(field) => Err(format!(
                "compat.fields: `{}` is used for two fields",
                self.name(field)
            )),
            None => Ok(()),
        }
    }

    /// Returns the number and name that the legacy routes report for a task stage.
    pub fn stage(&self, stage: Stage) -> (i64, &'static str) {
        match stage {
            Stage::Scheduled => (self.stages.init, "INIT"),
            Stage::Triggered | Stage::Running | Stage::Accepted | Stage::Retrying => {
                (self.stages.todo, "TODO")
            }
            Stage::Done | Stage::Dead | Stage::Cancelled => (self.stages.done, "DONE"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::legacy::task_format::LegacyTaskKey;

    #[test]
    fn fields_are_renamed() {
        let compat = Compat {
            fields: [("appId".to_owned(), "app_id".to_owned())].into(),
            ..Compat::default()
        };
        let name: LegacyTaskKey = compat.parse(br#"{"app_id":"shop","uuid":"u"}"#).unwrap();
        assert_eq!(name.app_id, "shop");
        assert!(compat.check().is_ok());
        let unknown_field = Compat {
            fields: [("app".to_owned(), "x".to_owned())].into(),
            ..Compat::default()
        };
        assert!(
            unknown_field
                .check()
                .unwrap_err()
                .contains("compat.fields.app")
        );
        assert!(
            compat
                .parse::<LegacyTaskKey>(br#"{"appId":"a","uuid":"u"}"#)
                .is_err(),
            "the default name must be rejected after renaming"
        );
        let duplicate = Compat {
            fields: [("appId".to_owned(), "uuid".to_owned())].into(),
            ..Compat::default()
        };
        assert!(duplicate.check().unwrap_err().contains("`uuid`"));
    }

    #[test]
    fn field_names_can_be_swapped() {
        let swap = |a: &str, b: &str| (a.to_owned(), b.to_owned());
        let compat = Compat {
            fields: [swap("appId", "uuid"), swap("uuid", "appId")].into(),
            ..Compat::default()
        };
        assert!(compat.check().is_ok());
        let name: LegacyTaskKey = compat.parse(br#"{"uuid":"shop","appId":"u"}"#).unwrap();
        assert_eq!((name.app_id.as_str(), name.uuid.as_str()), ("shop", "u"));
    }

    #[test]
    fn maps_stages_to_legacy_names() {
        let compat = Compat::default();
        assert_eq!(compat.stage(Stage::Scheduled), (0, "INIT"));
        assert_eq!(compat.stage(Stage::Retrying), (1, "TODO"));
        assert_eq!(compat.stage(Stage::Dead), (2, "DONE"));
    }
}
