//! Renders the sentences in which the API explains a task.

use maud::{Markup, html};

use super::components::absolute_time;
use crate::console::durations::format_duration;
use crate::model::{Span, Time};

/// What follows one of these in a sentence is the user's own text.
const USER_TEXT_MARKERS: [&str; 3] = [", reason: ", "progress: ", "failed: "];
/// The phrases that end in a log index, which only the task's raw events need.
const LOG_INDEX_PHRASES: [&str; 3] = [" (log index ", " at log index ", " from log index "];

/// Shows times in the visitor's zone, rounds durations, and leaves out log indexes.
pub fn explain_sentence(sentence: &str) -> Markup {
    let marker = USER_TEXT_MARKERS
        .iter()
        .filter_map(|marker| sentence.find(marker));
    let (own, user_text) = sentence.split_at(marker.min().unwrap_or(sentence.len()));
    let own = LOG_INDEX_PHRASES
        .iter()
        .fold(own.to_owned(), without_log_index);
    html! {
        @for piece in own.split_inclusive(' ') {
            @let start = piece.len() - piece.trim_start_matches('(').len();
            @let word = piece[start..].trim_end_matches([' ', '.', ',', ';', ':', ')']);
            (piece[..start]) (render_word(word)) (piece[start + word.len()..])
        }
        (user_text)
    }
}

fn without_log_index(text: String, phrase: &&str) -> String {
    let Some((before, after)) = text.split_once(phrase) else {
        return text;
    };
    let after = after.trim_start_matches(|c: char| c.is_ascii_digit());
    format!("{before}{}", after.strip_prefix(')').unwrap_or(after))
}

fn render_word(word: &str) -> Markup {
    let time = Time::from_text(word)
        .ok()
        .filter(|at| at.to_string() == word);
    let span = Span::from_text(word)
        .ok()
        .filter(|span| span.to_string() == word);
    match (time, span) {
        (Some(at), _) => absolute_time(at),
        (_, Some(span)) => html! { (format_duration(span)) },
        _ => html! { (word) },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewords_everything_but_the_users_text() {
        let sentence = "Paused at 2030-01-31T09:00:00.000Z (log index 7), 10m13s609ms ago, \
            reason: <b>2m1ms</b> 2m1ms at log index 7";
        let expected = "Paused at <time datetime=\"2030-01-31T09:00:00.000Z\">2030-01-31 09:00:00</time>, \
            10 min ago, reason: &lt;b&gt;2m1ms&lt;/b&gt; 2m1ms at log index 7";
        assert_eq!(explain_sentence(sentence).into_string(), expected);
    }
}
