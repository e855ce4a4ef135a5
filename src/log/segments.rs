//! An append-only record store made of fixed-size segment files. Old records are dropped one file
//! at a time.
//!
//! The store does not interpret or index records: the caller keeps the [`SegmentLocation`] of each
//! one. A dropped file is recycled as the next segment, so its blocks stay allocated and fsync is
//! cheap.
//!
//! A file consists of a 24-byte header followed by records:
//!
//! ```text
//! header   magic "hlsg" | format u8 = 1 | 3 zero bytes | segment number u64 | previous checksum u32 | checksum u32
//! record   chained checksum u32 | payload checksum u32 | length u32 | payload
//! ```
//!
//! Integers are little-endian and checksums are CRC-32C. A record's chained checksum covers its
//! header and the previous checksum, across files. Stale records in a recycled file therefore never
//! continue the chain, and a missing or truncated file is detected.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::atomic::{create_folder, remove_if_exists, sync_folder};

const MAGIC: [u8; 8] = *b"hlsg\x01\0\0\0";
const FILE_HEADER_BYTES: usize = 24;
const RECORD_HEADER_BYTES: usize = 12;
const FILE_EXTENSION: &str = "segment";
const ZERO_CHUNK_BYTES: usize = 64 << 10;
/// Name of a dropped file that is kept for recycling.
const SPARE_FILE: &str = "spare";

/// The location of a record. Keeps the record's file readable, even after the segment is dropped.
#[derive(Clone, Debug)]
pub struct SegmentLocation {
    file: Arc<File>,
    offset: u64,
    length: u32,
    checksum: u32,
}

impl SegmentLocation {
    /// Reads the record and verifies its checksum.
    ///
    /// # Errors
    /// The read fails or the checksum does not match.
    pub fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.length as usize];
        self.file.read_exact_at(&mut bytes, self.offset)?;
        if crc32c::crc32c(&bytes) == self.checksum {
            Ok(bytes)
        } else {
            Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a record does not match its checksum",
            ))
        }
    }

    /// Reads the first `N` bytes of the record without verifying them.
    ///
    /// # Errors
    /// The read fails.
    pub fn read_prefix<const N: usize>(&self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.file.read_exact_at(&mut bytes, self.offset)?;
        Ok(bytes)
    }
}

struct Segment {
    number: u64,
    file: Arc<File>,
    bytes: u64,
    records: usize,
}

/// The segment files in one folder. There is a single writer, but any thread can read through a
/// `SegmentLocation`.
pub struct Segments {
    dir: PathBuf,
    file_bytes: u64,
    files: VecDeque<Segment>,
    /// The write offset in the last file.
    end: u64,
    /// The checksum of the last record. Each record's checksum includes the previous one, so the
    /// records form a chain.
    checksum: u32,
    /// The number of the next file to create.
    next_number: u64,
}

/// The result of reading a folder without changing it.
#[derive(Default)]
pub struct SegmentScan {
    /// The locations of the usable records, in order. If records are missing in the middle, only
    /// those after the last such gap are included.
    pub locations: Vec<SegmentLocation>,
    /// A description of each corruption found, except damage that a crash during the last write
    /// could explain.
    pub corruption: Vec<String>,
    /// The number of files, usable or not.
    pub files: usize,
}

impl Segments {
    /// Opens the segment files in `dir`, and returns the locations of their records in order.
    ///
    /// A torn last record is discarded, and so are all records before a gap. The result is
    /// therefore a contiguous run that ends at the last intact record. Only the caller can tell
    /// whether records are missing after it.
    ///
    /// # Errors
    /// The folder cannot be read or written.
    pub fn open(dir: &Path, file_bytes: u64) -> io::Result<(Segments, Vec<SegmentLocation>)> {
        create_folder(dir)?;
        let (segments, scan) = Segments::load(dir, file_bytes)?;
        for finding in &scan.corruption {
            tracing::warn!("{finding}; discarding the records up to there");
        }
        for number in segments.file_numbers()? {
            if segments
                .files
                .binary_search_by_key(&number, |file| file.number)
                .is_err()
            {
                remove_if_exists(&segments.path(number))?;
            }
        }
        segments.zero_after_last_record()?;
        Ok((segments, scan.locations))
    }

    /// Reports what [`Segments::open`] would find, and changes nothing.
    ///
    /// # Errors
    /// The files cannot be opened or read.
    pub fn scan(dir: &Path) -> io::Result<SegmentScan> {
        Segments::load(dir, 0).map(|(_, scan)| scan)
    }

