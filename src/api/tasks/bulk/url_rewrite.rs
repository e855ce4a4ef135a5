//! Corrects the URLs of many tasks, keeping the parts in which they differ.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::api::types::problem::Problem;
use crate::api::types::secret_headers::same_origin;
use crate::model::{Spec, Target, is_secret};

const WILDCARD: char = '*';
/// A wildcard stays within one segment of the path.
const SEGMENT_ENDS: [char; 3] = ['/', '?', '#'];
/// Bounds the backtracking, which is polynomial in the number of wildcards in one segment.
const WILDCARDS_MAX: usize = 8;
/// The same for one URL: the number of positions that a wildcard may try.
const STEPS_MAX: usize = 10_000;

/// Replaces the start of each task's URL, and of those of its follow-ups. The rest, such as the query,
/// is kept. A URL that is correct already does not match, so the request can be repeated.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UrlRewrite {
    /// The start of the URL, up to the end of its host and port, of a path segment or of a query
    /// parameter. Each `*` matches any text within a path segment.
    #[schema(example = "https://shop.example/order/*/close")]
    pub from: String,
    /// What replaces it. Each `*` stands for the text that the same `*` in `from` has matched.
    #[schema(example = "https://shop.example/orders/*/close")]
    pub to: String,
}

/// What a rewrite has done to a task's follow-ups.
#[derive(Default)]
pub(super) struct FollowUpCounts {
    pub corrected: usize,
    /// Those that match, but have a secret header that must not go to another origin.
    pub kept: usize,
}

impl UrlRewrite {
    /// Corrects the follow-ups of `spec`, at any depth.
    pub(super) fn apply_to_follow_ups(&self, spec: &mut Spec) -> FollowUpCounts {
        let mut counts = FollowUpCounts::default();
        let templates = [&mut spec.next.on_success, &mut spec.next.on_failure];
        for template in templates.into_iter().flatten() {
            let Ok(mut spec) = Spec::decode(&template.spec) else {
                continue;
            };
            let mut own = self.apply_to_follow_ups(&mut spec);
            if let Target::Http(http) = &mut spec.target
                && let Some(url) = self.apply(&http.url)
            {
                if same_origin(&http.url, &url) || !http.headers.keys().any(|name| is_secret(name))
                {
                    http.url = url;
                    own.corrected += 1;
                } else {
                    own.kept += 1;
                }
            }
            if own.corrected > 0 {
                template.spec = spec.encode();
            }
            counts.corrected += own.corrected;
            counts.kept += own.kept;
        }
        counts
    }

    pub(super) fn validate(&self) -> Result<(), Problem> {
        let [from, to] = [&self.from, &self.to].map(|text| text.matches(WILDCARD).count());
        let detail = if !self.from.contains("://") {
            "`rewrite_url.from`: must start with the scheme, such as https://".to_owned()
        } else if from > WILDCARDS_MAX {
            format!("`rewrite_url.from`: has more than {WILDCARDS_MAX} wildcards")
        } else if from != to {
            format!(
                "`rewrite_url.to`: has {to} of the wildcard {WILDCARD}, but needs {from}, one for \
                 each part that the URLs keep"
            )
        } else {
            return Ok(());
        };
        Err(Problem::invalid(detail))
    }

    /// Returns the corrected URL, or `None` if `url` does not start with `from` or is correct already.
    pub(crate) fn apply(&self, url: &str) -> Option<String> {
        let kept = kept_parts(&self.from, url)?;
        if !ends_at_boundary(&self.from, kept.rest) || self.is_rewritten(url) {
            return None;
        }

        let mut start = String::new();
        let mut wildcards = kept.wildcards.into_iter();
        for literal in self.to.split(WILDCARD) {
            start.push_str(literal);
            start.extend(wildcards.next());
        }
        Some(self.join(&start, kept.rest))
    }

    /// If `to` extends `from`, a corrected URL still matches, and a repeated request must not extend
    /// it again.
    fn is_rewritten(&self, url: &str) -> bool {
        if self.to == self.from || kept_parts(&self.from, &self.to).is_none() {
            return false;
        }
        let Some(kept) = kept_parts(&self.to, url) else {
            return false;
        };

        let rest_follows_directly = ends_with_separator(&self.from) && !self.lacks_slash();
        rest_follows_directly || ends_at_boundary(&self.to, kept.rest)
    }

