//! Records in files of one size: appended at the end, dropped from the front, a file at a time.
//!
//! It knows nothing of what records mean, nor by what they are found: whoever appends them keeps the
//! [`Place`] of each. A file that is dropped is written over by the next one, so that its blocks stay
//! allocated and a sync has little to do.
//!
//! ```text
//! file     "hlsg" | format u8 = 1 | 0 u24 | number u64 | sum before u32 | sum u32    24 bytes
//! record   sum u32 | sum of its bytes u32 | length u32 | its bytes
//! ```
//!
//! All is little-endian, and sums are CRC-32C. The sum of a record covers its head and the sum before
//! it, from file to file. So what a file held before it was written over never follows what was written
//! since, and a missing file or end is noticed.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::disk::files::{make_folder, remove_if_there, sync_folder};

const MAGIC: [u8; 8] = *b"hlsg\x01\0\0\0";
const FILE_HEAD: usize = 24;
const RECORD_HEAD: usize = 12;
const ENDING: &str = "segment";
const WIPED_AT_ONCE: usize = 64 << 10;
/// What was dropped, and is written over next.
const SPARE: &str = "spare";

/// Where a record lies. The file stays readable for as long as somebody has a place in it.
#[derive(Clone, Debug)]
pub struct Place {
    file: Arc<File>,
    offset: u64,
    length: u32,
    sum: u32,
}

