//! The ids of the tasks that come from records.
//!
//! A record that is read again must get the same id, and two records must not. A derived id
//! therefore combines the bridge's name, the record's position and a hash that changes if another
//! record takes that position.
//!
//! Below feature level 11, ids had only the position. Records that may have been read by then keep
//! those ids, so that reading them again creates no second task.

use serde_json::value::RawValue;

use super::source::SourceRecord;
use crate::bridge::error::RecordError;
use crate::model::limits::ID_BYTES_MAX;
use crate::model::{Key, encode};

/// Hex digits of the hash that ends a shortened id, if there is room for them.
const HASH_DIGITS: usize = 32;

/// A record, and the id of its task if it names none.
#[derive(Clone, Debug)]
pub struct IdentifiedRecord {
    pub data: SourceRecord,
    pub id: RecordId,
    /// Tells equal messages of a list apart, which have the same `id`.
    pub occurrence: Option<String>,
    /// The number by which a source that deletes its records finds this one again.
    pub receipt: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordId {
    /// The record may have been read below feature level 11. Its id is its name.
    Old,
    Derived(String),
}

impl RecordId {
    pub fn at(
        data: &SourceRecord,
        bridge: &str,
        position: &str,
        generation: Option<u64>,
    ) -> RecordId {
        generation.map_or(RecordId::Old, |generation| {
            let hash = fingerprint(data, generation);
            RecordId::Derived(format!("{bridge}-{position}-{hash:016x}"))
        })
    }
}

impl IdentifiedRecord {
    pub fn new(data: SourceRecord, id: RecordId) -> IdentifiedRecord {
        IdentifiedRecord {
            data,
            id,
            occurrence: None,
            receipt: 0,
        }
    }

    /// Wraps a record whose id is its name.
    pub fn named(data: SourceRecord) -> IdentifiedRecord {
        let id = RecordId::Derived(data.name.clone());
        IdentifiedRecord::new(data, id)
    }

    /// Wraps a record that `bridge` read at `position`. Without a `generation` it keeps its old id.
    pub fn at(
        data: SourceRecord,
        bridge: &str,
        position: &str,
        generation: Option<u64>,
    ) -> IdentifiedRecord {
        let id = RecordId::at(&data, bridge, position, generation);
        IdentifiedRecord::new(data, id)
    }

    /// Returns a key that is the same when the record is read again, and differs for any other.
    pub fn idempotency_key(&self) -> String {
        let identity = self.occurrence.as_deref().unwrap_or(self.identity());
        blake3::hash(identity.as_bytes()).to_string()
    }

    /// Returns the text from which the default task id is made.
    pub fn identity(&self) -> &str {
        match &self.id {
            RecordId::Old => &self.data.name,
            RecordId::Derived(id) => id,
        }
    }
}

/// Hashes a record's timestamp, key and value. Task ids depend on it, so it must never change.
pub(crate) fn fingerprint(record: &SourceRecord, generation: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(
        &encode(&(record.at, &record.key, &record.value)),
        generation,
    )
}

/// Returns the task id for a record whose `id` field is `given`.
pub(crate) fn task_id(
    given: Option<&RawValue>,
    record: &IdentifiedRecord,
) -> Result<String, RecordError> {
    let Some(given) = given.map(RawValue::get) else {
        return Ok(to_id(record.identity().as_bytes()));
    };
    let is_old = record.id == RecordId::Old;
    if let Ok(number) = serde_json::from_str::<serde_json::Number>(given) {
        return Ok(if is_old {
            number.to_string()
        } else {
            to_id(given.as_bytes())
        });
    }
    match serde_json::from_str::<String>(given) {
        Ok(id) if !is_old && Key::new("app", &id).is_ok() => Ok(id),
        Ok(name) => Ok(to_id(name.as_bytes())),
        Err(_) => Err(RecordError::InvalidId(given.chars().take(60).collect())),
    }
}

/// Converts an external name into a task id. Disallowed bytes and `~` are escaped as `~` plus two
/// hex digits, so distinct names give distinct ids. An id that is too long is truncated and ends in
/// a hash.
pub fn to_id(name: &[u8]) -> String {
    to_id_within(name, ID_BYTES_MAX)
}

/// Converts an external name into an id of at most `max_len` bytes, escaped as in `to_id`.
pub fn to_id_within(name: &[u8], max_len: usize) -> String {
    let mut id = String::new();
    for byte in name {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'.' | b'_' | b':' | b'-' => {
                id.push(char::from(*byte));
            }
            byte => id.push_str(&format!("~{byte:02x}")),
        }
    }
    if id.len() > max_len {
        let hash = blake3::hash(name).to_hex();
        let digits = HASH_DIGITS.min(max_len / 2);
        id.truncate(max_len - digits - 1);
        id = format!("{id}~{}", &hash[..digits]);
    }
    id
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::Time;

    #[test]
    fn distinct_names_give_distinct_ids() {
        let names = ["a/b", "a~2fb", "a b", "ab", "a\u{0}b"];
        let ids: std::collections::BTreeSet<_> =
            names.iter().map(|n| to_id(n.as_bytes())).collect();
        assert_eq!(ids.len(), names.len());
        let long = |end: &str| to_id(("x".repeat(300) + end).as_bytes());
        assert!(long("a") != long("b") && long("a").len() == ID_BYTES_MAX);
    }

    #[test]
    fn short_limits_are_respected() {
        let [a, b] = ["订单系统甲", "订单系统乙"].map(|name| to_id_within(name.as_bytes(), 32));
        assert!(a != b && a.len() == 32, "{a}");
    }

    fn record(generation: Option<u64>) -> IdentifiedRecord {
        let data = SourceRecord {
            name: "outbox-1".into(),
            value: Some(b"{}".to_vec()),
            at: Some(Time(7)),
            ..SourceRecord::default()
        };
        IdentifiedRecord::at(data, "shop", "1", generation)
    }

    #[test]
    fn derived_ids_are_frozen() {
        let id = |generation| task_id(None, &record(generation)).unwrap();
        assert_eq!(id(None), "outbox-1");
        assert_eq!(id(Some(0)), "shop-1-063404a7815bc520");
        assert_ne!(id(Some(1)), id(Some(0)));
    }

    #[test]
    fn valid_ids_are_kept_unless_the_record_is_old() {
        let id = |json: &str, generation| {
            task_id(
                Some(serde_json::from_str(json).unwrap()),
                &record(generation),
            )
            .unwrap()
        };
        assert_eq!(id(r#""x~1""#, Some(0)), "x~1");
        assert_eq!(id(r#""x~1""#, None), "x~7e1");
        assert_eq!(
            id("123456789012345678901", Some(0)),
            "123456789012345678901"
        );
    }
}
