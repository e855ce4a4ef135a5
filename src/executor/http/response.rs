//! Reads a receiver's response to its end, and keeps the start of its body.
//!
//! Closing the connection early would abort a receiver that reports progress while it works.

use std::borrow::Cow;
use std::io::Read;
use std::sync::Arc;

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Encoding, UTF_8};
use flate2::read::{DeflateDecoder, GzDecoder, ZlibDecoder};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderName, LOCATION, RETRY_AFTER};
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use tokio::time::{Instant, timeout_at};

use super::root_cause;
use crate::executor::delivery::{DeliveryFailure, DeliveryResult, FailureKind};
use crate::executor::outcome::truncate;
use crate::model::MASK;
use crate::model::limits::ANSWER_KEPT_BYTES;

static SNOOZE: HeaderName = HeaderName::from_static("horolog-snooze");

/// Shorter secrets are not masked, because they would match unrelated text.
const MASKED_BYTES_MIN: usize = 4;

/// Reads the response until its end or the deadline. `secrets` are masked in the part that is kept.
pub(super) async fn read_response(
    response: http::Response<Incoming>,
    secrets: &[&[u8]],
    deadline: Instant,
    timed_out: impl Fn() -> DeliveryFailure,
) -> DeliveryResult {
    let (head, mut body) = response.into_parts();
    let header = |name: &HeaderName| head.headers.get(name)?.to_str().ok().map(Box::<str>::from);
    // Buffer enough to recognise a secret that starts in the last byte that is kept, also in UTF-16.
    let capacity = 2 * (ANSWER_KEPT_BYTES + secrets.iter().map(|s| s.len()).max().unwrap_or(0)) + 2;
    let mut start = Vec::new();
    let is_empty = body.is_end_stream();
    let failure = loop {
        if is_empty {
            break None;
        }

        match timeout_at(deadline, body.frame()).await {
            Err(_) => break Some(timed_out()),
            Ok(None) => break None,
            Ok(Some(Ok(frame))) => {
                let bytes = frame.data_ref().map_or(&[][..], |bytes| bytes);
                let remaining = capacity - start.len();
                start.extend_from_slice(&bytes[..bytes.len().min(remaining)]);
                // `timeout_at` does not fire while frames are always ready.
                if remaining == 0 && Instant::now() >= deadline {
                    break Some(timed_out());
                }
            }
            Ok(Some(Err(error))) => {
                let text = format!("the answer broke off: {}", root_cause(&error));
                let kind = FailureKind::Broken;
                break Some(DeliveryFailure { kind, text });
            }
        }
    };

    if let Some(encoding) = header(&CONTENT_ENCODING) {
        start = decompress(start, &encoding, capacity);
    }
    let location = header(&LOCATION).filter(|_| head.status.is_redirection());
    DeliveryResult {
        location: location.map(|url| excerpt(&without_secrets(&url), secrets)),
        status: head.status.as_u16(),
        retry_after: header(&RETRY_AFTER),
        snooze: header(&SNOOZE),
        body: (!start.is_empty()).then(|| {
            let text = decode(&start, header(&CONTENT_TYPE).as_deref());
            excerpt(&text, secrets)
        }),
        failure,
        ..DeliveryResult::default()
    }
}

/// Leaves out the user, query and fragment of a URL, which may hold secrets.
fn without_secrets(url: &str) -> Cow<'_, str> {
    let url = url.split(['?', '#']).next().unwrap_or_default();
    let Some((scheme, rest)) = url.split_once("//") else {
        return url.into();
    };
    let authority = rest.split('/').next().unwrap_or_default();
    let host_start = authority.rfind('@').map_or(0, |at| at + 1);
    format!("{scheme}//{}", &rest[host_start..]).into()
}

