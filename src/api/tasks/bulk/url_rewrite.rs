//! Corrects the URLs of many tasks, keeping the parts in which they differ.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::api::types::problem::Problem;

const WILDCARD: char = '*';
/// A wildcard stays within one segment of the path.
const SEGMENT_ENDS: [char; 3] = ['/', '?', '#'];
/// Bounds the backtracking, which is polynomial in the number of wildcards in one segment.
const WILDCARDS_MAX: usize = 8;
/// The same for one URL: the number of positions that a wildcard may try.
const STEPS_MAX: usize = 10_000;

/// Replaces the start of each task's URL. The rest, such as the query, is kept.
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

impl UrlRewrite {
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

    /// Returns the corrected URL, or `None` if `url` does not start with `from`.
    pub(crate) fn apply(&self, url: &str) -> Option<String> {
        let literals = Vec::from_iter(self.from.split(WILDCARD));
        let mut kept = Vec::new();
        let mut steps = STEPS_MAX;
        let rest = match_start(&literals, url, &mut kept, &mut steps)?;
        let parts = self.to.split(WILDCARD).zip(kept.into_iter().chain([rest]));
        Some(parts.flat_map(|(literal, kept)| [literal, kept]).collect())
    }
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
