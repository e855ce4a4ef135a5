//! Tests of the ring file's format, slot reuse and recovery.

use super::*;
use crate::log::disk::sim_disk::SimDisk;

const SLOT_BYTES: u64 = RingFile::SLOT_BYTES;

fn offset(slot: u64) -> u64 {
    BLOCK + slot * SLOT_BYTES
}

fn open(disk: &SimDisk) -> (RingFile, Vec<(u64, Vec<u8>)>) {
    let mut records = Vec::new();
    let mut keep = |position, record| {
        records.push((position, record));
        Ok(())
    };
    let ring = RingFile::open(Box::new(disk.clone()), SLOT_BYTES, &mut keep).unwrap();
    (ring, records)
}

fn append(ring: &RingFile, record: &[u8]) -> u64 {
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

/// Covers records larger than a slot, slot reuse and shrinking of the file.
#[test]
fn records_span_slots_and_slots_are_reused() {
    let disk = SimDisk::new();
    let mut ring = open(&disk).0;
    let record = |n: u64| vec![n as u8 + 1; (n as usize % 4) * 3_000_001 + 7];
    let mut positions = Vec::new();
    for n in 0..40 {
        positions.push(append(&ring, &record(n)));
        if n % 8 == 7 {
            ring.release(positions[n as usize - 1]).unwrap();
            let (reopened, found) = open(&disk);
            ring = reopened;
            let last: Vec<_> = (n - 1..=n)
                .map(|n| (positions[n as usize], record(n)))
                .collect();
            assert!(found.ends_with(&last), "{n}");
        }
        assert!(ring.bytes() < 20 * SLOT_BYTES, "{n}: {}", ring.bytes());
    }
    // The file shrinks once the live records have wrapped around to its start.
    for n in 0..10 {
        let position = append(&ring, &record(4 * n + 1));
        ring.release(position).unwrap();
    }
    assert!(
        ring.bytes() <= offset(SPARE_SLOTS as u64 + 3),
        "{}",
        ring.bytes()
    );
    let last = append(&ring, b"smaller");
    let (ring, found) = open(&disk);
    assert_eq!(found.last(), Some(&(last, b"smaller".to_vec())));
    let mut out = [0; 7];
    ring.read(last + RingFile::HEADER_BYTES, &mut out).unwrap();
    assert_eq!(&out, b"smaller");
}

#[test]
fn rejects_corruption_before_last_record() {
    let disk = SimDisk::new();
    let ring = open(&disk).0;
    for n in 0..5 {
        append(&ring, &vec![n; 2_000_000]);
    }
    drop(ring);
    disk.write(offset(0) + BLOCK + 500_000, b"!").unwrap();
    let opened = RingFile::open(Box::new(disk.clone()), SLOT_BYTES, &mut |_, _| Ok(()));
    let error = opened.unwrap_err().to_string();
    assert!(error.contains("later record"), "{error}");
    disk.write(offset(1), &[0; 64]).unwrap();
    let opened = RingFile::open(Box::new(disk.clone()), SLOT_BYTES, &mut |_, _| Ok(()));
    assert!(opened.unwrap_err().to_string().contains("is missing"));
    disk.write(4, &[2]).unwrap();
    let opened = RingFile::open(Box::new(disk), SLOT_BYTES, &mut |_, _| Ok(()));
    assert!(opened.unwrap_err().to_string().contains("newer version"));
}

const SMALL_SLOT: u64 = 3 * BLOCK;

/// Opens a ring with small slots. Also returns the position of its last record.
fn open_small(disk: &SimDisk) -> io::Result<(RingFile, Option<u64>)> {
    let mut last = None;
    let ring = RingFile::open(Box::new(disk.clone()), SMALL_SLOT, &mut |position, _| {
        last = Some(position);
        Ok(())
    })?;
    Ok((ring, last))
}

/// Creates a ring file that has wrapped around and reused its space, and returns the positions of
/// the records still in it. The most recently used slot holds several records.
fn reused_ring() -> (SimDisk, RingFile, Vec<u64>) {
    let disk = SimDisk::new();
    let ring = open_small(&disk).unwrap().0;
    let mut positions = Vec::new();
    for n in 0..470_usize {
        positions.push(append(&ring, &[7; 100]));
        ring.release(positions[n.saturating_sub(100)]).unwrap();
    }
    (disk, ring, positions.split_off(370))
}

#[test]
fn unsynced_record_is_durable_after_opening() {
    let disk = SimDisk::new();
    let ring = open_small(&disk).unwrap().0;
    let position = ring.append(20_000, false, |out| out.fill(1)).unwrap();
    let restarted = disk.after_process_crash();
    assert_eq!(open_small(&restarted).unwrap().1, Some(position));
    for seed in 0..20 {
        assert_eq!(
            open_small(&restarted.after_power_loss(seed)).unwrap().1,
            Some(position)
        );
    }
}

#[test]
fn record_of_a_failed_sync_is_rewritten_on_opening() {
    let disk = SimDisk::new();
    let ring = open_small(&disk).unwrap().0;
    let position = ring.append(5_000, false, |out| out.fill(1)).unwrap();
    disk.forget_unsynced();
    assert_eq!(open_small(&disk.after_power_loss(0)).unwrap().1, None);
    assert_eq!(open_small(&disk).unwrap().1, Some(position));
    assert_eq!(
        open_small(&disk.after_power_loss(0)).unwrap().1,
        Some(position)
    );
}

#[test]
fn only_the_last_record_may_be_torn() {
    let (disk, ring, positions) = reused_ring();
    for (n, position) in positions.iter().enumerate() {
        // Flip a bit in each part of the record in turn: its position, length, checksum and
        // payload.
        for field in [0, 8, 12, 50] {
            let mut bytes = disk.bytes();
            bytes[ring.locate(position + field).unwrap().0 as usize] ^= 1;
            let last = open_small(&SimDisk::from_bytes(bytes))
                .ok()
                .map(|(_, last)| last);
            let expected = (n + 1 == positions.len()).then(|| Some(positions[n - 1]));
            assert_eq!(last, expected, "record {n}, byte {field}");
        }
    }
}

#[test]
fn rejects_garbled_slot_header_unless_slot_is_free() {
    let (disk, ring, positions) = reused_ring();
    let slots = lock(&ring.slots);
    assert!(!slots.free.is_empty());
    for slot in 0..slots.total {
        for fill in [0, 0xa5] {
            let garbled = disk.after_process_crash();
            garbled
                .write(ring.slot_offset(slot), &[fill; BLOCK_BYTES])
                .unwrap();
            let last = open_small(&garbled).ok().map(|(_, last)| last);
            let expected = slots
                .free
                .contains(&slot)
                .then(|| positions.last().copied());
            assert_eq!(last, expected, "slot {slot}");
        }
    }
}

#[test]
fn rejects_truncated_slot_with_records() {
    let disk = SimDisk::new();
    append(&open_small(&disk).unwrap().0, b"acknowledged");
    disk.set_len(BLOCK + SMALL_SLOT - 1).unwrap();
    let before = disk.bytes();
    assert!(open_small(&disk).is_err());
    assert!(disk.bytes() == before);
}

/// Returns a payload, for the record at `position`, that consists of fake empty records. Recovery
/// must not mistake them for real ones. `chunks` is how many chunks further along in the stream
/// they claim to be.
fn imitation(ring: &RingFile, position: u64, chunks: u64) -> Vec<u8> {
    let header = |n| {
        encode_record_header(
            position + n * RingFile::HEADER_BYTES + chunks * ring.chunk_bytes(),
            b"",
        )
    };
    (1..=40).flat_map(header).chain([1]).collect()
}

#[test]
fn content_that_imitates_records_never_blocks_an_intact_log() {
    // `chunks` is how far ahead in the stream the fake records claim to be. For some values, that
    // is exactly the chunk that later reuses their part of the file.
    for chunks in [0, 1, 2, 3, 1_000_000] {
        let disk = SimDisk::new();
        let ring = open_small(&disk).unwrap().0;
        for _ in 0..60 {
            let end = lock(&ring.writer).end;
            let position = append(&ring, &imitation(&ring, end, chunks));
            ring.release(position).unwrap();
            let copy = SimDisk::from_bytes(disk.bytes());
            assert_eq!(open_small(&copy).unwrap().1, Some(position), "{chunks}");
        }
    }
}

#[test]
fn drops_torn_record_despite_imitations_of_another_chunk() {
    let disk = SimDisk::new();
    let ring = open_small(&disk).unwrap().0;
    append(&ring, &imitation(&ring, 0, 1));
    let end = lock(&ring.writer).end;
    append(&ring, &imitation(&ring, end, 1));
    let content = ring.locate(end + RingFile::HEADER_BYTES).unwrap().0;
    disk.write(content, &[0; 8]).unwrap();
    assert_eq!(open_small(&disk).unwrap().1, Some(0));
}
