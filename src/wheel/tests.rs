//! Edge-case tests of the timing wheel. `model_tests` covers the general behaviour.
use super::{SWEEP_MIN, Slot, Wheel};

fn expire_all(wheel: &mut Wheel, until: u64) -> Vec<(u64, u64)> {
    let mut out = Vec::new();
    assert!(!wheel.expire(until, usize::MAX, &mut out));
    out.iter().map(|slot| (slot.due, slot.key)).collect()
}

#[test]
fn empty_wheel_advances() {
    let mut wheel = Wheel::new(0);
    assert_eq!(wheel.next_due(), None);
    assert_eq!(expire_all(&mut wheel, 1_000), []);
    assert_eq!(wheel.hand(), 1_000);
    assert_eq!(expire_all(&mut wheel, 10), []);
    assert_eq!(wheel.hand(), 1_000, "the hand never goes back");
}

#[test]
fn handles_extreme_ticks() {
    let mut wheel = Wheel::new(0);
    for due in [u64::MAX, 0, 1, u64::MAX - 1, 1 << 63, (1 << 63) - 1] {
        wheel.insert(due, 7);
    }
    assert_eq!(wheel.next_due(), Some(0));
    assert_eq!(expire_all(&mut wheel, 0), [(0, 7)], "overdue at hand 0");
    assert_eq!(wheel.next_due(), Some(1));
    assert_eq!(
        expire_all(&mut wheel, 1 << 63),
        [(1, 7), ((1 << 63) - 1, 7), (1 << 63, 7)]
    );
    assert_eq!(expire_all(&mut wheel, u64::MAX - 1), [(u64::MAX - 1, 7)]);
    assert_eq!(wheel.next_due(), Some(u64::MAX));
    assert_eq!(expire_all(&mut wheel, u64::MAX), [(u64::MAX, 7)]);
    wheel.insert(u64::MAX, 8);
    wheel.insert(0, 9);
    assert_eq!(
        expire_all(&mut wheel, 0),
        [(0, 9), (u64::MAX, 8)],
        "at the last tick, every entry is overdue"
    );
}

#[test]
fn expires_exactly_at_level_boundaries() {
    for start in [0, 1, 63, 64, 4_095, 1 << 36, 0xfff_ffff_ffff] {
        let mut wheel = Wheel::new(start);
        let boundaries = (0..64).flat_map(|bit| {
            let boundary = ((start >> bit) + 1) << bit;
            [boundary - 1, boundary, boundary + 1]
        });
        let mut dues: Vec<u64> = boundaries.filter(|&due| due > start).collect();
        dues.iter().for_each(|&due| wheel.insert(due, due));
        dues.sort_unstable();
        for due in dues {
            assert_eq!(wheel.next_due(), Some(due));
            let mut out = Vec::new();
            wheel.expire(due - 1, 9, &mut out);
            assert_eq!(out, [], "never early");
            wheel.expire(due, 1, &mut out);
            assert_eq!(out, [Slot { due, key: due }]);
        }
        assert!(wheel.is_empty());
    }
}

#[test]
fn overdue_inserts_expire_next_in_order() {
    let mut wheel = Wheel::new(100);
    for (due, key) in [(105, 1), (100, 5), (7, 6), (100, 4), (106, 0)] {
        wheel.insert(due, key);
    }
    assert_eq!(wheel.next_due(), Some(7));
    assert_eq!(
        expire_all(&mut wheel, 0),
        [(7, 6), (100, 4), (100, 5)],
        "until is at least the hand"
    );
    assert_eq!(expire_all(&mut wheel, 105), [(105, 1)]);
    assert_eq!(wheel.len(), 1);
}

#[test]
fn keeps_duplicate_entries() {
    let mut wheel = Wheel::new(0);
    (0..3).for_each(|_| wheel.insert(9, 9));
    assert_eq!(expire_all(&mut wheel, 9), [(9, 9); 3]);
}

#[test]
fn burst_drains_in_batches_merged_with_late_inserts() {
    for step in [1, 7_919] {
        let mut wheel = Wheel::new(0);
        let burst = 100_000;
        // 7,919 is coprime to the burst size, so each even key is inserted once, out of order.
        (0..burst).for_each(|i| wheel.insert(60_000, i * step % burst * 2));
        let mut out = Vec::new();
        assert!(wheel.expire(60_500, 1_000, &mut out));
        assert_eq!(wheel.hand(), 59_999, "the burst's tick is not finished");
        wheel.insert(60_000, 2_001);
        wheel.insert(60_000, 3);
        wheel.insert(60_001, 0);
        assert_eq!(wheel.next_due(), Some(60_000));
        assert!(wheel.expire(60_500, 3, &mut out));
        let keys: Vec<u64> = out[1_000..].iter().map(|slot| slot.key).collect();
        assert_eq!(keys, [3, 2_000, 2_001]);
        out.clear();
        while wheel.expire(60_500, 8_192, &mut out) {}
        assert_eq!(out.len() as u64, burst - 1_001 + 1);
        assert!(out.is_sorted());
        assert_eq!(
            out.last(),
            Some(&Slot {
                due: 60_001,
                key: 0
            })
        );
        assert_eq!(wheel.hand(), 60_500);
    }
}

#[test]
fn zero_max_only_reports_whether_entries_are_due() {
    let mut wheel = Wheel::new(0);
    wheel.insert(50, 1);
    let mut out = Vec::new();
    assert!(!wheel.expire(49, 0, &mut out));
    assert!(wheel.expire(80, 0, &mut out));
    assert_eq!((wheel.hand(), out.len(), wheel.len()), (49, 0, 1));
}

#[test]
fn frees_memory_after_burst() {
    let mut wheel = Wheel::new(0);
    let idle = wheel.memory();
    (0..1_000_000).for_each(|key| wheel.insert(5_000, key));
    let full = wheel.memory();
    assert!(
        (16_000_000..18_000_000).contains(&full),
        "{full} bytes for a million"
    );
    let mut out = Vec::new();
    while wheel.expire(5_000, 8_192, &mut out) {
        assert!(
            wheel.memory() <= full + 64 * 1024,
            "draining must not double the memory use"
        );
        out.clear();
    }
    assert!(
        wheel.memory() < idle + 2 * 1024 * 1024,
        "{} bytes kept",
        wheel.memory()
    );
}

#[test]
fn sweep_removes_cancelled_entries_everywhere() {
    let mut wheel = Wheel::new(0);
    let count = 4 * SWEEP_MIN as u64;
    (0..count).for_each(|key| wheel.insert(100 + key % 3 * 100_000, key));
    wheel.expire(100, 10, &mut Vec::new());
    wheel.insert(3, 0);
    wheel.insert(2, 1);
    wheel.cancelled(wheel.len() / 2);
    assert!(!wheel.wants_sweep(), "half is not more than half");
    wheel.cancelled(1);
    assert!(wheel.wants_sweep());
    wheel.sweep(|slot| slot.key % 2 == 0 && slot.due != 100_100);
    assert!(!wheel.wants_sweep());
    assert_eq!(wheel.next_due(), Some(3));
    let out = expire_all(&mut wheel, u64::MAX);
    assert!(out.is_sorted() && out.iter().all(|&(due, key)| key % 2 == 0 && due != 100_100));
    assert_eq!(wheel.len(), 0);
    assert_eq!(out[0], (3, 0));
    // Expect the entries that the sweep keeps, minus the five with even keys that had already
    // expired, plus the one even key that was inserted overdue.
    let survivors = (0..count)
        .filter(|key| key % 2 == 0 && key % 3 != 1)
        .count();
    assert_eq!(out.len(), survivors - 5 + 1);
}