    fn load(dir: &Path, file_bytes: u64) -> io::Result<(Segments, SegmentScan)> {
        let mut segments = Segments {
            dir: dir.to_owned(),
            file_bytes,
            files: VecDeque::new(),
            end: 0,
            checksum: 0,
            next_number: 1,
        };
        let mut numbers = segments.file_numbers()?;
        numbers.sort_unstable();
        let mut scan = SegmentScan {
            files: numbers.len(),
            ..SegmentScan::default()
        };
        for number in &numbers {
            segments.next_number = number + 1;
            let path = segments.path(*number);
            let is_last = Some(number) == numbers.last();
            let file = File::options().read(true).write(true).open(&path)?;
            let Some(previous_checksum) = read_file_header(&file, *number)? else {
                // A missing header is corruption, except in the last file, where a crash can cause
                // it.
                if !is_last {
                    scan.corruption
                        .push(format!("{} has a corrupt header", path.display()));
                }
                continue;
            };
            if !segments.files.is_empty() && previous_checksum != segments.checksum {
                scan.corruption.push(format!(
                    "records before {} are missing or corrupt",
                    path.display()
                ));
                scan.locations.clear();
                segments.files.clear();
            }
            segments.checksum = encode_file_header(*number, previous_checksum).1;
            segments.load_segment(*number, file, is_last, &mut scan.locations)?;
        }
        Ok((segments, scan))
    }

    fn file_numbers(&self) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name();
            let name = name.to_str().and_then(|name| name.split_once('.'));
            if let Some((number, FILE_EXTENSION)) = name {
                numbers.extend(number.parse::<u64>());
            }
        }
        Ok(numbers)
    }

    fn path(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{number:020}.{FILE_EXTENSION}"))
    }

    fn spare_path(&self) -> PathBuf {
        self.dir.join(SPARE_FILE)
    }

    /// Scans a file's record headers and adds the file as a segment. In the last file, payloads are
    /// verified too, because a crash may have torn a write there.
    fn load_segment(
        &mut self,
        number: u64,
        file: File,
        is_last: bool,
        locations: &mut Vec<SegmentLocation>,
    ) -> io::Result<()> {
        let bytes = file.metadata()?.len();
        let file = Arc::new(file);
        let mut end = FILE_HEADER_BYTES as u64;
        let mut records = 0;
        while end + RECORD_HEADER_BYTES as u64 <= bytes {
            let mut header = [0; RECORD_HEADER_BYTES];
            file.read_exact_at(&mut header, end)?;
            let [checksum, payload_checksum, length] = [0, 4, 8].map(|at| read_u32(&header, at));
            let location = SegmentLocation {
                file: file.clone(),
                offset: end + RECORD_HEADER_BYTES as u64,
                length,
                checksum: payload_checksum,
            };
            let next = location.offset + u64::from(length);
            if checksum != chained_checksum(self.checksum, payload_checksum, length) || next > bytes
            {
                break;
            }
            if is_last && location.read().is_err() {
                break;
            }
            end = next;
            records += 1;
            self.checksum = checksum;
            locations.push(location);
        }
        self.end = end;
        self.files.push_back(Segment {
            number,
            file,
            bytes,
            records,
        });
        Ok(())
    }

    /// Overwrites everything after the last valid record of the newest file with zeroes. A crash
    /// can leave intact records beyond a torn one. If the torn record were later written again,
    /// their checksums would match again and they would reappear.
    fn zero_after_last_record(&self) -> io::Result<()> {
        let Some(last) = self.files.back() else {
            return Ok(());
        };
        let mut chunk = vec![0; ZERO_CHUNK_BYTES];
        let mut at = self.end;
        while at < last.bytes {
            chunk.truncate((last.bytes - at) as usize);
            last.file.read_exact_at(&mut chunk, at)?;
            if chunk.iter().any(|byte| *byte != 0) {
                chunk.fill(0);
                last.file.write_all_at(&chunk, at)?;
            }
            at += chunk.len() as u64;
        }
        Ok(())
    }

    /// Appends a record. It survives a process crash immediately, and power loss after
    /// [`Segments::sync`].
    ///
    /// # Errors
    /// The write failed. The store is unchanged and the call can be retried.
    pub fn append(&mut self, record: &[u8]) -> io::Result<SegmentLocation> {
        let length = u32::try_from(record.len()).map_err(io::Error::other)?;
        let needed = (RECORD_HEADER_BYTES + record.len()) as u64;
        let fits = |last: &Segment| self.end + needed <= last.bytes;
        if !self.files.back().is_some_and(fits) {
            self.start_segment(FILE_HEADER_BYTES as u64 + needed)?;
        }
        let Some(last) = self.files.back_mut() else {
            return Err(io::Error::other("there is no file to write to"));
        };
        let payload_checksum = crc32c::crc32c(record);
        let checksum = chained_checksum(self.checksum, payload_checksum, length);
        let header = [checksum, payload_checksum, length].map(u32::to_le_bytes);
        last.file
            .write_all_at(&[header.as_flattened(), record].concat(), self.end)?;
        last.records += 1;
        let location = SegmentLocation {
            file: last.file.clone(),
            offset: self.end + RECORD_HEADER_BYTES as u64,
            length,
            checksum: payload_checksum,
        };
        self.end += needed;
        self.checksum = checksum;
        Ok(location)
    }

    /// Starts a new segment file, recycling the spare file if there is one. Syncs the previous file
    /// first, so that only the last file can be torn.
    fn start_segment(&mut self, min_bytes: u64) -> io::Result<()> {
        self.sync()?;
        let path = self.path(self.next_number);
        if self.spare_path().exists() {
            fs::rename(self.spare_path(), &path)?;
        }
        let mut options = File::options();
        let options = options.read(true).write(true).create(true).truncate(false);
        let file = options.open(&path)?;
        let (header, checksum) = encode_file_header(self.next_number, self.checksum);
        file.write_all_at(&header, 0)?;
        let mut bytes = file.metadata()?.len();
        if bytes < self.file_bytes.max(min_bytes) {
            bytes = self.file_bytes.max(min_bytes);
            preallocate(&file, bytes)?;
        }
        sync_folder(&self.dir)?;
        self.files.push_back(Segment {
            number: self.next_number,
            file: Arc::new(file),
            bytes,
            records: 0,
        });
        self.next_number += 1;
        self.end = FILE_HEADER_BYTES as u64;
        self.checksum = checksum;
        Ok(())
    }

    /// Makes all appended records durable.
    ///
    /// # Errors
    /// The fsync fails.
    pub fn sync(&self) -> io::Result<()> {
        self.files
            .back()
            .map_or(Ok(()), |last| last.file.sync_data())
    }

    /// Returns the total size of the segment files, in bytes.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// Returns the number of records in the oldest file, or `None` if there are fewer than two
    /// files, since the file being written cannot be dropped.
    pub fn oldest_record_count(&self) -> Option<usize> {
        (self.files.len() > 1).then(|| self.files.front().map_or(0, |file| file.records))
    }

    /// Drops the oldest file. It is kept for reuse as a future segment, unless a `SegmentLocation`
    /// still refers to it.
    ///
    /// # Errors
    /// The file cannot be removed or renamed.
    pub fn drop_oldest(&mut self) -> io::Result<()> {
        let Some(oldest) = self.files.pop_front() else {
            return Ok(());
        };
        let path = self.path(oldest.number);
        let has_readers = Arc::strong_count(&oldest.file) > 1;
        if has_readers || oldest.bytes != self.file_bytes || self.spare_path().exists() {
            return Ok(remove_if_exists(&path)?);
        }
        fs::rename(path, self.spare_path())
    }

    /// Deletes all segment files.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub fn remove_all(&mut self) -> io::Result<()> {
        remove_if_exists(&self.spare_path())?;
        while let Some(file) = self.files.pop_front() {
            remove_if_exists(&self.path(file.number))?;
        }
        // Also remove the next file, which a full disk may have left half created.
        Ok(remove_if_exists(&self.path(self.next_number))?)
    }
}

