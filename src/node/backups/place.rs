//! Backup locations: a local file, or an object in an S3 bucket (cargo feature `s3`).
//!
//! In both cases a backup appears under its name only once it is complete.

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::str::FromStr;
use tokio_util::io::{StreamReader, SyncIoBridge};

use super::partial_file::PartialFile;
#[cfg(feature = "s3")]
use super::s3::Object;

/// URL prefix of an S3 location.
const S3: &str = "s3://";

/// A file or directory, either local or in an S3 bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Place {
    File(PathBuf),
    #[cfg(feature = "s3")]
    Object(Object),
}

impl FromStr for Place {
    type Err = String;

    fn from_str(text: &str) -> Result<Place, String> {
        match text.strip_prefix(S3) {
            None if scheme(text.trim_start()).is_some() => Err(format!(
                "{text}: unsupported URL; use a file path or s3://BUCKET/NAME"
            )),
            None => Ok(Place::File(text.into())),
            #[cfg(feature = "s3")]
            Some(object) => {
                let object = object.parse();
                Ok(Place::Object(
                    object.map_err(|error| format!("{text}: {error}"))?,
                ))
            }
            #[cfg(not(feature = "s3"))]
            Some(_) => Err(format!(
                "{text}: this binary has no object store support; build it with `--features s3`"
            )),
        }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::File(path) => path.display().fmt(f),
            #[cfg(feature = "s3")]
            Place::Object(object) => write!(f, "{S3}{object}"),
        }
    }
}

impl Place {
    /// Returns the local path, or `None` for an S3 location.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Place::File(path) => Some(path),
            #[cfg(feature = "s3")]
            Place::Object(_) => None,
        }
    }

    /// Returns the location of `name` inside this directory.
    #[must_use]
    pub fn join(&self, name: &str) -> Place {
        match self {
            Place::File(folder) => Place::File(folder.join(name)),
            #[cfg(feature = "s3")]
            Place::Object(folder) => Place::Object(folder.join(name)),
        }
    }

    /// Writes the stream atomically. On error the previous content, if any, is left unchanged.
    /// `store_bytes` is the size of the store that is backed up, or 0 if unknown.
    #[doc(hidden)]
    pub async fn write(
        &self,
        chunks: impl Stream<Item = io::Result<Bytes>>,
        #[cfg_attr(not(feature = "s3"), allow(unused_variables))] store_bytes: u64,
    ) -> io::Result<()> {
        let mut chunks = pin!(chunks);
        match self {
            Place::File(file) => {
                let mut new = PartialFile::create(file)?;
                while let Some(chunk) = chunks.next().await {
                    new.write(&chunk?)?;
                }
                new.commit()
            }
            #[cfg(feature = "s3")]
            Place::Object(object) => object.write(chunks, store_bytes).await,
        }
    }

    /// Opens the location for reading. The reader blocks, so use it on a blocking thread.
    #[doc(hidden)]
    pub async fn read(&self) -> io::Result<Box<dyn Read + Send>> {
        match self {
            Place::File(file) => Ok(Box::new(io::BufReader::new(File::open(file)?))),
            #[cfg(feature = "s3")]
            Place::Object(object) => Ok(Box::new(reader(object.read().await?))),
        }
    }

    /// Lists the names in this directory. A missing directory counts as empty.
    pub(super) async fn names(&self) -> io::Result<Vec<String>> {
        match self {
            Place::File(folder) => {
                let entries = match fs::read_dir(folder) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
                    entries => entries?,
                };
                // A name that is not valid UTF-8 cannot be a backup.
                let name = |entry: io::Result<fs::DirEntry>| {
                    entry.map(|entry| entry.file_name().into_string().ok())
                };
                entries
                    .filter_map(|entry| name(entry).transpose())
                    .collect()
            }
            #[cfg(feature = "s3")]
            Place::Object(folder) => folder.names().await,
        }
    }

    pub(super) async fn remove(&self) -> io::Result<()> {
        match self {
            Place::File(file) => fs::remove_file(file),
            #[cfg(feature = "s3")]
            Place::Object(object) => object.remove().await,
        }
    }
}

/// Adapts a byte stream to a blocking reader.
pub fn reader(chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> impl Read + Send {
    SyncIoBridge::new(StreamReader::new(Box::pin(chunks)))
}

/// Returns the scheme of a URL, even if path normalisation has reduced its `//` to one slash.
fn scheme(text: &str) -> Option<&str> {
    let (scheme, _) = text.split_once(":/")?;
    let allowed = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
    let valid =
        scheme.starts_with(|c: char| c.is_ascii_alphabetic()) && scheme.chars().all(allowed);
    valid.then_some(scheme)
}