/// Returns up to `max` bytes of a compressed body that begins with `start`.
fn decompress(start: Vec<u8>, encoding: &str, max: usize) -> Vec<u8> {
    let read = |decoder: &mut dyn Read| {
        let mut plain = Vec::new();
        // The input is usually cut off, so keep what came before the error.
        let is_complete = decoder.take(max as u64).read_to_end(&mut plain).is_ok();
        (is_complete || !plain.is_empty()).then_some(plain)
    };
    let plain = match encoding.trim().to_ascii_lowercase().as_str() {
        "gzip" | "x-gzip" => read(&mut GzDecoder::new(&start[..])),
        // Some servers leave out the zlib wrapper.
        "deflate" => read(&mut ZlibDecoder::new(&start[..]))
            .or_else(|| read(&mut DeflateDecoder::new(&start[..]))),
        name @ ("br" | "zstd") if !start.is_empty() => {
            Some(format!("(a body compressed with {name})").into())
        }
        _ => None,
    };
    plain.unwrap_or(start)
}

/// Decodes a body by the charset in its `Content-Type`. Valid UTF-8 is read as such, because servlet
/// containers declare ISO-8859-1 for any body. The charset of other text without one is guessed.
fn decode<'a>(body: &'a [u8], content_type: Option<&str>) -> Cow<'a, str> {
    let mut parameters = content_type.unwrap_or_default().split(';');
    let declared = parameters.find_map(|parameter| {
        let (name, value) = parameter.split_once('=')?;
        let label = value.trim().trim_matches('"').as_bytes();
        (name.trim().eq_ignore_ascii_case("charset"))
            .then(|| Encoding::for_label_no_replacement(label))?
    });
    // The body may be cut off within a character.
    let is_utf8 = || match str::from_utf8(body) {
        Ok(_) => true,
        Err(error) => error.error_len().is_none() && body.len() > ANSWER_KEPT_BYTES,
    };
    let encoding = declared.filter(|encoding| !encoding.is_ascii_compatible() || !is_utf8());
    let guess = || {
        let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
        detector.feed(body, false);
        detector.guess(None, Utf8Detection::Deny)
    };
    let is_text = !body.iter().any(|byte| *byte < b'\t');
    let guessed = || (declared.is_none() && is_text && !is_utf8()).then(guess);
    encoding.or_else(guessed).unwrap_or(UTF_8).decode(body).0
}

/// Returns the text to store for a body that begins with `start`.
fn excerpt(start: &str, secrets: &[&[u8]]) -> Arc<str> {
    if secrets.is_empty() {
        return truncate(start, ANSWER_KEPT_BYTES);
    }
    let start = start.as_bytes();
    let mut masked = Vec::new();
    let mut at = 0;
    while at < start.len().min(ANSWER_KEPT_BYTES) {
        let found = secrets.iter().filter(|s| start[at..].starts_with(s));
        match found.map(|secret| secret.len()).max() {
            Some(length) if length >= MASKED_BYTES_MIN => {
                masked.extend_from_slice(MASK.as_bytes());
                at += length;
            }
            _ => {
                masked.push(start[at]);
                at += 1;
            }
        }
    }
    truncate(&String::from_utf8_lossy(&masked), ANSWER_KEPT_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_compressed_body_stays_empty() {
        let encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        assert_eq!(decompress(encoder.finish().unwrap(), "gzip", 100), b"");
    }

    #[test]
    fn decodes_by_the_declared_charset() {
        for (body, content_type, expected) in [
            (
                &b"\xd3\xe0\xb6\xee"[..],
                "text/plain;Charset=\"GBK\"",
                "余额",
            ),
            (b"caf\xe9", "text/html; charset=ISO-8859-1", "café"),
            ("café".as_bytes(), "text/html; charset=ISO-8859-1", "café"),
            (b"o\0k\0", "text/plain; charset=utf-16le", "ok"),
            (
                b"\xb6\xa9\xb5\xa5\xb2\xbb\xb4\xe6\xd4\xda",
                "text/plain",
                "订单不存在",
            ),
            (b"\0\xe9", "application/octet-stream", "\0\u{fffd}"),
        ] {
            assert_eq!(decode(body, Some(content_type)), expected);
        }
    }
}
