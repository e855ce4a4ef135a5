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
    /// The start of the URL. Each `*` matches any text within a path segment.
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
        // If `to` extends `from`, a repeated request would otherwise extend the URL again.
        let extends = self.to != self.from && kept_parts(&self.from, &self.to).is_some();
        if extends && kept_parts(&self.to, url).is_some() {
            return None;
        }
        let parts = self.to.split(WILDCARD).zip(kept);
        Some(parts.flat_map(|(literal, kept)| [literal, kept]).collect())
    }
}

/// If `url` starts with `pattern`, returns what each wildcard matches, and then the rest.
fn kept_parts<'a>(pattern: &str, url: &'a str) -> Option<Vec<&'a str>> {
    let literals = Vec::from_iter(pattern.split(WILDCARD));
    let mut kept = Vec::new();
    let mut steps = STEPS_MAX;
    let rest = match_start(&literals, url, &mut kept, &mut steps)?;
    kept.push(rest);
    Some(kept)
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
