//! Validation and percent-encoding of target URLs.
//!
//! A task stores its URL verbatim, so that detecting a duplicate submit does not depend on which
//! horolog version stored the task. Disallowed characters are percent-encoded only when the URL is
//! requested or displayed.

use std::borrow::Cow;

/// Returns whether the first byte of `rest` is allowed unencoded in a path or query (RFC 3986,
/// appendix A).
fn starts_with_allowed_byte(rest: &[u8]) -> bool {
    match rest {
        [b'%', high, low, ..] => high.is_ascii_hexdigit() && low.is_ascii_hexdigit(),
        [byte, ..] => is_allowed(*byte),
        [] => true,
    }
}

fn is_allowed(byte: u8) -> bool {
    let is_unreserved = byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~');
    let is_sub_delimiter = matches!(
        byte,
        b'!' | b'$' | b'&' | b'\'' | b'(' | b')' | b'*' | b'+' | b',' | b';' | b'='
    );
    is_unreserved || is_sub_delimiter || matches!(byte, b':' | b'@' | b'/' | b'?')
}

/// Removes the fragment and percent-encodes disallowed bytes in the path and query.
pub(super) fn percent_encode(url: &str) -> Cow<'_, str> {
    // Most URLs have no fragment, no escape and nothing to encode.
    if url.bytes().all(is_allowed) {
        return Cow::Borrowed(url);
    }

    let url = url.split('#').next().unwrap_or_default();
    let host = url.find("://").map_or(0, |at| at + 3);
    let path = url[host..]
        .find(['/', '?'])
        .map_or(url.len(), |at| host + at);
    let rest = |n: usize| &url.as_bytes()[n..];
    if (path..url.len()).all(|n| starts_with_allowed_byte(rest(n))) {
        return Cow::Borrowed(url);
    }
    let mut out = url[..path].to_owned();
    for (n, byte) in url.bytes().enumerate().skip(path) {
        if starts_with_allowed_byte(rest(n)) {
            out.push(char::from(byte))
        } else {
            out += &format!("%{byte:02X}");
        }
    }
    Cow::Owned(out)
}

const EXPECTED: &str = "expected http://host/path or https://…";

/// A URL that cannot be a target.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{url:?} {problem}")]
pub(crate) struct InvalidUrl {
    url: String,
    problem: UrlProblem,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum UrlProblem {
    /// The description of a character that must be encoded or removed.
    #[error("{0}")]
    Character(String),
    #[error("is not a URL; {EXPECTED}")]
    Syntax,
    #[error("has no http or https scheme; {EXPECTED}")]
    Scheme,
    #[error("has no host; {EXPECTED}")]
    NoHost,
    #[error("contains credentials; {EXPECTED}")]
    Credentials,
    #[error("has an empty port; {EXPECTED}")]
    EmptyPort,
    #[error("has the port {0}, but the maximum is 65535; {EXPECTED}")]
    Port(String),
}

/// Checks that `url` is a usable HTTP or HTTPS URL, and parses it.
pub(crate) fn check(url: &str) -> Result<http::Uri, InvalidUrl> {
    let invalid = |problem| {
        Err(InvalidUrl {
            url: url.to_owned(),
            problem,
        })
    };
    let Ok(uri) = url.parse::<http::Uri>() else {
        return match describe_invalid_char(url) {
            Some(reason) => invalid(UrlProblem::Character(reason)),
            None => invalid(UrlProblem::Syntax),
        };
    };
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return invalid(UrlProblem::Scheme);
    }
    let Some(authority) = uri.authority().filter(|a| !a.host().is_empty()) else {
        return invalid(UrlProblem::NoHost);
    };
    let authority = authority.as_str();
    match authority.rsplit_once(':') {
        _ if authority.contains('@') => invalid(UrlProblem::Credentials),
        Some((_, "")) => invalid(UrlProblem::EmptyPort),
        Some((_, port)) if !port.ends_with(']') && port.parse::<u16>().is_err() => {
            invalid(UrlProblem::Port(port.to_owned()))
        }
        _ => Ok(uri),
    }
}

/// Describes the character that makes `url` invalid, if there is one.
fn describe_invalid_char(url: &str) -> Option<String> {
    if url != url.trim() {
        return Some("has leading or trailing white space".into());
    }
    let host = url.split("://").nth(1)?.split(['/', '?', '#']).next()?;
    if let Some(found) = host.chars().find(|c| !c.is_ascii()) {
        return Some(format!(
            "has {found:?} in its host; use the Punycode form of the host, which starts with xn--"
        ));
    }
    let found = url
        .chars()
        .find(|c| c.is_ascii_control() || " <>\"`".contains(*c))?;
    if host.contains(found) {
        Some(format!("has {found:?} in its host"))
    } else {
        Some(format!(
            "contains {found:?}; encode it as %{:02X}",
            found as u32
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn percent_encodes_disallowed_characters() {
        for (input, expected) in [
            ("http://h/größe?q=ä", "http://h/gr%C3%B6%C3%9Fe?q=%C3%A4"),
            ("http://h/{id}|[1]\\^", "http://h/%7Bid%7D%7C%5B1%5D%5C%5E"),
            ("http://h/a%2Fb%zz%", "http://h/a%2Fb%25zz%25"),
            ("http://h?a=b c", "http://h?a=b%20c"),
            ("http://h/order#17", "http://h/order"),
        ] {
            assert_eq!(percent_encode(input), expected, "{input}");
            assert_eq!(percent_encode(expected), expected);
        }
        for unchanged in [
            "http://[::1]:80/a/../b;c=d?e=(f)&g='h'",
            "https://h",
            "http://h/%e2%82%ac",
        ] {
            assert!(
                matches!(percent_encode(unchanged), Cow::Borrowed(text) if text == unchanged),
                "{unchanged}"
            );
        }
    }

    #[test]
    fn accepts_valid_urls() {
        for good in [
            "http://a/",
            "https://a.b:8443/x?y=z",
            "http://[::1]:80/",
            "http://127.0.0.1",
            "http://h/größe/{id}|",
        ] {
            assert_eq!(check(good).map(drop), Ok(()), "{good}");
        }
    }

    #[test]
    fn errors_describe_the_url_problem() {
        for (bad, expected) in [
            ("", "is not a URL"),
            ("a", "scheme"),
            ("/a", "scheme"),
            ("ftp://a/", "scheme"),
            ("http://", "is not a URL"),
            ("http:///x", "is not a URL"),
            ("http://u:p@a/", "credentials"),
            ("http://a:/", "empty port"),
            ("http://a:99999/", "the port 99999"),
            ("http://a b/", "' ' in its host"),
            ("http://bücher.example/", "'ü' in its host"),
            ("http://a/b c", "encode it as %20"),
            ("http://a/\n", "white space"),
            ("http://a/b\tc", "encode it as %09"),
        ] {
            let error = check(bad).unwrap_err().to_string();
            assert!(error.contains(expected), "{bad}: {error}");
        }
    }

    proptest! {
        #[test]
        fn encoding_is_valid_and_idempotent(path in ".{0,40}") {
            let url = format!("http://h/{path}");
            let once = percent_encode(&url).into_owned();
            prop_assert!(once.parse::<http::Uri>().is_ok());
            prop_assert_eq!(percent_encode(&once), once.as_str());
        }
    }
}
