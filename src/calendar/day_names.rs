//! The names that a calendar gives to its days, such as `New Year's Day`.

use jiff::civil::Date;
use std::collections::BTreeMap;

use super::day_range::DayRange;
use super::error::PlanError;
use crate::model::limits::{DAY_NAME_BYTES_MAX, DAY_NAMES_MAX};

/// Names by day or range, in its standard spelling. Ranges may overlap.
pub type DayNames = BTreeMap<String, String>;

pub(super) fn validate(names: &DayNames) -> Result<(), PlanError> {
    if names.len() > DAY_NAMES_MAX {
        let found = format!("{} names", names.len());
        return Err(PlanError::invalid(
            "names",
            found,
            format!("at most {DAY_NAMES_MAX}"),
        ));
    }
    for (key, name) in names {
        let days = key.parse::<DayRange>();
        let days = days.map_err(|allowed| PlanError::invalid("names", key, allowed))?;
        if days.to_string() != *key {
            return Err(PlanError::invalid(
                "names",
                key,
                format!("one name, for {days}"),
            ));
        }
        if name.trim().is_empty()
            || name.len() > DAY_NAME_BYTES_MAX
            || name.contains(char::is_control)
        {
            let allowed = format!("one line of 1 to {DAY_NAME_BYTES_MAX} bytes");
            return Err(PlanError::invalid(&format!("names.{key}"), name, allowed));
        }
    }
    Ok(())
}

/// Returns the name of `date`. A dated entry takes precedence over a yearly one, and a shorter range
/// over a longer one.
pub fn name_on(names: &DayNames, date: Date) -> Option<&str> {
    let matching = names.iter().filter_map(|(key, name)| {
        let days = key.parse::<DayRange>().ok()?;
        days.contains(date)
            .then(|| (days.is_yearly, days.length(), name.as_str()))
    });
    matching.min().map(|(_, _, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(pairs: &[(&str, &str)]) -> DayNames {
        (pairs
            .iter()
            .map(|(key, name)| (key.to_string(), name.to_string())))
        .collect()
    }

    #[test]
    fn the_most_specific_name_applies() {
        let names = names(&[
            ("12-24..01-02", "Break"),
            ("12-25", "Christmas"),
            ("2027-12-31..2028-01-01", "Move"),
        ]);
        let on = |text: &str| name_on(&names, text.parse().unwrap());
        assert_eq!(on("2030-01-02"), Some("Break"));
        assert_eq!(on("2030-12-25"), Some("Christmas"));
        assert_eq!(on("2028-01-01"), Some("Move"));
        assert_eq!(on("2028-01-03"), None);
    }

    #[test]
    fn rejects_invalid_names() {
        for pair in [
            ("12-32", "a"),
            ("2027/1/1", "a"),
            ("12-25", " "),
            ("12-25", "a\nb"),
        ] {
            assert!(validate(&names(&[pair])).is_err(), "{pair:?}");
        }
    }
}
