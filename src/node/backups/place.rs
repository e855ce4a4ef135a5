//! Where a backup is: a file, or an object in a bucket (a feature of the build: `s3`).
//!
//! Either has its name only when it is whole.

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::str::FromStr;
use tokio_util::io::{StreamReader, SyncIoBridge};

#[cfg(feature = "s3")]
use super::object::Object;
use super::partial::PartialFile;

/// What the URL of an object begins with.
const S3: &str = "s3://";

/// A file or a folder, or the same in a bucket.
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
                    object.map_err(|why| format!("{text}: {why}"))?,
                ))
            }
            #[cfg(not(feature = "s3"))]
            Some(_) => Err(format!(
                "{text}: this binary knows no object stores; build it with `--features s3`"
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
    /// The path, unless this is in a bucket.
    pub(crate) fn path(&self) -> Option<&Path> {
        match self {
            Place::File(path) => Some(path),
            #[cfg(feature = "s3")]
            Place::Object(_) => None,
        }
    }

    /// One in this folder.
    #[must_use]
    pub fn join(&self, name: &str) -> Place {
        match self {
            Place::File(folder) => Place::File(folder.join(name)),
            #[cfg(feature = "s3")]
            Place::Object(folder) => Place::Object(folder.join(name)),
        }
    }

    /// Writes what comes. If that ends with an error, nothing is there, or what was there before.
    pub(crate) async fn write(
        &self,
        pieces: impl Stream<Item = io::Result<Bytes>>,
    ) -> io::Result<()> {
        let mut pieces = pin!(pieces);
        match self {
            Place::File(file) => {
                let mut new = PartialFile::create(file)?;
                while let Some(piece) = pieces.next().await {
                    new.write(&piece?)?;
                }
                new.commit()
            }
            #[cfg(feature = "s3")]
            Place::Object(object) => object.write(pieces).await,
        }
    }

    /// Reads it, in a thread that may wait.
    pub(crate) async fn read(&self) -> io::Result<Box<dyn Read + Send>> {
        match self {
            Place::File(file) => Ok(Box::new(io::BufReader::new(File::open(file)?))),
            #[cfg(feature = "s3")]
            Place::Object(object) => Ok(Box::new(reader(object.read().await?))),
        }
    }

    /// The names of all in this folder, which need not be there yet.
    pub(super) async fn names(&self) -> io::Result<Vec<String>> {
        match self {
            Place::File(folder) => {
                let entries = match fs::read_dir(folder) {
                    Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
                    entries => entries?,
                };
                // One that is no text is none of ours.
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

/// Reads what comes, in a thread that may wait.
pub(crate) fn reader(
    pieces: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
) -> impl Read + Send {
    SyncIoBridge::new(StreamReader::new(Box::pin(pieces)))
}

/// The scheme of a URL, also if path normalization has reduced its `//` to one slash.
fn scheme(text: &str) -> Option<&str> {
    let (scheme, _) = text.split_once(":/")?;
    let allowed = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
    let valid =
        scheme.starts_with(|c: char| c.is_ascii_alphabetic()) && scheme.chars().all(allowed);
    valid.then_some(scheme)
}
