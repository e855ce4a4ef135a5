//! The content of generated tasks: id, label, payload and due time.
//!
//! Every field is a function of the task's number, so a benchmark can look up any stored task
//! without remembering it. An id also encodes the number and the due time, so a receiver can count
//! tasks and measure lateness without trusting the server.

use clap::ValueEnum;
use serde::Serialize;

/// Size of a task's JSON payload.
pub const PAYLOAD_BYTES: usize = 200;
/// Key of the label of realistic tasks.
pub const LABEL_KEY: &str = "order";
/// Length of a label's value.
pub const LABEL_BYTES: usize = 16;
/// Stands for a [`scattered_name`], and has the same length.
pub const NAME_PLACEHOLDER: &str = "################";
/// Digits of a time in epoch milliseconds.
pub const DUE_DIGITS: usize = 13;
/// Delay after which the first task of a backlog is due; longer than any benchmark runs.
pub const BACKLOG_DELAY_MS: u64 = 24 * 3_600_000;
/// Period over which the tasks of a realistic backlog are due.
const BACKLOG_PERIOD_MS: u64 = 30 * 24 * 3_600_000;
/// Digits of the task number in an ordered id.
const NUMBER_DIGITS: usize = 10;

/// The realistic payload. Its two runs of zeros are replaced with random 128-bit values.
const REALISTIC_PAYLOAD: &str = concat!(
    r#"{"order":"00000000000000000000000000000000","#,
    r#""customer":"00000000000000000000000000000000","#,
    r#""event":"order.payment_timeout","amount":4999,"currency":"EUR","#,
    r#""channel":"web","locale":"en-GB","notify":true}"#
);
/// Offsets of the four 64-bit random words in [`REALISTIC_PAYLOAD`].
const PAYLOAD_WORDS: [usize; 4] = [10, 26, 56, 72];

/// A UUIDv4 has 122 random bits. They hold two halves of this size.
const HALF_BITS: u32 = 61;
const HALF_MASK: u64 = (1 << HALF_BITS) - 1;
const FEISTEL_ROUNDS: u64 = 4;
/// Positions of the 30 hex digits of a UUID that are random in all four bits.
const UUID_DIGITS: [usize; 30] = [
    0, 1, 2, 3, 4, 5, 6, 7, 9, 10, 11, 12, 15, 16, 17, 20, 21, 22, 24, 25, 26, 27, 28, 29, 30, 31,
    32, 33, 34, 35,
];
/// Position of the hex digit that holds the UUID's variant and two more random bits.
const UUID_VARIANT: usize = 19;
const UUID_TEMPLATE: &[u8; 36] = b"00000000-0000-4000-8000-000000000000";
const ORDERED_TEMPLATE: &[u8; 26] = b"t-0000000000-0000000000000";
const HEX: &[u8; 16] = b"0123456789abcdef";

/// The kind of tasks that a benchmark submits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "snake_case")]
pub enum Workload {
    /// UUIDv4 ids, due times spread over 30 days, a label with a random value, and a partly random
    /// payload.
    #[default]
    Realistic,
    /// Ascending ids and due times, no label, and a constant payload: the best case for a store.
    Ordered,
}

