//! Splits iCalendar text into events and their properties, without recursion.

use crate::holidays::error::{HolidayError, Position};
use crate::holidays::limits::{DEPTH_MAX, ENTRIES_MAX};

#[derive(Clone, Copy)]
pub struct Property<'a> {
    name: &'a str,
    /// The text between the name and the value, such as `;VALUE=DATE`.
    parameters: &'a str,
    pub value: &'a str,
}

/// An event, or the properties of the calendar itself.
#[derive(Default)]
pub struct Component<'a> {
    pub line: usize,
    properties: Vec<Property<'a>>,
}

impl<'a> Property<'a> {
    fn parse(line: &'a str) -> Option<Property<'a>> {
        let mut is_quoted = false;
        let colon = line.find(|c| {
            is_quoted ^= c == '"';
            c == ':' && !is_quoted
        })?;
        let (head, value) = line.split_at(colon);
        let (name, parameters) = head.split_at(head.find(';').unwrap_or(head.len()));
        Some(Property {
            name: name.trim(),
            parameters,
            value: value[1..].trim(),
        })
    }

    pub fn size(&self) -> usize {
        self.name.len() + self.parameters.len() + self.value.len()
    }

    pub fn parameter(&self, name: &str) -> Option<&'a str> {
        let mut pairs = self
            .parameters
            .split(';')
            .filter_map(|pair| pair.split_once('='));
        let (_, value) = pairs.find(|(key, _)| key.eq_ignore_ascii_case(name))?;
        Some(value.trim_matches('"'))
    }
}

impl<'a> Component<'a> {
    /// Returns the properties with this name. Some publishers write empty ones, which are omitted.
    pub fn all(&self, name: &'static str) -> impl Iterator<Item = Property<'a>> {
        let properties = self.properties.iter().copied();
        properties.filter(move |one| one.name.eq_ignore_ascii_case(name) && !one.value.is_empty())
    }

    pub fn get(&self, name: &'static str) -> Option<Property<'a>> {
        self.all(name).next()
    }

    pub fn value(&self, name: &'static str) -> Option<&'a str> {
        Some(self.get(name)?.value)
    }

    /// Returns the value of a text property without its escapes, or an empty string.
    pub fn text(&self, name: &'static str) -> String {
        let mut text = String::new();
        let mut chars = self.value(name).unwrap_or_default().chars();
        while let Some(c) = chars.next() {
            match c {
                '\\' => text.extend(
                    chars
                        .next()
                        .map(|c| if "nN".contains(c) { '\n' } else { c }),
                ),
                _ => text.push(c),
            }
        }
        text
    }
}

/// Joins folded lines and drops blank ones. Also returns the number in the file of each resulting
/// line. Works on bytes, because a fold may split a multi-byte character.
pub fn unfold(bytes: &[u8]) -> (Vec<u8>, Vec<usize>) {
    let newline = if bytes.contains(&b'\n') { b'\n' } else { b'\r' };
    let mut lines = Vec::<Vec<u8>>::new();
    let mut numbers = Vec::new();
    for (mut line, number) in bytes.split(|byte| *byte == newline).zip(1..) {
        while let [rest @ .., b'\r'] = line {
            line = rest;
        }
        match (line, lines.last_mut()) {
            ([b' ' | b'\t', rest @ ..], Some(last)) => last.extend(rest),
            _ if line.trim_ascii().is_empty() => {}
            _ => {
                lines.push(line.to_vec());
                numbers.push(number);
            }
        }
    }
    let text = lines.iter().flat_map(|line| [line.trim_ascii(), b"\n"]);
    (text.flatten().copied().collect(), numbers)
}

/// Parses the results of [`unfold`] into the properties of the file's calendars, and their events.
pub fn components<'a>(
    text: &'a str,
    numbers: &[usize],
) -> Result<(Component<'a>, Vec<Component<'a>>), HolidayError> {
    let last_line = text.lines().last().unwrap_or_default();
    if !last_line.eq_ignore_ascii_case("END:VCALENDAR") {
        let problem = "the file is incomplete: it does not end with END:VCALENDAR";
        return Err(HolidayError::Malformed(problem));
    }
    let mismatch = HolidayError::Malformed("the BEGIN and END lines do not match");
    let mut calendar = Component::default();
    let mut events = Vec::<Component<'_>>::new();
    let mut open = Vec::<&str>::new();
    for (line, number) in text.lines().zip(numbers.iter().copied()) {
        let position = Position::Line(number);
        let invalid = || HolidayError::invalid(line, "expected NAME:VALUE").at(position);
        let property = Property::parse(line).ok_or_else(invalid)?;
        let is_event = |name: &str| name.eq_ignore_ascii_case("VEVENT");
        if property.name.eq_ignore_ascii_case("BEGIN") {
            if is_event(property.value) {
                if open.len() != 1 {
                    return Err(mismatch.at(position));
                }
                events.push(Component {
                    line: number,
                    properties: Vec::new(),
                });
            }
            open.push(property.value);
            HolidayError::check_limit("levels of nesting", open.len(), DEPTH_MAX)?;
            HolidayError::check_limit("entries", events.len(), ENTRIES_MAX)?;
        } else if property.name.eq_ignore_ascii_case("END") {
            if !(open.pop()).is_some_and(|name| name.eq_ignore_ascii_case(property.value)) {
                return Err(mismatch.at(position));
            }
        } else {
            match (&open[..], events.last_mut()) {
                ([_], _) => calendar.properties.push(property),
                ([_, name], Some(event)) if is_event(name) => event.properties.push(property),
                _ => {}
            }
        }
    }
    if open.is_empty() {
        Ok((calendar, events))
    } else {
        Err(mismatch)
    }
}