impl Place {
    /// Reads the record.
    ///
    /// # Errors
    /// The disk does not give back what was written.
    pub fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; self.length as usize];
        self.file.read_exact_at(&mut bytes, self.offset)?;
        match crc32c::crc32c(&bytes) == self.sum {
            true => Ok(bytes),
            false => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "a record is not what was written",
            )),
        }
    }

    /// The first bytes of the record, unchecked.
    ///
    /// # Errors
    /// They cannot be read.
    pub fn begin<const N: usize>(&self) -> io::Result<[u8; N]> {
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

/// The files of a folder. One owner writes; places can be read from anywhere.
pub struct Segments {
    dir: PathBuf,
    file_bytes: u64,
    files: VecDeque<Segment>,
    /// The end of the last one.
    end: u64,
    /// The sum before the next record.
    sum: u32,
    /// Of the next file.
    number: u64,
}

/// The result of reading a folder without changing it.
#[derive(Default)]
pub struct Scan {
    /// The records after the last gap, in order.
    pub places: Vec<Place>,
    /// Corruption that a torn write cannot explain.
    pub damage: Vec<String>,
    /// The number of files, usable or not.
    pub files: usize,
}

impl Segments {
    /// Opens the files of a folder, and returns where their records lie, in order.
    ///
    /// A record that was cut off at the end is given up, and so is all before a gap: what is returned
    /// is whole, and ends where the folder ends. Only its owner knows whether that is far enough.
    ///
    /// # Errors
    /// The folder cannot be read or written.
    pub fn open(dir: &Path, file_bytes: u64) -> io::Result<(Segments, Vec<Place>)> {
        make_folder(dir)?;
        let (segments, scan) = Segments::load(dir, file_bytes)?;
        for damage in &scan.damage {
            tracing::warn!("{damage}; discarding the records up to there");
        }
        for number in segments.numbers()? {
            if segments
                .files
                .binary_search_by_key(&number, |file| file.number)
                .is_err()
            {
                remove_if_there(&segments.path(number))?;
            }
        }
        segments.wipe_rest()?;
        Ok((segments, scan.places))
    }

    /// Reports what [`Segments::open`] would find, and changes nothing.
    ///
    /// # Errors
    /// The files cannot be opened or read.
    pub fn scan(dir: &Path) -> io::Result<Scan> {
        Segments::load(dir, 0).map(|(_, scan)| scan)
    }

    fn load(dir: &Path, file_bytes: u64) -> io::Result<(Segments, Scan)> {
        let mut segments = Segments {
            dir: dir.to_owned(),
            file_bytes,
            files: VecDeque::new(),
            end: 0,
            sum: 0,
            number: 1,
        };
        let mut numbers = segments.numbers()?;
        numbers.sort_unstable();
        let mut scan = Scan {
            files: numbers.len(),
            ..Scan::default()
        };
        for number in &numbers {
            segments.number = number + 1;
            let (path, is_last) = (segments.path(*number), Some(number) == numbers.last());
            let file = File::options().read(true).write(true).open(&path)?;
            let Some(before) = read_head(&file, *number)? else {
                // A crash can leave the last file without a header.
                if !is_last {
                    scan.damage
                        .push(format!("{} has a corrupt header", path.display()));
                }
                continue;
            };
            if !segments.files.is_empty() && before != segments.sum {
                scan.damage.push(format!(
                    "records before {} are missing or corrupt",
                    path.display()
                ));
                scan.places.clear();
                segments.files.clear();
            }
            segments.sum = head(*number, before).1;
            segments.take(*number, file, is_last, &mut scan.places)?;
        }
        Ok((segments, scan))
    }

    fn numbers(&self) -> io::Result<Vec<u64>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let name = entry?.file_name();
            let name = name.to_str().and_then(|name| name.split_once('.'));
            if let Some((number, ENDING)) = name {
                numbers.extend(number.parse::<u64>());
            }
        }
        Ok(numbers)
    }

    fn path(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{number:020}.{ENDING}"))
    }

    fn spare(&self) -> PathBuf {
        self.dir.join(SPARE)
    }

    /// Walks over the records of a file; of the last one the bytes are read as well, because the end of
    /// a process may have cut a write off there.
    fn take(
        &mut self,
        number: u64,
        file: File,
        is_last: bool,
        places: &mut Vec<Place>,
    ) -> io::Result<()> {
        let bytes = file.metadata()?.len();
        let file = Arc::new(file);
        let (mut end, mut records) = (FILE_HEAD as u64, 0);
        while end + RECORD_HEAD as u64 <= bytes {
            let mut head = [0; RECORD_HEAD];
            file.read_exact_at(&mut head, end)?;
            let [sum, of_bytes, length] = [0, 4, 8].map(|at| word(&head, at));
            let place = Place {
                file: file.clone(),
                offset: end + RECORD_HEAD as u64,
                length,
                sum: of_bytes,
            };
            let next = place.offset + u64::from(length);
            if sum != record_sum(self.sum, of_bytes, length) || next > bytes {
                break;
            }
            if is_last && place.read().is_err() {
                break;
            }
            (end, records, self.sum) = (next, records + 1, sum);
            places.push(place);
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

    /// Clears what lies behind the last record: of a write that was cut off, whole records may be left
    /// there, which must not follow upon the same one written again.
    fn wipe_rest(&self) -> io::Result<()> {
        let Some(last) = self.files.back() else {
            return Ok(());
        };
        let mut piece = vec![0; WIPED_AT_ONCE];
        let mut at = self.end;
        while at < last.bytes {
            piece.truncate((last.bytes - at) as usize);
            last.file.read_exact_at(&mut piece, at)?;
            if piece.iter().any(|byte| *byte != 0) {
                piece.fill(0);
                last.file.write_all_at(&piece, at)?;
            }
            at += piece.len() as u64;
        }
        Ok(())
    }

    /// Appends a record. It survives the end of the process, and a power cut after [`Segments::sync`].
    ///
    /// # Errors
    /// It could not be written. Nothing has changed, and it may be tried again.
    pub fn append(&mut self, record: &[u8]) -> io::Result<Place> {
        let length = u32::try_from(record.len()).map_err(io::Error::other)?;
        let needed = (RECORD_HEAD + record.len()) as u64;
        let fits = |last: &Segment| self.end + needed <= last.bytes;
        if !self.files.back().is_some_and(fits) {
            self.begin_file(FILE_HEAD as u64 + needed)?;
        }
        let Some(last) = self.files.back_mut() else {
            return Err(io::Error::other("there is no file to write to"));
        };
        let of_bytes = crc32c::crc32c(record);
        let sum = record_sum(self.sum, of_bytes, length);
        let head = [sum, of_bytes, length].map(u32::to_le_bytes);
        last.file
            .write_all_at(&[head.as_flattened(), record].concat(), self.end)?;
        last.records += 1;
        let place = Place {
            file: last.file.clone(),
            offset: self.end + RECORD_HEAD as u64,
            length,
            sum: of_bytes,
        };
        (self.end, self.sum) = (self.end + needed, sum);
        Ok(place)
    }

    /// Begins a file, on the blocks of one that was dropped if there is one. The one before is whole on
    /// the disk by then: only the last can be cut off.
    fn begin_file(&mut self, least: u64) -> io::Result<()> {
        self.sync()?;
        let path = self.path(self.number);
        if self.spare().exists() {
            fs::rename(self.spare(), &path)?;
        }
        let mut options = File::options();
        let options = options.read(true).write(true).create(true).truncate(false);
        let file = options.open(&path)?;
        let (head, sum) = head(self.number, self.sum);
        file.write_all_at(&head, 0)?;
        let mut bytes = file.metadata()?.len();
        if bytes < self.file_bytes.max(least) {
            bytes = self.file_bytes.max(least);
            allocate(&file, bytes)?;
        }
        sync_folder(&self.dir)?;
        self.files.push_back(Segment {
            number: self.number,
            file: Arc::new(file),
            bytes,
            records: 0,
        });
        self.number += 1;
        (self.end, self.sum) = (FILE_HEAD as u64, sum);
        Ok(())
    }

    /// Makes everything durable that was appended.
    ///
    /// # Errors
    /// As of [`Segments::append`].
    pub fn sync(&self) -> io::Result<()> {
        self.files
            .back()
            .map_or(Ok(()), |last| last.file.sync_data())
    }

    /// Bytes that the files take.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }

    /// How many records leave with the oldest file; `None`: it is the one that is written to.
    pub fn oldest(&self) -> Option<usize> {
        (self.files.len() > 1).then(|| self.files.front().map_or(0, |file| file.records))
    }

    /// Drops the oldest file. If nobody has a place in it any more, it is written over next.
    ///
    /// # Errors
    /// It cannot be removed.
    pub fn drop_oldest(&mut self) -> io::Result<()> {
        let Some(oldest) = self.files.pop_front() else {
            return Ok(());
        };
        let path = self.path(oldest.number);
        let is_read = Arc::strong_count(&oldest.file) > 1;
        if is_read || oldest.bytes != self.file_bytes || self.spare().exists() {
            return Ok(remove_if_there(&path)?);
        }
        fs::rename(path, self.spare())
    }

    /// Drops everything.
    ///
    /// # Errors
    /// A file cannot be removed.
    pub fn remove_all(&mut self) -> io::Result<()> {
        remove_if_there(&self.spare())?;
        while let Some(file) = self.files.pop_front() {
            remove_if_there(&self.path(file.number))?;
        }
        // A full disk may have left the next file half created.
        Ok(remove_if_there(&self.path(self.number))?)
    }
}

/// The head of a file, and its sum.
fn head(number: u64, before: u32) -> ([u8; FILE_HEAD], u32) {
    let mut head = [0; FILE_HEAD];
    head[..8].copy_from_slice(&MAGIC);
    head[8..16].copy_from_slice(&number.to_le_bytes());
    head[16..20].copy_from_slice(&before.to_le_bytes());
    let sum = crc32c::crc32c(&head[..20]);
    head[20..].copy_from_slice(&sum.to_le_bytes());
    (head, sum)
}

/// The sum before a file, if it has a whole head of its own.
fn read_head(mut file: &File, number: u64) -> io::Result<Option<u32>> {
    let mut read = Vec::with_capacity(FILE_HEAD);
    io::Seek::rewind(&mut file)?;
    file.take(FILE_HEAD as u64).read_to_end(&mut read)?;
    if read.len() < FILE_HEAD {
        return Ok(None);
    }
    let before = word(&read, 16);
    Ok((read == head(number, before).0).then_some(before))
}

fn record_sum(before: u32, of_bytes: u32, length: u32) -> u32 {
    let head = [of_bytes, length].map(u32::to_le_bytes);
    crc32c::crc32c_append(before, head.as_flattened())
}

fn word(bytes: &[u8], at: usize) -> u32 {
    let word = bytes.get(at..at + 4).and_then(|word| word.try_into().ok());
    u32::from_le_bytes(word.unwrap_or_default())
}

/// Takes blocks for a file now, so that a full disk says so before anything is written there.
fn allocate(file: &File, bytes: u64) -> io::Result<()> {
    use rustix::fs::{FallocateFlags, fallocate};
    match fallocate(file, FallocateFlags::empty(), 0, bytes) {
        // Not every file system can.
        Err(rustix::io::Errno::OPNOTSUPP | rustix::io::Errno::INVAL) => file.set_len(bytes),
        allocated => Ok(allocated?),
    }
}