    /// Appends the rest of a URL to its new start, with the separator that belongs between them.
    fn join(&self, start: &str, rest: &str) -> String {
        let has_query = start.contains('?');
        match rest.chars().next() {
            Some('/') if start.ends_with('/') && !self.from.ends_with('/') => {
                format!("{start}{}", &rest[1..])
            }
            Some('?') if has_query => format!("{start}&{}", &rest[1..]),
            Some('&') if !has_query && self.from.contains('?') => format!("{start}?{}", &rest[1..]),
            Some(first) if !SEGMENT_ENDS.contains(&first) && self.lacks_slash() => {
                format!("{start}/{rest}")
            }
            _ => format!("{start}{rest}"),
        }
    }

    /// Returns whether text that follows `to` would become part of its host or last path segment by
    /// mistake. After punctuation, as in `/order-` or `?id=`, it is meant to follow directly.
    fn lacks_slash(&self) -> bool {
        let ends_with_name = self
            .to
            .ends_with(|c: char| c.is_alphanumeric() || c == WILDCARD);
        (self.from.ends_with('/') && ends_with_name)
            || (ends_in_host(&self.to) && !ends_in_host(&self.from))
    }
}

/// The parts of a URL that a rewrite copies to the new one.
struct KeptParts<'a> {
    /// The text that each wildcard has matched.
    wildcards: Vec<&'a str>,
    rest: &'a str,
}

/// Returns `None` unless `url` starts with `pattern`.
fn kept_parts<'a>(pattern: &str, url: &'a str) -> Option<KeptParts<'a>> {
    let literals = Vec::from_iter(pattern.split(WILDCARD));
    let mut wildcards = Vec::new();
    let mut steps = STEPS_MAX;
    let rest = match_start(&literals, url, &mut wildcards, &mut steps)?;
    Some(KeptParts { wildcards, rest })
}

/// Returns whether a match of `pattern` that leaves `rest` covers whole parts of the URL. Otherwise
/// `/hooks/acme` would match `/hooks/acme-labs`, which may belong to somebody else.
fn ends_at_boundary(pattern: &str, rest: &str) -> bool {
    if rest.is_empty() || ends_with_separator(pattern) || pattern.ends_with(WILDCARD) {
        true
    } else if pattern.contains('?') {
        rest.starts_with(['&', '#'])
    } else {
        rest.starts_with(SEGMENT_ENDS)
    }
}

fn ends_with_separator(pattern: &str) -> bool {
    pattern.ends_with('/') || (pattern.contains('?') && pattern.ends_with(['?', '&', '=']))
}

fn ends_in_host(pattern: &str) -> bool {
    let parts = pattern.split_once("://");
    parts.is_some_and(|(_, after_scheme)| !after_scheme.contains(SEGMENT_ENDS))
}

