//! Reads request bodies up to a size limit and parses them, reporting the location of any error.
//!
//! Invalid JSON is a 400; valid JSON of the wrong shape is a 422. An oversized body is drained, up
//! to a limit, because a client that is still sending would otherwise see a broken connection
//! instead of the 413.

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, HeaderValue, header};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Body as _;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, Visitor};
use std::error::Error as _;
use std::fmt;
use std::marker::PhantomData;

use super::problem::{Kind, Problem};
use crate::model::limits::{DRAIN_BYTES_MAX, TASK_BYTES_MAX};
use crate::model::unmarked;

/// A request body hit the idle timeout.
#[derive(Debug, thiserror::Error)]
#[error("timed out waiting for the request body")]
pub struct BodyIdleTimeout;

/// Reads the whole body, failing if it exceeds `max` bytes.
pub async fn read(mut body: Body, max: usize) -> Result<Bytes, Problem> {
    let too_large = || {
        Problem::new(
            Kind::TooLarge,
            format!("the body is longer than {max} bytes"),
        )
    };
    if body.size_hint().lower() > max as u64 {
        drain(&mut body).await;
        return Err(too_large());
    }
    let mut buffer = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(read_error)?.into_data() else {
            continue;
        };
        if buffer.len() + data.len() > max {
            drop(buffer);
            drain(&mut body).await;
            return Err(too_large());
        }
        if buffer.is_empty() && body.is_end_stream() {
            return Ok(data);
        }
        buffer.extend_from_slice(&data);
    }
    Ok(buffer.freeze())
}

/// Discards the rest of the body, up to a limit, so that the client finishes sending and reads the
/// response.
pub async fn drain(body: &mut Body) {
    let mut remaining = DRAIN_BYTES_MAX;
    while let Some(Ok(frame)) = body.frame().await {
        let length = frame.data_ref().map_or(0, Bytes::len);
        if length > remaining {
            return;
        }
        remaining -= length;
    }
}

/// Converts a body read error (idle timeout or invalid HTTP) into a problem.
pub fn read_error(error: axum::Error) -> Problem {
    // Search the whole error chain for the timeout, because each layer around the body may wrap the
    // error.
    let mut causes = std::iter::successors(error.source(), |&cause| cause.source());
    if causes.any(|cause| cause.is::<BodyIdleTimeout>()) {
        return Problem::new(Kind::Slow, BodyIdleTimeout.to_string());
    }
    Problem::malformed(format!("cannot read the request body: {error}"))
}

/// Extractor for a JSON body, limited to the maximum size of one task.
pub struct Json<T>(pub T);

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Json<T>, Problem> {
        parse(&read_json_bytes(request).await?).map(Json)
    }
}

/// Like `Json`, but an empty body yields `T::default()`.
pub struct JsonOrDefault<T>(pub T);

impl<S: Sync, T: DeserializeOwned + Default> FromRequest<S> for JsonOrDefault<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<JsonOrDefault<T>, Problem> {
        let (parts, body) = request.into_parts();
        let bytes = read(body, TASK_BYTES_MAX).await?;
        if bytes.iter().all(u8::is_ascii_whitespace) {
            return Ok(JsonOrDefault(T::default()));
        }
        check_media_type(&parts.headers, JSON)?;
        parse(&bytes).map(JsonOrDefault)
    }
}

/// Checks that the content type is JSON and returns the unparsed body.
pub async fn read_json_bytes(request: Request) -> Result<Bytes, Problem> {
    let (parts, mut body) = request.into_parts();
    if let Err(problem) = check_media_type(&parts.headers, JSON) {
        drain(&mut body).await;
        return Err(problem);
    }
    read(body, TASK_BYTES_MAX).await
}

