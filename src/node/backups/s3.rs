//! Backup storage in an S3-compatible object store. Credentials, region and endpoint come from the
//! standard `AWS_` environment variables.

use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::buffered::BufWriter;
use object_store::path::Path;
use object_store::{ObjectStore as _, ObjectStoreExt as _};
use std::fmt;
use std::io;
use std::pin::Pin;
use std::str::FromStr;
use std::sync::Arc;
use tokio::io::AsyncWriteExt as _;

use super::s3_client::{S3Connector, variable};

/// Minimum size of a part of a multipart upload.
const PART_BYTES_MIN: u64 = 16 << 20;
/// S3's limit on the parts of an upload.
const PARTS_MAX: u64 = 10_000;
/// S3's limit on the size of an object.
const OBJECT_BYTES_MAX: u64 = 5 << 40;
/// A backup is compressed differently from its store, so the parts allow for this multiple.
const SIZE_MARGIN: u64 = 2;
/// Number of parts uploaded concurrently.
const CONCURRENT_PARTS: usize = 2;

/// An S3 object, or a key prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    bucket: String,
    key: Path,
}

/// Why the text after `s3://` names no object.
#[derive(Debug, thiserror::Error)]
pub enum InvalidObject {
    #[error("expected s3://BUCKET/NAME")]
    NoBucket,
    #[error(transparent)]
    Key(#[from] object_store::path::Error),
}

impl FromStr for Object {
    type Err = InvalidObject;

    fn from_str(text: &str) -> Result<Object, InvalidObject> {
        let (bucket, key) = text.split_once('/').unwrap_or((text, ""));
        if bucket.is_empty() {
            return Err(InvalidObject::NoBucket);
        }
        Ok(Object {
            bucket: bucket.to_owned(),
            key: Path::parse(key)?,
        })
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.bucket, self.key)
    }
}

impl Object {
    pub(super) fn join(&self, name: &str) -> Object {
        Object {
            bucket: self.bucket.clone(),
            key: self.key.clone().join(name),
        }
    }

    fn store(&self) -> io::Result<AmazonS3> {
        let mut store = AmazonS3Builder::from_env().with_bucket_name(&self.bucket);
        // A bucket with object lock rejects uploads without a checksum.
        if variable("AWS_CHECKSUM_ALGORITHM").is_none() {
            store = store.with_checksum_algorithm(Checksum::SHA256);
        }
        store
            .with_http_connector(S3Connector::from_env()?)
            .build()
            .map_err(concise)
    }

    /// Uploads the object, which becomes visible only when complete. Aborts the upload on error.
    #[doc(hidden)]
    pub async fn write(
        &self,
        mut chunks: Pin<&mut impl Stream<Item = io::Result<Bytes>>>,
        store_bytes: u64,
    ) -> io::Result<()> {
        if self.key.is_root() {
            return Err(io::Error::other(
                "the URL names a bucket but no object in it",
            ));
        }
        let store = Arc::new(self.store()?);
        let out = BufWriter::with_capacity(store, self.key.clone(), part_bytes(store_bytes)?);
        let mut out = out.with_max_concurrency(CONCURRENT_PARTS);
        let sent = async {
            while let Some(chunk) = chunks.next().await {
                out.put(chunk?).await.map_err(concise)?;
            }
            Ok(())
        };
        let sent: io::Result<()> = sent.await;
        if let Err(error) = sent {
            // If the abort fails too, the store's lifecycle rule for incomplete uploads has to
            // clean up.
            let _ = out.abort().await;
            return Err(error);
        }
        out.shutdown().await.map_err(concise)
    }

    #[doc(hidden)]
    pub async fn read(&self) -> io::Result<impl Stream<Item = io::Result<Bytes>> + Send + use<>> {
        let object = self.store()?.get(&self.key).await.map_err(concise)?;
        Ok(object.into_stream().map_err(concise))
    }

    pub(super) async fn names(&self) -> io::Result<Vec<String>> {
        let store = self.store()?;
        let all = store
            .list_with_delimiter(Some(&self.key))
            .await
            .map_err(concise)?;
        let name =
            |object: &object_store::ObjectMeta| object.location.filename().map(str::to_owned);
        Ok(all.objects.iter().filter_map(name).collect())
    }

    pub(super) async fn remove(&self) -> io::Result<()> {
        self.store()?.delete(&self.key).await.map_err(concise)
    }
}

/// Drops an error's chain of sources, because its message already contains theirs.
fn concise(error: impl Into<io::Error>) -> io::Error {
    let error = error.into();
    let mut message = error.to_string();
    let mut source = std::error::Error::source(&error);
    while let Some(cause) = source {
        if !message.contains(&cause.to_string()) {
            message = format!("{message}: {cause}");
        }
        source = cause.source();
    }
    io::Error::new(error.kind(), message)
}

/// Chooses the part size. Some object stores require equal parts, so it cannot grow during an upload.
fn part_bytes(store_bytes: u64) -> io::Result<usize> {
    if store_bytes > OBJECT_BYTES_MAX {
        return Err(io::Error::other(
            "the store is too large for an S3 object; save to a file",
        ));
    }
    let bytes = (store_bytes * SIZE_MARGIN).div_ceil(PARTS_MAX);
    usize::try_from(bytes.max(PART_BYTES_MIN)).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_grow_with_the_store() {
        assert_eq!(part_bytes(0).unwrap() as u64, PART_BYTES_MIN);
        for store in [1 << 30, 200 << 30, OBJECT_BYTES_MAX] {
            assert!(part_bytes(store).unwrap() as u64 * PARTS_MAX >= store * SIZE_MARGIN);
        }
        assert!(part_bytes(OBJECT_BYTES_MAX + 1).is_err());
    }
}
