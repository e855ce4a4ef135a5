//! The normal form of a URL (RFC 3986, 6.2.2), by which tasks are matched to endpoints and flows.
//!
//! The state machine depends on this code, so a change to its results needs a feature level. That
//! is also why it uses no URL library. Requests are sent to the URL as submitted.

use std::fmt::Write as _;

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// Path segments after this many do not affect the path class.
const CLASS_SEGMENTS_MAX: usize = 8;
/// A path segment with this many digits is taken for an id.
const ID_DIGITS_MIN: usize = 4;
/// A path segment of this many bytes is taken for an id.
const ID_BYTES_MIN: usize = 32;

/// A URL as `scheme://host:port/segment/segment`, without query, fragment or trailing slash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct NormalizedUrl {
    text: String,
    origin_length: usize,
    is_ambiguous: bool,
}

impl NormalizedUrl {
    /// Normalises a URL that has passed validation. Any other text gives a meaningless result.
    pub fn parse(url: &str) -> NormalizedUrl {
        let url = &url[..url.find(['?', '#']).unwrap_or(url.len())];
        let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = match authority.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port),
            _ if scheme.eq_ignore_ascii_case("https") => (authority, "443"),
            _ => (authority, "80"),
        };
        let port = port.trim_start_matches(['+', '0']);

        let mut text = String::with_capacity(url.len() + ":443".len());
        text.extend([
            scheme,
            "://",
            host,
            ":",
            if port.is_empty() { "0" } else { port },
        ]);
        text.make_ascii_lowercase();
        let mut normalized = NormalizedUrl {
            origin_length: text.len(),
            text,
            is_ambiguous: false,
        };
        for segment in path.split('/').skip(1) {
            normalized.push_segment(segment);
        }
        let length = normalized.text.trim_end_matches('/').len();
        normalized.text.truncate(length);
        normalized
    }

    fn push_segment(&mut self, segment: &str) {
        let start = self.text.len();
        self.text.push('/');
        let mut rest = segment.as_bytes();
        while let [first, tail @ ..] = rest {
            let escaped = decode_escape(rest);
            rest = escaped.map_or(tail, |_| &rest[3..]);
            let byte = escaped.unwrap_or(*first);
            self.is_ambiguous |= matches!(byte, b'/' | b'\\');
            let is_unreserved = byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
            if is_unreserved || (escaped.is_none() && b"!$&'()*+,;=:@".contains(&byte)) {
                self.text.push(char::from(byte));
            } else {
                let _ = write!(self.text, "%{byte:02X}");
            }
        }

        let added = &self.text[start + 1..];
        // Some servers remove `;parameters` before they resolve dot segments, or decode twice.
        let name = added.split(';').next().unwrap_or_default();
        let is_doubly_encoded = |(at, _): (usize, &str)| {
            let code = added.get(at + 3..at + 5).unwrap_or_default();
            ["2e", "2f", "5c"]
                .iter()
                .any(|hex| hex.eq_ignore_ascii_case(code))
        };
        self.is_ambiguous |= matches!(name, "." | "..")
            || name.starts_with("..%3B")
            || (added.contains('%') && added.match_indices("%25").any(is_doubly_encoded));
        match added {
            "." => self.text.truncate(start),
            ".." => {
                let parent = self.text[self.origin_length..start].rfind('/');
                self.text.truncate(self.origin_length + parent.unwrap_or(0));
            }
            _ => {}
        }
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns `scheme://host:port`, in lower case.
    pub fn origin(&self) -> &str {
        &self.text[..self.origin_length]
    }

    /// Returns whether servers may disagree on which resource the path names, because it has dot
    /// segments, backslashes or encoded slashes.
    pub fn is_ambiguous(&self) -> bool {
        self.is_ambiguous
    }

    /// Returns the URL and each of its ancestors, longest first, down to the origin.
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        let slashes = self.text[self.origin_length..].rmatch_indices('/');
        let ancestors = slashes.map(|(at, _)| &self.text[..self.origin_length + at]);
        std::iter::once(self.as_str()).chain(ancestors)
    }

    /// Returns a hash of the origin and the shape of the path, which is the same for URLs that
    /// differ only in ids.
    ///
    /// A segment that does not look like an id contributes one byte of its hash. An id that goes
    /// unrecognised, such as a user name, therefore splits its path into at most 256 classes.
    pub fn path_class(&self) -> u64 {
        let segments = self.text[self.origin_length..].split('/').skip(1);
        let origin = xxh3_64(self.origin().as_bytes());
        segments
            .take(CLASS_SEGMENTS_MAX)
            .fold(origin, |class, segment| {
                let shape = if looks_like_id(segment) {
                    [0, 0]
                } else {
                    [1, xxh3_64(segment.as_bytes()) as u8]
                };
                xxh3_64_with_seed(&shape, class)
            })
    }

    /// Returns a hash that tells the URL from the others of its path class, if its path has an id.
    pub fn id_hash(&self) -> Option<u64> {
        let mut segments = self.text[self.origin_length..].split('/');
        segments
            .any(looks_like_id)
            .then(|| xxh3_64(self.text.as_bytes()))
    }
}

