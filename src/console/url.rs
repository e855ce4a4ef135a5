//! Builds the URLs of console pages and API requests.

use std::fmt::Write as _;

/// Percent-encodes text for a query string or a path segment.
pub fn url_encode(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
                out.push(char::from(byte));
            }
            _ => drop(write!(out, "%{byte:02X}")),
        }
    }
    out
}

/// Builds a URL from a path and the query parameters that are not empty.
pub fn build_url<'a>(path: &str, query: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let non_empty = query.into_iter().filter(|(_, value)| !value.is_empty());
    let pairs =
        non_empty.map(|(name, value)| format!("{}={}", url_encode(name), url_encode(value)));
    let query = pairs.collect::<Vec<_>>().join("&");
    if query.is_empty() {
        path.to_owned()
    } else {
        format!("{path}?{query}")
    }
}
