//! Finds the field that an error message of the API is about.

use super::field::{Field, FieldKind};

/// Returns the field whose path the message starts with or quotes, or else one that claims the
/// message with [`Field::errors`].
pub fn locate<'a>(fields: &[&'a Field], message: &str) -> Option<&'a Field> {
    let fields = || {
        (fields.iter().copied()).filter(|f| f.options().is_empty() && f.kind != FieldKind::Hidden)
    };
    let is_inside = |path: &str, outer: &str| {
        let rest = path.strip_prefix(outer);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    };
    let leading = message.split([':', ',']).next().into_iter();
    let quoted = message.split('`').skip(1).step_by(2);
    let named = leading.chain(quoted).find_map(|path| {
        let exact = fields().find(|field| is_inside(path, field.path));
        let inner = fields().filter(|field| is_inside(field.path, path));
        exact.or_else(|| inner.min_by_key(|field| !field.is_required))
    });
    named.or_else(|| fields().find(|field| field.errors.iter().any(|part| message.contains(part))))
}

/// Removes the position in the request body from a message. The visitor never sees that body.
pub fn without_position(message: &str) -> &str {
    let is_position = |rest: &str| {
        let numbers = rest.split_once(" column ");
        numbers.is_some_and(|(a, b)| a.parse::<u32>().is_ok() && b.parse::<u32>().is_ok())
    };
    match message.rsplit_once(" at line ") {
        Some((message, rest)) if is_position(rest) => message,
        _ => message,
    }
}

#[cfg(test)]
mod tests {
    use super::super::catalog::FORMS;
    use super::*;

    #[test]
    fn finds_field_of_each_style_of_message() {
        let form = FORMS.iter().find(|form| form.name == "new-schedule");
        let fields: Vec<_> = form.unwrap().fields().collect();
        for (message, expected) in [
            ("crons[0], minute field, column 1: found 61", Some("crons")),
            ("every: found \"x\"", Some("every")),
            ("`id` contains the invalid character ' '", Some("id")),
            ("`target.http.url`: no scheme", Some("target.http.url")),
            ("`retry.backoff.fixed`: invalid", Some("retry.backoff")),
            ("`target.http`: missing field", Some("target.http.url")),
            ("plan: found nothing", Some("every")),
            ("no leader is available", None),
        ] {
            let found = locate(&fields, message).map(|field| field.path);
            assert_eq!(found, expected, "{message}");
        }
    }

    #[test]
    fn strips_only_a_trailing_position() {
        assert_eq!(without_position("bad at line 1 column 39"), "bad");
        assert_eq!(without_position("bad at line end"), "bad at line end");
    }
}