/// Decodes the percent-encoded byte at the start of `bytes`, if there is one.
fn decode_escape(bytes: &[u8]) -> Option<u8> {
    let [b'%', high, low, ..] = bytes else {
        return None;
    };
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    Some((digit(high)? << 4 | digit(low)?) as u8)
}

pub(crate) fn looks_like_id(segment: &str) -> bool {
    segment.len() >= ID_BYTES_MIN
        || segment.contains('@')
        || segment.bytes().filter(u8::is_ascii_digit).count() >= ID_DIGITS_MIN
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn equivalent_urls_have_one_normal_form() {
        for (url, normal, is_ambiguous) in [
            ("HTTP://Shop.Example", "http://shop.example:80", false),
            ("https://shop/?a=/b#c", "https://shop:443", false),
            ("https://shop:0443/A/", "https://shop:443/A", false),
            ("http://[::1]/a//b", "http://[::1]:80/a//b", false),
            ("http://[::1]:81/%7e%41%3a", "http://[::1]:81/~A%3A", false),
            (
                "http://shop/ü/%c3%bc/%",
                "http://shop:80/%C3%BC/%C3%BC/%25",
                false,
            ),
            ("http://shop/a/..b/.c", "http://shop:80/a/..b/.c", false),
            ("http://shop/a/./b/../c", "http://shop:80/a/c", true),
            ("http://shop/a/%2e%2E/../b", "http://shop:80/b", true),
            ("http://shop/a/..;x/b", "http://shop:80/a/..;x/b", true),
            ("http://shop/a%2fb", "http://shop:80/a%2Fb", true),
            ("http://shop/a\\b", "http://shop:80/a%5Cb", true),
            ("http://shop/a%252fb", "http://shop:80/a%252fb", true),
        ] {
            let parsed = NormalizedUrl::parse(url);
            assert_eq!(
                (parsed.as_str(), parsed.is_ambiguous()),
                (normal, is_ambiguous)
            );
        }
    }

    #[test]
    fn prefixes_end_at_segment_boundaries() {
        let url = NormalizedUrl::parse("http://shop/api/v2?x");
        let expected = [
            "http://shop:80/api/v2",
            "http://shop:80/api",
            "http://shop:80",
        ];
        assert!(url.prefixes().eq(expected));
    }

    #[test]
    fn path_class_ignores_ids_and_is_bounded() {
        let class = |path: &str| NormalizedUrl::parse(&format!("http://shop{path}")).path_class();
        let cancel = class("/orders/10001/cancel");
        assert_eq!(
            cancel,
            class("/orders/7c9e6679-7425-40de-944b-e07fc1f90ae7/cancel?a=1")
        );
        assert_ne!(cancel, class("/orders/10001/remind"));
        assert_ne!(class("/status/500"), class("/status/200"));

        let name = |n: u32| -> String { n.to_string().bytes().map(|b| (b + 49) as char).collect() };
        let users: BTreeSet<u64> = (0..5_000)
            .map(|n| class(&format!("/u/{}", name(n))))
            .collect();
        assert!(users.len() <= 256, "{}", users.len());
        assert!(!users.contains(&class("/health")));
    }
}
