//! Normalises cron expressions that were typed or pasted from documents into the stored notation.

use crate::calendar::error::PlanError;
use crate::calendar::time_zone::Zone;

/// Overwrites a `CRON_TZ=` prefix with spaces, and replaces Unicode look-alike characters with
/// ASCII. Every character keeps its position, so that columns in error messages match the original
/// text.
pub(crate) fn normalise_expression(text: &str) -> String {
    let mut normalised: String = text.chars().map(to_ascii).collect();
    if let Some((from, to)) = zone_prefix_range(&normalised) {
        let blank = " ".repeat(normalised[from..to].chars().count());
        normalised.replace_range(from..to, &blank);
    }
    match normalised.split_whitespace().count() {
        6 | 7 => without_zero_steps(&normalised),
        _ => normalised,
    }
}

/// Maps a look-alike character from word processors, web pages or input methods to ASCII.
fn to_ascii(c: char) -> char {
    match c {
        // Hyphens, dashes and the minus sign.
        '\u{2010}'..='\u{2015}' | '\u{2212}' | '\u{fe58}' | '\u{fe63}' => '-',
        '\u{2217}' => '*',
        // Full-width forms are in the same order as ASCII.
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(c) - 0xfee0).unwrap_or(c),
        // Zero-width characters and the byte order mark.
        '\u{200b}'..='\u{200d}' | '\u{2060}' | '\u{feff}' => ' ',
        _ => c,
    }
}

/// Returns the byte range of a leading `CRON_TZ=…` or `TZ=…`.
fn zone_prefix_range(text: &str) -> Option<(usize, usize)> {
    let from = text.len() - text.trim_start().len();
    let rest = &text[from..];
    let (name, _) = rest.split_once('=')?;
    let known = ["CRON_TZ", "TZ"]
        .iter()
        .any(|known| known.eq_ignore_ascii_case(name));
    let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
    known.then_some((from, from + end))
}

/// Removes steps of zero (`/0`) from a cron expression. Quartz accepts them, and reads `0/0` as
/// just the value 0.
fn without_zero_steps(text: &str) -> String {
    if !text.contains("/0") {
        return text.to_owned();
    }
    let word = |word: &str| {
        let pieces = word.split(',').map(|piece| match piece.split_once('/') {
            Some((value, "0" | "00")) if is_value(value) => value,
            _ => piece,
        });
        let joined = pieces.collect::<Vec<_>>().join(",");
        let width = word.chars().count();
        format!("{joined:width$}")
    };
    let words = text.split(char::is_whitespace).map(word);
    words.collect::<Vec<_>>().join(" ")
}

fn is_value(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric())
}

/// Normalises cron expressions and a time zone into a form that earlier horolog releases can also
/// parse. Input that those already accept is left unchanged.
///
/// # Errors
/// An expression names a zone that conflicts with `zone` or with another expression's.
pub(crate) fn normalise_for_storage(
    crons: &[String],
    zone: Option<&str>,
) -> Result<(Vec<String>, Option<String>), PlanError> {
    let mut zone = zone.map(|zone| ("zone".to_owned(), zone.to_owned()));
    let mut texts = Vec::new();
    for (n, text) in crons.iter().enumerate() {
        let json_path = format!("crons[{n}]");
        let clean: String = text.chars().map(to_ascii).collect();
        if let Some((from, to)) = zone_prefix_range(&clean) {
            let prefix_zone = clean[from..to].split_once('=').map_or("", |(_, name)| name);
            let prefix_zone = prefix_zone.trim_matches('"');
            match &zone {
                Some((source_path, other)) if !is_same_zone(&json_path, prefix_zone, other)? => {
                    let allowed = format!(
                        "one zone for the whole schedule, but {source_path} specifies {other:?}; \
                         remove one of them, or create two schedules"
                    );
                    return Err(PlanError::invalid(&json_path, &clean[from..to], allowed));
                }
                Some(_) => {}
                None => zone = Some((json_path, prefix_zone.to_owned())),
            }
        }
        let normalised = normalise_expression(text);
        texts.push(if normalised == *text {
            normalised
        } else {
            normalised.split_whitespace().collect::<Vec<_>>().join(" ")
        });
    }
    let zone = zone.map(|(source_path, name)| {
        Zone::parse(&source_path, &name).map(|zone| zone.stored_name(&name))
    });
    Ok((texts, zone.transpose()?))
}

/// Returns whether two zone names refer to the same zone or the same fixed offset.
fn is_same_zone(json_path: &str, one: &str, other: &str) -> Result<bool, PlanError> {
    let one = Zone::parse(json_path, one)?;
    let other = Zone::parse("zone", other)?;
    Ok(one.name == other.name
        || one.fixed_offset().is_some() && one.fixed_offset() == other.fixed_offset())
}
