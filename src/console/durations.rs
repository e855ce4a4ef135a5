//! Formats durations for display.

use crate::model::Span;

const UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("min", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Formats a measured duration to about two digits: `1.5 s`, `1 min 20 s`, `10 min`.
pub fn format_duration(span: Span) -> String {
    let ms = span.0;
    if (1_000..10_000).contains(&ms) && ms % 1_000 >= 100 {
        return format!("{}.{} s", ms / 1_000, ms % 1_000 / 100);
    }
    let largest = UNITS.iter().position(|(_, unit)| ms >= *unit).unwrap_or(4);
    let (_, unit) = UNITS[largest];
    let smallest = match UNITS.get(largest + 1) {
        Some((_, next)) if ms / unit < 10 && *next > 1 => *next,
        _ => unit,
    };
    exact_duration(Span(ms - ms % smallest))
}

/// Formats a setting with all its units: `12 min 30 s`.
pub fn exact_duration(span: Span) -> String {
    let mut rest = span.0;
    let mut parts = Vec::new();
    for (name, unit) in UNITS {
        if rest >= unit || unit == 1 && parts.is_empty() {
            parts.push(format!("{} {name}", rest / unit));
            rest %= unit;
        }
    }
    parts.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_measured_durations() {
        for (ms, expected) in [
            (0, "0 ms"),
            (999, "999 ms"),
            (1_040, "1 s"),
            (1_500, "1.5 s"),
            (61_000, "1 min 1 s"),
            (613_609, "10 min"),
            (3_600_000, "1 h"),
            (90_061_000, "1 d 1 h"),
        ] {
            assert_eq!(format_duration(Span(ms)), expected);
        }
        assert_eq!(exact_duration(Span(613_609)), "10 min 13 s 609 ms");
    }
}
