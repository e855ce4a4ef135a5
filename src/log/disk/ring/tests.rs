//! Format, slot reuse and recovery of the ring.

use super::super::sim_disk::SimDisk;
use super::*;

const SLOT_BYTES: u64 = Ring::SLOT_BYTES;

fn offset(slot: u64) -> u64 {
    BLOCK + slot * SLOT_BYTES
}

fn open(disk: &SimDisk) -> (Ring, Vec<(u64, Vec<u8>)>) {
    let mut records = Vec::new();
    let mut keep = |place, record| {
        records.push((place, record));
        Ok(())
    };
    let ring = Ring::open(Box::new(disk.clone()), SLOT_BYTES, &mut keep).unwrap();
    (ring, records)
}

fn append(ring: &Ring, record: &[u8]) -> u64 {
    let fill = |out: &mut [u8]| out.copy_from_slice(record);
    ring.append(record.len(), true, fill).unwrap()
}

#[test]
fn format_1_never_changes() {
    let disk = SimDisk::new();
    let ring = open(&disk).0;
    assert_eq!(append(&ring, b"one"), 0);
    assert_eq!(append(&ring, b"three"), 19);
    let bytes = disk.bytes();
    let hex = |from: usize, length: usize| -> String {
        let bytes = bytes[from..from + length].iter();
        bytes.map(|byte| format!("{byte:02x}")).collect()
    };
    assert_eq!(hex(0, 8), "686c677201000000");
    let slot = "686c677300000000000000000000000000000000000000000000000000000000";
    assert_eq!(
        (hex(4_096, 4), hex(4_104, 24)),
        (slot[..8].into(), slot[16..].into())
    );
    let records = "0000000000000000030000000000000000000000";
    assert_eq!(hex(8_192, 12), records[..24]);
    assert_eq!(hex(8_192 + 19, 12), "130000000000000005000000");
    assert_eq!(bytes.len() as u64, offset(1));
}

/// Records that are larger than a slot, and a file that is written over and becomes smaller.
#[test]
fn records_go_over_slots_and_slots_are_used_again() {
    let disk = SimDisk::new();
    let mut ring = open(&disk).0;
    let record = |n: u64| vec![n as u8 + 1; (n as usize % 4) * 3_000_001 + 7];
    let mut places = Vec::new();
    for n in 0..40 {
        places.push(append(&ring, &record(n)));
        if n % 8 == 7 {
            ring.release(places[n as usize - 1]).unwrap();
            let (again, found) = open(&disk);
            ring = again;
            let last: Vec<_> = (n - 1..=n)
                .map(|n| (places[n as usize], record(n)))
                .collect();
            assert!(found.ends_with(&last), "{n}");
        }
        assert!(ring.bytes() < 20 * SLOT_BYTES, "{n}: {}", ring.bytes());
    }
    // The file becomes smaller as soon as what is needed has come to its beginning.
    for n in 0..10 {
        let place = append(&ring, &record(4 * n + 1));
        ring.release(place).unwrap();
    }
    assert!(ring.bytes() <= offset(SPARE as u64 + 3), "{}", ring.bytes());
    let last = append(&ring, b"smaller");
    let (ring, found) = open(&disk);
    assert_eq!(found.last(), Some(&(last, b"smaller".to_vec())));
    let mut out = [0; 7];
    ring.read(last + Ring::HEAD, &mut out).unwrap();
    assert_eq!(&out, b"smaller");
}

#[test]
fn what_is_damaged_before_its_end_is_refused() {
    let disk = SimDisk::new();
    let ring = open(&disk).0;
    for n in 0..5 {
        append(&ring, &vec![n; 2_000_000]);
    }
    drop(ring);
    disk.write(offset(0) + BLOCK + 500_000, b"!").unwrap();
    let opened = Ring::open(Box::new(disk.clone()), SLOT_BYTES, &mut |_, _| Ok(()));
    let said = opened.unwrap_err().to_string();
    assert!(said.contains("later record"), "{said}");
    disk.write(offset(1), &[0; 64]).unwrap();
    let opened = Ring::open(Box::new(disk.clone()), SLOT_BYTES, &mut |_, _| Ok(()));
    assert!(opened.unwrap_err().to_string().contains("is missing"));
    disk.write(4, &[2]).unwrap();
    let opened = Ring::open(Box::new(disk), SLOT_BYTES, &mut |_, _| Ok(()));
    assert!(opened.unwrap_err().to_string().contains("newer version"));
}

const SMALL_SLOT: u64 = 3 * BLOCK;

/// Opens a ring with small slots; also returns the place of its last record.
fn open_small(disk: &SimDisk) -> io::Result<(Ring, Option<u64>)> {
    let mut last = None;
    let ring = Ring::open(Box::new(disk.clone()), SMALL_SLOT, &mut |place, _| {
        last = Some(place);
        Ok(())
    })?;
    Ok((ring, last))
}

