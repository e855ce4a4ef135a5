//! Property test that compares the timing wheel with a reference model, a sorted set.
use std::collections::BTreeSet;

use proptest::prelude::*;

use super::{Slot, Wheel};

#[derive(Clone, Debug)]
enum WheelOp {
    Insert {
        distance: i64,
        count: u8,
    },
    Far {
        due: u64,
    },
    Expire {
        ahead: i64,
        max: usize,
    },
    Drain {
        ahead: i64,
        max: usize,
    },
    /// Cancels and sweeps about one in `n` entries.
    Sweep {
        n: u64,
    },
}

/// Generates offsets from the current tick of every order of magnitude, so that the wheel's coarse
/// levels are exercised as often as its fine ones.
fn distance() -> impl Strategy<Value = i64> {
    (0u32..40, any::<u64>()).prop_map(|(bits, raw)| (raw & ((1 << bits) - 1)) as i64)
}

fn op() -> impl Strategy<Value = WheelOp> {
    let max = prop_oneof![0usize..4, 1usize..40, Just(usize::MAX)];
    let until = prop_oneof![4 => distance(), 1 => -50i64..0];
    prop_oneof![
        10 => (distance(), 1u8..4).prop_map(|(distance, count)| WheelOp::Insert { distance, count }),
        4 => (-200i64..200, 1u8..90).prop_map(|(distance, count)| WheelOp::Insert { distance, count }),
        1 => prop_oneof![any::<u64>(), Just(u64::MAX), 0u64..3].prop_map(|due| WheelOp::Far { due }),
        6 => (until.clone(), max.clone()).prop_map(|(ahead, max)| WheelOp::Expire { ahead, max }),
        2 => (until, 1usize..30).prop_map(|(ahead, max)| WheelOp::Drain { ahead, max }),
        1 => (1u64..5).prop_map(|n| WheelOp::Sweep { n }),
    ]
}

struct WheelAndModel {
    wheel: Wheel,
    model: BTreeSet<Slot>,
    hand: u64,
    keys: u64,
}

impl WheelAndModel {
    fn insert(&mut self, due: u64) {
        self.keys += 1;
        // Scramble the keys, so that they are unique but not in insertion order.
        let key = self.keys.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.wheel.insert(due, key);
        self.model.insert(Slot { due, key });
    }

    fn expire(&mut self, ahead: i64, max: usize) -> Result<bool, TestCaseError> {
        let until = self.hand.saturating_add_signed(ahead);
        let mut out = Vec::new();
        let more = self.wheel.expire(until, max, &mut out);

        let until = until.max(self.hand);
        let due = self.model.iter().take_while(|slot| slot.due <= until);
        let expected: Vec<Slot> = due.take(max).copied().collect();
        expected
            .iter()
            .for_each(|slot| assert!(self.model.remove(slot)));
        let next = self
            .model
            .first()
            .map(|slot| slot.due)
            .filter(|&due| due <= until);
        self.hand = next.map_or(until, |due| self.hand.max(due.saturating_sub(1)));

        prop_assert_eq!(out, expected);
        prop_assert_eq!(more, next.is_some());
        Ok(more)
    }

    fn apply(&mut self, op: &WheelOp) -> Result<(), TestCaseError> {
        match *op {
            WheelOp::Insert { distance, count } => {
                let due = self.hand.saturating_add_signed(distance);
                (0..count).for_each(|_| self.insert(due));
            }
            WheelOp::Far { due } => self.insert(due),
            WheelOp::Expire { ahead, max } => drop(self.expire(ahead, max)?),
            WheelOp::Drain { ahead, max } => {
                let until = self.hand.saturating_add_signed(ahead);
                while self.expire((until.saturating_sub(self.hand)) as i64, max)? {}
            }
            WheelOp::Sweep { n } => {
                self.wheel.cancelled(self.model.len() / n as usize);
                self.wheel.sweep(|slot| slot.key % n != 0);
                self.model.retain(|slot| slot.key % n != 0);
            }
        }
        self.assert_equivalent()
    }

    fn assert_equivalent(&mut self) -> Result<(), TestCaseError> {
        prop_assert_eq!(self.wheel.hand(), self.hand);
        prop_assert_eq!(self.wheel.len(), self.model.len());
        prop_assert_eq!(self.wheel.is_empty(), self.model.is_empty());
        prop_assert_eq!(
            self.wheel.next_due(),
            self.model.first().map(|slot| slot.due)
        );
        Ok(())
    }
}

proptest! {
    #![proptest_config(crate::test_config::cases(300))]

    #[test]
    fn wheel_matches_sorted_set_model(
        start in prop_oneof![Just(0u64), 0u64..10_000, Just(1_790_000_000_000), any::<u64>()],
        ops in prop::collection::vec(op(), 1..400),
    ) {
        let mut pair = WheelAndModel { wheel: Wheel::new(start), model: BTreeSet::new(), hand: start, keys: 0 };
        for op in &ops {
            pair.apply(op)?;
        }
        pair.expire(i64::MAX, usize::MAX)?;
        pair.assert_equivalent()?;
    }
}
