//! The result of an action on many items, and how it reaches the next page.

use maud::{Markup, html};
use std::collections::BTreeMap;

use super::counts::format_count;

/// What an action on many items did. It reaches the next page in its query string.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct BulkReport {
    pub changed: u64,
    pub(super) skipped: BTreeMap<String, u64>,
}

impl BulkReport {
    /// Appends the report to the URL of a page.
    pub fn append_to(&self, url: &str) -> String {
        let separator = if url.contains('?') { '&' } else { '?' };
        let mut url = format!("{url}{separator}changed={}", self.changed);
        let skipped = self.skipped.iter();
        url.extend(skipped.map(|(reason, count)| format!("&skipped.{reason}={count}")));
        url
    }

    /// Splits a URL into the page's own URL and the report, if it has one.
    pub fn split_from(url: &str) -> (&str, Option<BulkReport>) {
        let Some(at) = url.rfind("?changed=").or_else(|| url.rfind("&changed=")) else {
            return (url, None);
        };
        let mut report = BulkReport::default();
        for (name, count) in url[at + 1..].split('&').filter_map(|p| p.split_once('=')) {
            let is_word = |reason: &&str| reason.bytes().all(|byte| byte.is_ascii_lowercase());
            match (name.strip_prefix("skipped.").filter(is_word), count.parse()) {
                (Some(reason), Ok(count)) => drop(report.skipped.insert(reason.into(), count)),
                (None, Ok(count)) if name == "changed" => report.changed = count,
                _ => return (url, None),
            }
        }
        (&url[..at], Some(report))
    }

    pub fn render(&self) -> Markup {
        html! {
            p.notice.result role="status" { span {
                strong { (format_count(self.changed)) " changed." }
                (skipped_sentences(&self.skipped))
            } }
        }
    }
}

/// Says how many items an action leaves alone, and why.
pub fn skipped_sentences(skipped: &BTreeMap<String, u64>) -> Markup {
    html! {
        @for (reason, count) in skipped {
            " " (format_count(*count)) " skipped: "
            @match reason.as_str() {
                "newer" => "not part of what was confirmed",
                "same" => "no change needed",
                "changed" => "modified at the same time",
                "unknown" => "deleted",
                "unmatched" => "the URL does not start like the old one",
                "secrets" => "a secret header is not sent to another host, unless you enter it again",
                other => (other),
            }
            "."
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_round_trips_through_url() {
        let report = || BulkReport {
            changed: 2,
            skipped: [("newer".to_owned(), 20)].into(),
        };
        for url in ["/ui/dead", "/ui/tasks?app=a"] {
            let reported = report().append_to(url);
            assert_eq!(BulkReport::split_from(&reported), (url, Some(report())));
            assert_eq!(BulkReport::split_from(url), (url, None));
        }
        assert_eq!(BulkReport::split_from("/ui?changed=text").1, None);
    }
}