/// A ring that has reused slots, and the places of its live records. The newest slot has several.
fn reused_ring() -> (SimDisk, Ring, Vec<u64>) {
    let disk = SimDisk::new();
    let ring = open_small(&disk).unwrap().0;
    let mut places = Vec::new();
    for n in 0..470_usize {
        places.push(append(&ring, &[7; 100]));
        ring.release(places[n.saturating_sub(100)]).unwrap();
    }
    (disk, ring, places.split_off(370))
}

#[test]
fn unsynced_record_is_durable_after_opening() {
    let disk = SimDisk::new();
    let ring = open_small(&disk).unwrap().0;
    let place = ring.append(20_000, false, |out| out.fill(1)).unwrap();
    let restarted = disk.handed_on();
    assert_eq!(open_small(&restarted).unwrap().1, Some(place));
    for seed in 0..20 {
        assert_eq!(open_small(&restarted.cut(seed)).unwrap().1, Some(place));
    }
}

#[test]
fn record_of_a_failed_sync_is_rewritten_on_opening() {
    let disk = SimDisk::new();
    let ring = open_small(&disk).unwrap().0;
    let place = ring.append(5_000, false, |out| out.fill(1)).unwrap();
    disk.forget_unsynced();
    assert_eq!(open_small(&disk.cut(0)).unwrap().1, None);
    assert_eq!(open_small(&disk).unwrap().1, Some(place));
    assert_eq!(open_small(&disk.cut(0)).unwrap().1, Some(place));
}

#[test]
fn only_the_last_record_may_be_torn() {
    let (disk, ring, places) = reused_ring();
    for (n, place) in places.iter().enumerate() {
        // Place, length, checksum and content.
        for field in [0, 8, 12, 50] {
            let mut bytes = disk.bytes();
            bytes[ring.locate(place + field).unwrap().0 as usize] ^= 1;
            let last = open_small(&SimDisk::holding(bytes))
                .ok()
                .map(|(_, last)| last);
            let expected = (n + 1 == places.len()).then(|| Some(places[n - 1]));
            assert_eq!(last, expected, "record {n}, byte {field}");
        }
    }
}

#[test]
fn garbled_slot_head_is_refused_unless_the_slot_is_free() {
    let (disk, ring, places) = reused_ring();
    let slots = lock(&ring.slots);
    assert!(!slots.free.is_empty());
    for slot in 0..slots.total {
        for fill in [0, 0xa5] {
            let garbled = disk.handed_on();
            garbled
                .write(ring.offset(slot), &[fill; BLOCK_BYTES])
                .unwrap();
            let last = open_small(&garbled).ok().map(|(_, last)| last);
            let expected = slots.free.contains(&slot).then(|| places.last().copied());
            assert_eq!(last, expected, "slot {slot}");
        }
    }
}

#[test]
fn truncated_slot_with_records_is_refused() {
    let disk = SimDisk::new();
    append(&open_small(&disk).unwrap().0, b"acknowledged");
    disk.set_len(BLOCK + SMALL_SLOT - 1).unwrap();
    let before = disk.bytes();
    assert!(open_small(&disk).is_err());
    assert!(disk.bytes() == before);
}

/// Content for a record at `place` that imitates empty records, `pieces` pieces further on.
fn imitation(ring: &Ring, place: u64, pieces: u64) -> Vec<u8> {
    let head = |n| record_head(place + n * Ring::HEAD + pieces * ring.piece_bytes(), b"");
    (1..=40).flat_map(head).chain([1]).collect()
}

#[test]
fn content_that_imitates_records_never_blocks_an_intact_log() {
    // Some of these distances match the piece that reuses the slot.
    for pieces in [0, 1, 2, 3, 1_000_000] {
        let disk = SimDisk::new();
        let ring = open_small(&disk).unwrap().0;
        for _ in 0..60 {
            let end = lock(&ring.writer).end;
            let place = append(&ring, &imitation(&ring, end, pieces));
            ring.release(place).unwrap();
            let copy = SimDisk::holding(disk.bytes());
            assert_eq!(open_small(&copy).unwrap().1, Some(place), "{pieces}");
        }
    }
}

#[test]
fn torn_record_is_dropped_despite_imitations_of_another_piece() {
    let disk = SimDisk::new();
    let ring = open_small(&disk).unwrap().0;
    append(&ring, &imitation(&ring, 0, 1));
    let end = lock(&ring.writer).end;
    append(&ring, &imitation(&ring, end, 1));
    let content = ring.locate(end + Ring::HEAD).unwrap().0;
    disk.write(content, &[0; 8]).unwrap();
    assert_eq!(open_small(&disk).unwrap().1, Some(0));
}
