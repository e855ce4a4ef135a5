//! The API's formats for times and durations, for `#[serde(with = "wire")]`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use jiff::civil::{DateTime, datetime};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::Update;

const EPOCH: DateTime = datetime(1970, 1, 1, 0, 0, 0, 0);

pub(crate) fn serialize<T: Wire, S: Serializer>(
    value: &T,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    value.encode().serialize(serializer)
}

pub(crate) fn deserialize<'de, T: Wire, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    let text = T::Text::deserialize(deserializer)?;
    T::decode(text).ok_or_else(|| D::Error::custom("invalid time or duration"))
}

/// A time, a duration, or a container of them.
pub(crate) trait Wire: Sized {
    type Text: Serialize + for<'de> Deserialize<'de>;

    fn encode(&self) -> Self::Text;
    fn decode(text: Self::Text) -> Option<Self>;
}

impl Wire for Duration {
    type Text = String;

    fn encode(&self) -> String {
        format!("{}ms", millis(*self))
    }

    /// Reads the form that the server writes, such as `1d2h3m4s5ms`.
    fn decode(text: String) -> Option<Self> {
        let mut rest = text.as_str();
        let mut total: u64 = 0;
        loop {
            let (count, tail) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
            let unit_end = tail.find(|c: char| c.is_ascii_digit());
            let (unit, tail) = tail.split_at(unit_end.unwrap_or(tail.len()));
            let unit = match unit {
                "d" => 86_400_000,
                "h" => 3_600_000,
                "m" => 60_000,
                "s" => 1_000,
                "ms" => 1,
                _ => return None,
            };
            total = total.checked_add(count.parse::<u64>().ok()?.checked_mul(unit)?)?;
            rest = tail;
            if rest.is_empty() {
                return Some(Duration::from_millis(total));
            }
        }
    }
}

// The server's "never" is the end of the year 9999, which fits a `DateTime` but not a `Timestamp`.
impl Wire for SystemTime {
    type Text = String;

    fn encode(&self) -> String {
        let civil = match self.duration_since(UNIX_EPOCH) {
            Ok(since) => {
                let rounded = u64::try_from(millis(since)).unwrap_or(u64::MAX);
                EPOCH.saturating_add(Duration::from_millis(rounded))
            }
            Err(before) => EPOCH.saturating_sub(before.duration()),
        };
        format!("{civil:.3}Z")
    }

    fn decode(text: String) -> Option<Self> {
        if let Ok(timestamp) = text.parse::<Timestamp>() {
            return Some(timestamp.into());
        }
        let civil: DateTime = text.strip_suffix('Z')?.parse().ok()?;
        UNIX_EPOCH.checked_add(civil.duration_since(EPOCH).try_into().ok()?)
    }
}

impl<T: Wire> Wire for Option<T> {
    type Text = Option<T::Text>;

    fn encode(&self) -> Self::Text {
        self.as_ref().map(T::encode)
    }

    fn decode(text: Self::Text) -> Option<Self> {
        text.map_or(Some(None), |text| T::decode(text).map(Some))
    }
}

impl<T: Wire> Wire for Update<T> {
    type Text = Option<T::Text>;

    fn encode(&self) -> Self::Text {
        self.get().map(T::encode)
    }

    fn decode(text: Self::Text) -> Option<Self> {
        Some(Option::decode(text)?.map_or(Self::Remove, Self::Set))
    }
}

impl<T: Wire> Wire for Vec<T> {
    type Text = Vec<T::Text>;

    fn encode(&self) -> Self::Text {
        self.iter().map(T::encode).collect()
    }

    fn decode(text: Self::Text) -> Option<Self> {
        text.into_iter().map(T::decode).collect()
    }
}

/// Rounds up, so that a task is never early and a short timeout is not zero.
fn millis(duration: Duration) -> u128 {
    duration.as_nanos().div_ceil(1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded_up_and_read_in_all_units() {
        assert_eq!(Duration::from_nanos(1).encode(), "1ms");
        let decode = |text: &str| Duration::decode(text.to_owned());
        assert_eq!(
            decode("1d2h3m4s5ms"),
            Some(Duration::from_millis(93_784_005))
        );
        for invalid in ["", "5", "ms", "1x", "99999999999999999d"] {
            assert_eq!(decode(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn times_reach_the_end_of_the_year_9999() {
        for text in ["2030-01-01T09:00:00.250Z", "9999-12-31T23:59:59.999Z"] {
            assert_eq!(SystemTime::decode(text.to_owned()).unwrap().encode(), text);
        }
        let odd = UNIX_EPOCH + Duration::from_nanos(1);
        assert_eq!(odd.encode(), "1970-01-01T00:00:00.001Z");
    }
}