/// Encodes a file header. Returns the header and its checksum.
fn encode_file_header(number: u64, previous_checksum: u32) -> ([u8; FILE_HEADER_BYTES], u32) {
    let mut header = [0; FILE_HEADER_BYTES];
    header[..8].copy_from_slice(&MAGIC);
    header[8..16].copy_from_slice(&number.to_le_bytes());
    header[16..20].copy_from_slice(&previous_checksum.to_le_bytes());
    let checksum = crc32c::crc32c(&header[..20]);
    header[20..].copy_from_slice(&checksum.to_le_bytes());
    (header, checksum)
}

/// Reads a segment file's header and returns the checksum that links it to the previous file.
/// Returns `None` if the header is corrupt or its file number is not `number`.
fn read_file_header(mut file: &File, number: u64) -> io::Result<Option<u32>> {
    let mut read = Vec::with_capacity(FILE_HEADER_BYTES);
    io::Seek::rewind(&mut file)?;
    file.take(FILE_HEADER_BYTES as u64).read_to_end(&mut read)?;
    if read.len() < FILE_HEADER_BYTES {
        return Ok(None);
    }
    let previous_checksum = read_u32(&read, 16);
    Ok((read == encode_file_header(number, previous_checksum).0).then_some(previous_checksum))
}

fn chained_checksum(previous_checksum: u32, payload_checksum: u32, length: u32) -> u32 {
    let header = [payload_checksum, length].map(u32::to_le_bytes);
    crc32c::crc32c_append(previous_checksum, header.as_flattened())
}

fn read_u32(bytes: &[u8], at: usize) -> u32 {
    let word = bytes.get(at..at + 4).and_then(|word| word.try_into().ok());
    u32::from_le_bytes(word.unwrap_or_default())
}

/// Preallocates a file, so that a full disk is detected before any record is written to it.
fn preallocate(file: &File, bytes: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    match fallocate(file, FallocateFlags::empty(), 0, bytes) {
        // The file system does not support `fallocate`.
        Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::INVAL) => file.set_len(bytes),
        allocated => Ok(allocated?),
    }
}
