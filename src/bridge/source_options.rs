//! Settings of sources that the frozen settings types cannot hold or check.

use std::collections::BTreeMap;

use super::error::InvalidSection;
use super::settings::{Origin, SourceSettings};
use crate::model::Time;

/// The settings of a source that [`SourceSettings`] has no fields for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SourceOptions {
    /// Tasks that are due before this time are left to another system.
    pub due_from: Option<Time>,
}

impl SourceOptions {
    /// Removes the options from the `sources` table of the settings. Sources without any are
    /// omitted from the result.
    pub fn take_all(
        settings: &mut toml::Table,
    ) -> Result<BTreeMap<String, SourceOptions>, InvalidSection> {
        let mut all = BTreeMap::new();
        let sources = settings
            .get_mut("sources")
            .and_then(toml::Value::as_table_mut);
        for (name, source) in sources.into_iter().flatten() {
            let Some(value) = source
                .as_table_mut()
                .and_then(|source| source.remove("due_from"))
            else {
                continue;
            };
            if source.get("format").and_then(toml::Value::as_str) == Some("cron") {
                return Err(InvalidSection::DueFromWithCron { name: name.clone() });
            }
            let text = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            let invalid = |source| InvalidSection::DueFrom {
                name: name.clone(),
                source,
            };
            let due_from = Some(Time::from_text(&text).map_err(invalid)?);
            all.insert(name.clone(), SourceOptions { due_from });
        }
        Ok(all)
    }
}

/// Returns the first source by name that deletes from the same list or table as the source `name`,
/// unless that is `name` itself.
pub fn earlier_consumer<'a>(
    sources: &'a BTreeMap<String, SourceSettings>,
    name: &str,
) -> Option<&'a String> {
    let own = &sources.get(name)?.origin;
    let mut earlier = sources.iter().take_while(|(other, _)| *other != name);
    let found = earlier.find(|(_, other)| match (own, &other.origin) {
        (Origin::RedisList(a), Origin::RedisList(b)) => {
            (&a.redis.servers, &a.list) == (&b.redis.servers, &b.list)
        }
        (Origin::SqlOutbox(a), Origin::SqlOutbox(b)) => {
            (&a.database, &a.table) == (&b.database, &b.table)
        }
        _ => false,
    });
    found.map(|(other, _)| other)
}
