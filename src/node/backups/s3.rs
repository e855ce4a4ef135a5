//! Backup storage in an S3-compatible object store. Credentials, region and endpoint come from the
//! standard `AWS_` environment variables.

use async_trait::async_trait;
use bytes::Bytes;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::client::legacy::{Client, Error};
use hyper_util::rt::TokioExecutor;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::buffered::BufWriter;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody,
    HttpResponse, HttpResponseBody, HttpService,
};
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStore as _, ObjectStoreExt as _};
use std::fmt;
use std::io;
use std::pin::Pin;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use crate::executor::{Connector, Guard, TrustStore};

/// Size of a multipart upload part. An upload has at most 10,000 parts, and some stores require
/// equal sizes, so a backup is limited to 160 GB.
const PART_BYTES: usize = 16 << 20;
/// Number of parts uploaded concurrently.
const CONCURRENT_PARTS: usize = 2;
/// Timeout for sending one request, such as a part, and receiving the response headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Timeout for each read of a response body.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The standard environment variable that names a CA file.
const CA_BUNDLE_VAR: &str = "AWS_CA_BUNDLE";

/// An S3 object, or a key prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    bucket: String,
    key: Path,
}

impl FromStr for Object {
    type Err = String;

    fn from_str(text: &str) -> Result<Object, String> {
        let (bucket, key) = text.split_once('/').unwrap_or((text, ""));
        if bucket.is_empty() {
            return Err("expected s3://BUCKET/NAME".into());
        }
        Ok(Object {
            bucket: bucket.to_owned(),
            key: Path::parse(key).map_err(|error| error.to_string())?,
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
        let store = AmazonS3Builder::from_env().with_bucket_name(&self.bucket);
        Ok(store.with_http_connector(HyperConnector).build()?)
    }

    /// Uploads the object, which becomes visible only when complete. Aborts the upload on error.
    pub(super) async fn write(
        &self,
        mut chunks: Pin<&mut impl Stream<Item = io::Result<Bytes>>>,
    ) -> io::Result<()> {
        if self.key.is_root() {
            return Err(io::Error::other(
                "the URL names a bucket but no object in it",
            ));
        }
        let store = Arc::new(self.store()?);
        let out = BufWriter::with_capacity(store, self.key.clone(), PART_BYTES);
        let mut out = out.with_max_concurrency(CONCURRENT_PARTS);
        let sent = async {
            while let Some(chunk) = chunks.next().await {
                out.put(chunk?).await?;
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
        out.shutdown().await
    }

    pub(super) async fn read(
        &self,
    ) -> io::Result<impl Stream<Item = io::Result<Bytes>> + Send + use<>> {
        let object = self.store()?.get(&self.key).await?;
        Ok(object.into_stream().map_err(io::Error::from))
    }

    pub(super) async fn names(&self) -> io::Result<Vec<String>> {
        let store = self.store()?;
        let all = store.list_with_delimiter(Some(&self.key)).await?;
        let name =
            |object: &object_store::ObjectMeta| object.location.filename().map(str::to_owned);
        Ok(all.objects.iter().filter_map(name).collect())
    }

    pub(super) async fn remove(&self) -> io::Result<()> {
        Ok(self.store()?.delete(&self.key).await?)
    }
}

/// Makes `object_store` use this crate's HTTP client.
#[derive(Debug)]
struct HyperConnector;

impl HttpConnector for HyperConnector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        #[allow(clippy::disallowed_methods)]
        // Read the CA file's path from the environment, like the other `AWS_` settings.
        let trust = TrustStore::new(
            CA_BUNDLE_VAR,
            std::env::var(CA_BUNDLE_VAR).ok().map(Into::into),
        );
        let connector = Connector::new(Guard::none(), trust.into(), None);
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Ok(HttpClient::new(HyperService(client)))
    }
}

#[derive(Debug)]
struct HyperService(Client<Connector, HttpRequestBody>);

#[async_trait]
impl HttpService for HyperService {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let to_http_error = |error: Error| {
            let kind = match error.is_connect() {
                true => HttpErrorKind::Connect,
                false => HttpErrorKind::Request,
            };
            HttpError::new(kind, error)
        };
        let response = timeout(REQUEST_TIMEOUT, self.0.request(request)).await;
        let response =
            response.map_err(|elapsed| HttpError::new(HttpErrorKind::Timeout, elapsed))?;
        Ok(response.map_err(to_http_error)?.map(with_read_timeout))
    }
}

/// Wraps a response body with a read timeout.
fn with_read_timeout(from: Incoming) -> HttpResponseBody {
    let next = async |mut body: Incoming| {
        let frame = timeout(READ_TIMEOUT, body.frame()).await;
        let frame = frame.map_err(|elapsed| HttpError::new(HttpErrorKind::Timeout, elapsed))?;
        let frame = frame.transpose();
        let frame = frame.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error))?;
        Ok(frame.map(|frame: Frame<Bytes>| (frame, body)))
    };
    HttpResponseBody::new(StreamBody::new(stream::try_unfold(from, next)))
}
