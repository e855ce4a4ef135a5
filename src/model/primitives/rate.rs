//! Rate limits of queues and endpoints.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

use super::span::Span;

/// A rate limit, spread evenly over its period: `500/s`, `30/m`, `10/h`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    pub count: u32,
    pub per: Span,
}

impl Rate {
    const UNITS: [(&str, Span); 3] = [
        ("s", Span::seconds(1)),
        ("m", Span::minutes(1)),
        ("h", Span::hours(1)),
    ];
}

/// A text that is not a [`Rate`].
#[derive(Debug, thiserror::Error)]
#[error("invalid rate {0:?}; use a rate such as 500/s, 30/m or 10/h")]
pub struct InvalidRate(String);

impl FromStr for Rate {
    type Err = InvalidRate;

    fn from_str(text: &str) -> Result<Rate, InvalidRate> {
        let parts = text.split_once('/');
        let unit = |unit: &str| Rate::UNITS.iter().find(|(name, _)| *name == unit);
        let parsed = parts.and_then(|(count, per)| Some((count.parse().ok()?, unit(per)?.1)));
        match parsed {
            Some((count, per)) if count > 0 => Ok(Rate { count, per }),
            _ => Err(InvalidRate(text.to_owned())),
        }
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = Rate::UNITS.iter().find(|(_, per)| *per == self.per);
        write!(f, "{}/{}", self.count, unit.map_or("s", |(name, _)| name))
    }
}

impl Serialize for Rate {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Rate {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Rate, D::Error> {
        let text = String::deserialize(from)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}