/// Matches `literals` with a wildcard between each two, which takes as much as it can. Returns the
/// rest of `text`.
fn match_start<'a>(
    literals: &[&str],
    text: &'a str,
    kept: &mut Vec<&'a str>,
    steps: &mut usize,
) -> Option<&'a str> {
    let (literal, later) = literals.split_first()?;
    let text = text.strip_prefix(literal)?;
    if later.is_empty() {
        return Some(text);
    }
    let segment = text.find(SEGMENT_ENDS).unwrap_or(text.len());
    for end in (1..=segment)
        .rev()
        .filter(|end| text.is_char_boundary(*end))
    {
        *steps = steps.checked_sub(1)?;
        kept.push(&text[..end]);
        if let Some(rest) = match_start(later, &text[end..], kept, steps) {
            return Some(rest);
        }
        kept.pop();
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewrite(from: &str, to: &str) -> UrlRewrite {
        UrlRewrite {
            from: from.into(),
            to: to.into(),
        }
    }

    #[test]
    fn keeps_ids_and_the_rest_of_the_url() {
        let orders = rewrite("http://a/o-*/*.x", "https://b/orders/*/*.json");
        let corrected = orders.apply("http://a/o-17/1.2.x?q=/*");
        assert_eq!(corrected.unwrap(), "https://b/orders/17/1.2.json?q=/*");
        for other in ["http://a/o-17/1/2.x", "http://a/o-/1.x", "http://b/o-1/2.x"] {
            assert_eq!(orders.apply(other), None, "{other}");
        }
    }

    #[test]
    fn matches_whole_hosts_segments_and_parameters() {
        for (from, matching, others) in [
            ("http://a", ["", "/x", "?q"], [".example/", ":81/", "b"]),
            ("http://a:80", ["", "/", "#f"], ["80", "0/x", "1?q"]),
            (
                "http://a/acme",
                ["", "/1", "?q"],
                ["-labs", "corp/1", ".json"],
            ),
            ("http://a/*/acme", ["", "/1", "?q"], ["-labs", "&co", "%2F"]),
            (
                "http://a/?c=acme",
                ["", "&d=1", "#f"],
                ["-labs", "corp&d=1", "/eu"],
            ),
        ] {
            let to = from.replace("//a", "//new");
            let url = |pattern: &str, rest| format!("{}{rest}", pattern.replace(WILDCARD, "17"));
            let moved = rewrite(from, &to);
            for rest in matching {
                assert_eq!(moved.apply(&url(from, rest)), Some(url(&to, rest)));
            }
            for rest in others {
                assert_eq!(moved.apply(&url(from, rest)), None, "{from}{rest}");
            }
        }
    }

    #[test]
    fn keeps_one_slash_before_the_rest() {
        for (from, to, expected) in [
            ("http://a/in/", "http://b", "http://b/17"),
            ("http://a/in/", "http://b.", "http://b./17"),
            ("http://a/in/", "http://b:80", "http://b:80/17"),
            ("http://a/in/", "http://b/out", "http://b/out/17"),
            ("http://a/*/", "http://b/*", "http://b/in/17"),
            ("http://a/in", "http://b/", "http://b/17"),
            ("http://a/in/", "http://b/?id=", "http://b/?id=17"),
            ("http://", "https://", "https://a/in/17"),
        ] {
            assert_eq!(rewrite(from, to).apply("http://a/in/17").unwrap(), expected);
        }
    }

    #[test]
    fn keeps_one_query() {
        for (from, to, expected) in [
            ("http://a/in", "http://b/?v=2", "http://b/?v=2&c=acme&d=1"),
            ("http://a/in?c=acme", "http://b/acme", "http://b/acme?d=1"),
        ] {
            let corrected = rewrite(from, to).apply("http://a/in?c=acme&d=1");
            assert_eq!(corrected.unwrap(), expected);
        }
    }

    #[test]
    fn extends_a_url_only_once() {
        for (from, extension, expected) in [
            ("http://", "api.", "http://api.a/in/v17?id=1"),
            ("http://a", ":81", "http://a:81/in/v17?id=1"),
            ("http://a/in", "/v1", "http://a/in/v1/v17?id=1"),
            ("http://a/in/", "v1", "http://a/in/v1/v17?id=1"),
            ("http://a/in/", "order-", "http://a/in/order-v17?id=1"),
            ("http://a/in/*", ".json", "http://a/in/v17.json?id=1"),
            ("http://a/in/*?id=", "x", "http://a/in/v17?id=x1"),
        ] {
            let extended = rewrite(from, &format!("{from}{extension}"));
            assert_eq!(extended.apply("http://a/in/v17?id=1").unwrap(), expected);
            assert_eq!(extended.apply(expected), None, "{expected}");
        }
    }

    #[test]
    fn rejects_a_rewrite_that_would_drop_an_id() {
        assert!(rewrite("http://a/*", "http://b/*").validate().is_ok());
        let many = format!("http://{}", "*/".repeat(WILDCARDS_MAX + 1));
        for (from, to) in [
            ("http://a/*", "http://b"),
            ("a:80", "b:80"),
            (&many, &format!("{many}b")),
        ] {
            assert!(rewrite(from, to).validate().is_err(), "{from} to {to}");
        }
    }

    #[test]
    fn gives_up_on_a_pattern_that_backtracks_too_much() {
        let url = format!("http://a/{}", "1".repeat(2_000));
        assert_eq!(rewrite("http://a/********x", "********").apply(&url), None);
    }
}