impl Workload {
    pub fn name(self) -> &'static str {
        match self {
            Workload::Realistic => "realistic",
            Workload::Ordered => "ordered",
        }
    }

    /// Returns the due time of a task in a backlog that starts to become due at `from_ms`.
    pub fn backlog_due(self, number: u64, from_ms: u64) -> u64 {
        match self {
            Workload::Realistic => from_ms + random(number, 0) % BACKLOG_PERIOD_MS,
            Workload::Ordered => from_ms + number,
        }
    }

    /// Returns a task's id, which [`parse_task_id`] can decode. All ids of a workload have the same
    /// length.
    pub fn id(self, number: u64, due_ms: u64) -> String {
        let mut id = match self {
            Workload::Realistic => UUID_TEMPLATE.to_vec(),
            Workload::Ordered => ORDERED_TEMPLATE.to_vec(),
        };
        self.rewrite_id(&mut id, number, due_ms);
        ascii(id)
    }

    /// Returns the value of a task's label, which no other task has.
    pub fn label(self, number: u64) -> Option<String> {
        (self == Workload::Realistic).then(|| {
            let mut label = vec![0; LABEL_BYTES];
            rewrite_label(&mut label, number);
            ascii(label)
        })
    }

    /// Returns a task's payload as JSON.
    pub fn payload(self, number: u64) -> String {
        let mut payload = match self {
            Workload::Realistic => REALISTIC_PAYLOAD.to_owned(),
            Workload::Ordered => {
                let fill = "x".repeat(PAYLOAD_BYTES - r#"{"fill":""}"#.len());
                format!(r#"{{"fill":"{fill}"}}"#)
            }
        }
        .into_bytes();
        self.rewrite_payload(&mut payload, number);
        ascii(payload)
    }

    /// Turns the id at the start of `id` into that of another task.
    pub fn rewrite_id(self, id: &mut [u8], number: u64, due_ms: u64) {
        match self {
            Workload::Realistic => rewrite_uuid(id, number, due_ms),
            Workload::Ordered => {
                write_digits(&mut id[2..][..NUMBER_DIGITS], number);
                write_digits(&mut id[3 + NUMBER_DIGITS..][..DUE_DIGITS], due_ms);
            }
        }
    }

    /// Turns the payload at the start of `payload` into that of another task.
    pub fn rewrite_payload(self, payload: &mut [u8], number: u64) {
        if self == Workload::Realistic {
            for (at, stream) in PAYLOAD_WORDS.into_iter().zip(2..) {
                write_hex(&mut payload[at..], random(number, stream));
            }
        }
    }
}

/// Writes the value of a task's label to the start of `label`.
pub fn rewrite_label(label: &mut [u8], number: u64) {
    write_hex(label, random(number, 1));
}

/// Returns the name of a key, queue or application. Names are distinct, and not sorted by number.
pub fn scattered_name(number: u64) -> String {
    let mut name = NAME_PLACEHOLDER.as_bytes().to_vec();
    rewrite_name(&mut name, number);
    ascii(name)
}

/// Writes a [`scattered_name`] to the start of `name`.
pub fn rewrite_name(name: &mut [u8], number: u64) {
    write_hex(name, random(number, 6));
}

/// Fills `digits` with `number` in decimal, padded with zeros.
pub fn write_digits(digits: &mut [u8], mut number: u64) {
    for digit in digits.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

/// Extracts the task number and due time from an id of either workload.
pub fn parse_task_id(id: &[u8]) -> Option<(u64, u64)> {
    let Some(ordered) = id.strip_prefix(b"t-") else {
        return parse_uuid(id);
    };
    let (number, due) = std::str::from_utf8(ordered).ok()?.split_once('-')?;
    Some((number.parse().ok()?, due.parse().ok()?))
}

/// Returns a pseudo-random value. Within one stream, different numbers give different values.
fn random(number: u64, stream: u64) -> u64 {
    // The SplitMix64 finaliser, which is a bijection.
    let mut x = number.wrapping_add((stream + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

/// Scrambles the number and due time into the random bits of a UUID. A Feistel network does this
/// reversibly, so ids cannot collide.
fn rewrite_uuid(id: &mut [u8], number: u64, due_ms: u64) {
    let mut left = number;
    let mut right = due_ms;
    for round in 0..FEISTEL_ROUNDS {
        (left, right) = (right, left ^ (random(right, round) & HALF_MASK));
    }
    let mut bits = u128::from(left) << HALF_BITS | u128::from(right);
    for at in UUID_DIGITS.into_iter().rev() {
        id[at] = HEX[bits as usize & 0xf];
        bits >>= 4;
    }
    id[UUID_VARIANT] = HEX[0b1000 | bits as usize];
}

fn parse_uuid(id: &[u8]) -> Option<(u64, u64)> {
    if id.len() != UUID_TEMPLATE.len() {
        return None;
    }
    let digit = |at: usize| char::from(id[at]).to_digit(16).map(u128::from);
    let mut bits = digit(UUID_VARIANT)? & 0b11;
    for at in UUID_DIGITS {
        bits = bits << 4 | digit(at)?;
    }
    let mut left = (bits >> HALF_BITS) as u64;
    let mut right = bits as u64 & HALF_MASK;
    for round in (0..FEISTEL_ROUNDS).rev() {
        (left, right) = (right ^ (random(left, round) & HALF_MASK), left);
    }
    // Any other UUID decodes to values far outside these ranges.
    let fits = |value: u64, digits: usize| value < 10_u64.pow(digits as u32);
    (fits(left, NUMBER_DIGITS) && fits(right, DUE_DIGITS)).then_some((left, right))
}

fn write_hex(out: &mut [u8], mut word: u64) {
    for digit in &mut out[..16] {
        *digit = HEX[word as usize & 0xf];
        word >>= 4;
    }
}

fn ascii(bytes: Vec<u8>) -> String {
    String::from_utf8(bytes).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const DUE_MS: u64 = 1_790_000_000_000;

    #[test]
    fn ids_encode_number_and_due_time() {
        for workload in [Workload::Realistic, Workload::Ordered] {
            for number in (0..1_000).chain([9_999_999_999]) {
                let id = workload.id(number, DUE_MS + number);
                let parsed = parse_task_id(id.as_bytes());
                assert_eq!(parsed, Some((number, DUE_MS + number)), "{id}");
            }
        }
    }

    #[test]
    fn rejects_foreign_task_ids() {
        for id in ["order-17", "t-1", "3f2b8c1e-7a4d-4e9b-a1c5-0d6e8f2a4b7c"] {
            assert_eq!(parse_task_id(id.as_bytes()), None, "{id}");
        }
    }

    #[test]
    fn realistic_ids_are_uniform_version_4_uuids() {
        let mut first_digits = [0; 16];
        for number in 0..16_000 {
            let id = uuid::Uuid::parse_str(&Workload::Realistic.id(number, DUE_MS)).unwrap();
            assert_eq!(id.get_version_num(), 4);
            assert_eq!(id.get_variant(), uuid::Variant::RFC4122);
            first_digits[usize::from(id.as_bytes()[0] >> 4)] += 1;
        }
        let even = first_digits.iter().all(|n| (850..1_150).contains(n));
        assert!(even, "{first_digits:?}");
    }

    #[test]
    fn realistic_backlog_is_due_evenly_over_30_days() {
        let mut days = [0; 30];
        for number in 0..30_000 {
            let due = Workload::Realistic.backlog_due(number, DUE_MS);
            days[((due - DUE_MS) / 86_400_000) as usize] += 1;
        }
        assert!(days.iter().all(|n| (850..1_150).contains(n)), "{days:?}");
    }

    #[test]
    fn realistic_labels_and_payload_values_do_not_repeat() {
        let mut words = BTreeSet::new();
        for number in 0..1_000 {
            assert!(words.insert(Workload::Realistic.label(number).unwrap()));
            let payload = Workload::Realistic.payload(number);
            let payload: serde_json::Value = serde_json::from_str(&payload).unwrap();
            for field in ["order", "customer"] {
                let (high, low) = payload[field].as_str().unwrap().split_at(16);
                assert!(words.insert(high.into()) && words.insert(low.into()));
            }
        }
    }

    #[test]
    fn payloads_have_the_same_size() {
        assert_eq!(Workload::Realistic.payload(7).len(), PAYLOAD_BYTES);
        assert_eq!(Workload::Ordered.payload(7).len(), PAYLOAD_BYTES);
    }
}