/// The canonical name of a media type, and a predicate that also accepts its aliases.
pub type MediaType = (&'static str, fn(&str) -> bool);
const JSON: MediaType = ("application/json", is_json);
pub const NDJSON: MediaType = ("application/x-ndjson", is_ndjson);

/// Rejects a compressed body or an unexpected content type. A missing content type is accepted.
pub fn check_media_type(
    headers: &HeaderMap,
    (expected, accepts): MediaType,
) -> Result<(), Problem> {
    let text = |name| {
        headers
            .get(name)
            .map(|v: &HeaderValue| v.to_str().unwrap_or("not readable"))
    };
    let reject = |detail| Err(Problem::new(Kind::MediaType, detail));
    if let Some(coding) = text(header::CONTENT_ENCODING).filter(|coding| *coding != "identity") {
        return reject(format!(
            "content encoding {coding:?} is not supported; send the body uncompressed"
        ));
    }
    let Some(content_type) = text(header::CONTENT_TYPE) else {
        return Ok(());
    };
    let essence = content_type.split(';').next().unwrap_or_default().trim();
    if accepts(&essence.to_ascii_lowercase()) {
        Ok(())
    } else {
        reject(format!(
            "{content_type:?} is not supported here; send {expected}"
        ))
    }
}

fn is_json(essence: &str) -> bool {
    essence == "application/json"
        || (essence.starts_with("application/") && essence.ends_with("+json"))
}

/// Returns whether `essence` is one of the media types commonly used for NDJSON.
fn is_ndjson(essence: &str) -> bool {
    matches!(
        essence,
        "application/x-ndjson" | "application/ndjson" | "application/jsonl" | "application/json"
    )
}

/// Parses a JSON object, skipping any byte order mark.
///
/// Tracking the field path is slow, so it is only done in a second pass after an error.
pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Problem> {
    let bytes = unmarked(bytes).map_err(Problem::malformed)?;
    // Reject a top-level array explicitly, because serde would otherwise read its elements as the
    // struct's fields, in order.
    if bytes.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'[') {
        return Err(array_error(bytes));
    }
    let error = match serde_json::from_slice::<T>(bytes) {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };
    // For an enum that is neither a string nor an object, serde_json reports a syntax error.
    let is_mistyped_enum = error.to_string().starts_with("expected value")
        && serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok();
    if !error.is_data() && !is_mistyped_enum {
        return Err(syntax_error(bytes, &error));
    }
    let mut reader = serde_json::Deserializer::from_slice(bytes);
    match serde_path_to_error::deserialize::<_, T>(&mut reader) {
        Err(traced) if is_mistyped_enum => {
            let path = traced.path();
            let detail =
                format!("`{path}`: invalid type, expected the name of an option, as a string");
            Err(Problem::invalid(detail))
        }
        Err(traced) => {
            let path = traced.path().to_string();
            Err(data_error(Some(&path), traced.inner()))
        }
        Ok(_) => Err(data_error(None, &error)),
    }
}

/// Deserialises a field that must be a JSON object; serde would also accept an array.
pub fn object<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Object::deserialize(deserializer).map(|Object(value)| value)
}

/// Like `object`, for a field that may be missing or null.
pub fn optional_object<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    let found = Option::<Object<T>>::deserialize(deserializer)?;
    Ok(found.map(|Object(value)| value))
}

struct Object<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Object<T>, D::Error> {
        struct MapVisitor<T>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for MapVisitor<T> {
            type Value = T;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }
            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map))
            }
        }
        deserializer
            .deserialize_map(MapVisitor(PhantomData))
            .map(Object)
    }
}

/// Builds the error for a body that starts with `[` instead of being an object. If the body is not
/// even valid JSON, reports the syntax error instead.
fn array_error(bytes: &[u8]) -> Problem {
    match serde_json::from_slice::<serde::de::IgnoredAny>(bytes) {
        Ok(_) => Problem::invalid("expected a JSON object, found an array"),
        Err(error) => syntax_error(bytes, &error),
    }
}

