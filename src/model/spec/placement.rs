//! Placement policies, which choose the node that executes an attempt. The shard's owner remains in
//! charge of the task wherever the attempt runs.

use bincode::{Decode, Encode};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::fmt;
use std::str::FromStr;

use crate::model::primitives::limits::LABEL_BYTES_MAX;

/// The policy for choosing the node that executes an attempt.
///
/// The text form is `owner`, `round_robin`, `random`, `hash`, `leader`, `broadcast` or
/// `label:NAME=VALUE`. In a task's JSON, a label is written `{ "label": "NAME=VALUE" }`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub enum Placement {
    /// The node that owns the task's shard, or the least loaded node if that node is overloaded.
    #[default]
    Owner,
    /// Each live node in turn.
    RoundRobin,
    /// A randomly chosen live node.
    Random,
    /// The same node for the same task, as long as the set of live nodes is unchanged.
    Hash,
    /// The leader only.
    Leader,
    /// Every live node. The attempt ends when all nodes have finished, and fails if any of them
    /// fails.
    Broadcast,
    /// The least loaded live node that has this label.
    Label { name: String, value: String },
}

/// An invalid placement.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a valid placement; expected owner, round_robin, random, hash, leader, \
     broadcast, or a node label: {{ \"label\": \"NAME=VALUE\" }} in a task, label:NAME=VALUE in \
     a setting"
)]
pub struct PlacementError(pub String);

const PLACEMENT_NAMES: [(&str, Placement); 6] = [
    ("owner", Placement::Owner),
    ("round_robin", Placement::RoundRobin),
    ("random", Placement::Random),
    ("hash", Placement::Hash),
    ("leader", Placement::Leader),
    ("broadcast", Placement::Broadcast),
];

impl Placement {
    /// Parses a node label of the form `NAME=VALUE`.
    ///
    /// # Errors
    /// Fails if there is no `=`, or if the name or the value is empty or too long.
    pub fn label(text: &str) -> Result<Placement, PlacementError> {
        let is_valid_length = |part: &&str| (1..=LABEL_BYTES_MAX).contains(&part.len());
        let pair = text.split_once('=').map(|(n, v)| (n.trim(), v.trim()));
        match pair.filter(|(name, value)| is_valid_length(name) && is_valid_length(value)) {
            Some((name, value)) => Ok(Placement::Label {
                name: name.to_owned(),
                value: value.to_owned(),
            }),
            None => Err(PlacementError(text.to_owned())),
        }
    }

    fn name(&self) -> Option<&'static str> {
        let named = PLACEMENT_NAMES
            .iter()
            .find(|(_, placement)| placement == self);
        named.map(|(name, _)| *name)
    }

    fn from_name(text: &str) -> Option<Placement> {
        let named = PLACEMENT_NAMES.iter().find(|(name, _)| *name == text);
        named.map(|(_, placement)| placement.clone())
    }
}

impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Placement::Label { name, value } => write!(f, "label:{name}={value}"),
            other => f.write_str(other.name().unwrap_or_default()),
        }
    }
}

impl FromStr for Placement {
    type Err = PlacementError;

    fn from_str(text: &str) -> Result<Placement, PlacementError> {
        match text.strip_prefix("label:") {
            Some(pair) => Placement::label(pair),
            None => Placement::from_name(text).ok_or_else(|| PlacementError(text.to_owned())),
        }
    }
}

/// The JSON representation of a placement: a name or a label object.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum PlacementJson {
    Name(String),
    Labelled(LabelJson),
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct LabelJson {
    label: String,
}

impl Serialize for Placement {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let json = match self {
            Placement::Label { name, value } => PlacementJson::Labelled(LabelJson {
                label: format!("{name}={value}"),
            }),
            other => PlacementJson::Name(other.to_string()),
        };
        json.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Placement {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Placement, D::Error> {
        let json = PlacementJson::deserialize(deserializer)
            .map_err(|_| de::Error::custom(PlacementError("this".into())))?;
        let placement = match &json {
            PlacementJson::Name(name) => name.parse(),
            PlacementJson::Labelled(LabelJson { label }) => Placement::label(label),
        };
        placement.map_err(de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trips_through_text_and_json() {
        let mut all: Vec<Placement> = PLACEMENT_NAMES
            .iter()
            .map(|(_, placement)| placement.clone())
            .collect();
        all.push(Placement::label("gpu=yes").unwrap());
        for placement in all {
            assert_eq!(placement.to_string().parse(), Ok(placement.clone()));
            let json = serde_json::to_string(&placement).unwrap();
            assert_eq!(serde_json::from_str::<Placement>(&json).unwrap(), placement);
        }
        let labelled: Placement = serde_json::from_str(r#"{"label":"zone = a=b"}"#).unwrap();
        assert_eq!(labelled.to_string(), "label:zone=a=b");
    }

    #[test]
    fn error_lists_valid_placements() {
        for text in [
            r#""master""#,
            r#"{"label":"gpu"}"#,
            r#"{"label":"=yes"}"#,
            r#"{"label":"gpu="}"#,
            r#"{"label":"a=b","x":1}"#,
            "7",
        ] {
            let error = serde_json::from_str::<Placement>(text).unwrap_err();
            assert!(error.to_string().contains("round_robin"), "{error}");
        }
        assert!("label:gpu".parse::<Placement>().is_err());
        assert!("Owner".parse::<Placement>().is_err());
    }
}