fn syntax_error(bytes: &[u8], error: &serde_json::Error) -> Problem {
    Problem::malformed(match std::str::from_utf8(bytes) {
        Ok(_) => format!("invalid JSON: {error}"),
        Err(error) => format!(
            "the body is not UTF-8, from byte {} on; encode it as UTF-8",
            error.valid_up_to() + 1
        ),
    })
}

fn data_error(path: Option<&str>, error: &serde_json::Error) -> Problem {
    match path {
        Some(path) if path != "." => Problem::invalid(format!("`{path}`: {error}")),
        _ => Problem::invalid(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::types::submission::Submission;

    fn status(text: &str) -> (u16, String) {
        let problem = parse::<Submission>(text.as_bytes()).unwrap_err();
        (problem.status().as_u16(), problem.detail)
    }

    #[test]
    fn syntax_error_is_400_and_data_error_is_422() {
        assert_eq!(status("{").0, 400);
        assert_eq!(status("").0, 400);
        assert_eq!(status("[1]").0, 422);
        assert_eq!(status("[1").0, 400);
        let list = r#" ["a","b",null,null,{"http":{"url":"http://a"}},null,null,null,null]"#;
        assert_eq!(status(list).0, 422);
        for inner in [
            r#"[{"url":"http://a"}]"#,
            r#"{"http":[null,"http://a"]}"#,
            r#"{"http":{"url":"http://a"}},"retry":[5]"#,
        ] {
            let (code, detail) = status(&format!(r#"{{"app":"a","target":{inner}}}"#));
            assert_eq!(code, 422);
            assert!(detail.contains("expected an object"), "{detail}");
        }
        assert_eq!(status("{}").0, 422);
        let (code, detail) = status(r#"{"app":"a","target":{"http":{"url":7}}}"#);
        assert_eq!(code, 422);
        assert!(detail.contains("target.http.url"), "{detail}");
        let (code, detail) =
            status(r#"{"app":"a","dleay":"1s","target":{"http":{"url":"http://a"}}}"#);
        assert_eq!(code, 422);
        assert!(detail.contains("dleay"), "{detail}");
        for value in ["true", "1", "[]"] {
            let (code, detail) = status(&format!(r#"{{"app":"a","replace":{value}}}"#));
            assert_eq!(code, 422);
            assert!(detail.starts_with("`replace`: invalid type"), "{detail}");
        }
        assert_eq!(status(r#"{"app":"a","replace":}"#).0, 400);
    }

    #[test]
    fn content_types_are_checked() {
        let accepts = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, text.parse().unwrap());
            check_media_type(&headers, JSON).is_ok()
        };
        assert!(
            accepts("application/json; charset=utf-8") && accepts("Application/Merge-Patch+JSON")
        );
        assert!(!accepts("text/plain") && !accepts("application/x-www-form-urlencoded"));
        assert!(check_media_type(&HeaderMap::new(), JSON).is_ok());
        let compressed = [(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"))];
        let problem = check_media_type(&compressed.into_iter().collect(), JSON).unwrap_err();
        assert_eq!(problem.status().as_u16(), 415);
        assert!(
            problem.detail.contains("uncompressed"),
            "{}",
            problem.detail
        );
    }

    #[test]
    fn accepts_bom_and_rejects_other_encodings() {
        let body = br#"{"app":"a","target":{"http":{"url":"http://a"}}}"#;
        let marked = [b"\xef\xbb\xbf", &body[..]].concat();
        assert!(parse::<Submission>(&marked).is_ok());
        let detail = |bytes: &[u8]| parse::<Submission>(bytes).unwrap_err().detail;
        let utf16: Vec<u8> = body.iter().flat_map(|byte| [*byte, 0]).collect();
        assert!(detail(&utf16).contains("UTF-16"));
        assert!(detail(b"{\"app\":\"caf\xe9\"}").contains("not UTF-8, from byte 12"));
    }
}
