//! Finds the dated entries of a JSON file, wherever they are, and lays them out as a table.
//!
//! An entry is a date in a list, an object with a date, or a value whose key is a date. The keys
//! above it can give its year, its kind of day or its region.

use serde_json::{Map, Value};

use super::grid::{Grid, Row};
use super::headings::{ListKey, Role, key, list_key, role};
use crate::holidays::candidate::Meaning;
use crate::holidays::date_text::has_date_form;
use crate::holidays::error::{HolidayError, Position};
use crate::holidays::limits::{COLUMNS_MAX, DEPTH_MAX};
use crate::holidays::text::{clip, is_among};

type Object = Map<String, Value>;
type Fields = Vec<(String, String)>;

/// An object with this many values, all of them dates, maps titles to dates.
const TITLE_KEYS_MIN: usize = 3;

/// What the enclosing values say about an entry.
#[derive(Clone, Default)]
struct Context {
    year: Option<String>,
    title: Option<String>,
    meaning: Option<Meaning>,
    list_name: String,
}

#[derive(Default)]
struct Collector {
    headings: Vec<String>,
    rows: Vec<Row>,
}

/// Also accepts one value per line.
pub fn parse(text: &str) -> Result<Grid, HolidayError> {
    let values = serde_json::Deserializer::from_str(text).into_iter();
    let values: Result<Vec<Value>, _> = values.collect();
    let values = values.map_err(|error| HolidayError::Syntax {
        format: "JSON",
        problem: error.to_string(),
    })?;
    let file = <[Value; 1]>::try_from(values).map_or_else(Value::Array, |[only]| only);
    HolidayError::check_limit("levels of nesting", depth(&file), DEPTH_MAX)?;
    if ["weekdays", "hours", "freezes"]
        .iter()
        .any(|field| file[field].is_array())
        && !file["holidays"].is_array()
        && !file["days"].is_array()
    {
        return Err(HolidayError::Malformed(
            "this is a whole calendar; read it with `horolog calendar create --file` or `update \
             --file`",
        ));
    }
    let mut collector = Collector::default();
    collector.visit(&file, &Context::default(), false)?;
    if collector.rows.is_empty() {
        return Err(HolidayError::NoDates);
    }
    Ok(Grid::new(&collector.headings, collector.rows))
}

impl Collector {
    fn visit(
        &mut self,
        value: &Value,
        context: &Context,
        is_item: bool,
    ) -> Result<(), HolidayError> {
        match value {
            Value::Object(object) => self.visit_object(object, context, is_item),
            Value::Array(items) if !is_date_parts(items) => {
                (items.iter()).try_for_each(|item| self.visit(item, context, true))
            }
            _ => self.push(vec![("date".to_owned(), cell(value))], context),
        }
    }

    fn visit_object(
        &mut self,
        object: &Object,
        context: &Context,
        is_item: bool,
    ) -> Result<(), HolidayError> {
        let is_title_map = !is_item
            && object.len() >= TITLE_KEYS_MIN
            && (object.iter()).all(|(name, value)| is_date(value) && !is_date_key(name));
        if is_title_map {
            return object.iter().try_for_each(|(name, date)| {
                let fields = [("date", cell(date)), ("name", clip(name))];
                self.push(
                    fields.map(|(name, text)| (name.to_owned(), text)).into(),
                    context,
                )
            });
        }
        let is_nested = |name: &str, value: &Value| {
            has_date_form(name)
                || (has_dates(value) && !is_field(name, value) && !is_metadata(name))
        };
        let (nested, own): (Vec<_>, Vec<_>) = object
            .iter()
            .partition(|(name, value)| is_nested(name, value));
        let is_entry = (own.iter()).any(|(name, value)| is_date_key(name) && has_dates(value));
        // An item without any date becomes a row too, so that it is reported, unless it is an empty
        // group. The dates beside the lists of a whole file say which period it covers.
        let has_empty_list = object
            .values()
            .any(|value| value.as_array().is_some_and(Vec::is_empty));
        let is_row = if nested.is_empty() {
            !has_empty_list || has_dates_in(object)
        } else {
            is_item && is_entry
        };
        if is_row {
            let mut fields = Fields::new();
            for (name, value) in &own {
                flatten(&clip(name), value, &mut fields)?;
            }
            self.push(fields, context)?;
        }
        let context = context.within(object, &nested, is_item);
        for (name, value) in nested {
            if has_date_form(name) {
                self.visit_dated(name, value, &context)?;
            } else {
                self.visit(value, &context.below(name, value), false)?;
            }
        }
        Ok(())
    }

    /// Visits a value whose key is a date.
    fn visit_dated(
        &mut self,
        date: &str,
        value: &Value,
        context: &Context,
    ) -> Result<(), HolidayError> {
        let mut fields = Fields::new();
        match value {
            Value::Array(items) if items.iter().any(Value::is_object) => {
                return (items.iter()).try_for_each(|item| self.visit_dated(date, item, context));
            }
            Value::Object(object) => {
                for (name, value) in object {
                    flatten(&clip(name), value, &mut fields)?;
                }
            }
            _ => fields.push(("value".to_owned(), cell(value))),
        }
        if !(fields.iter()).any(|(name, text)| name == "date" && has_date_form(text)) {
            fields.retain(|(name, _)| name != "date");
            fields.push(("date".to_owned(), date.to_owned()));
        }
        self.push(fields, context)
    }

    fn push(&mut self, mut fields: Fields, context: &Context) -> Result<(), HolidayError> {
        for (name, inherited) in [("year", &context.year), ("name", &context.title)] {
            if let Some(text) = inherited
                && !fields.iter().any(|(own, _)| own.eq_ignore_ascii_case(name))
            {
                fields.push((name.to_owned(), text.clone()));
            }
        }
        let mut row = Row::new(Position::Entry(self.rows.len() + 1), Vec::new());
        row.list_meaning = context.meaning;
        row.list_name.clone_from(&context.list_name);
        for (name, text) in fields {
            let known = self.headings.iter().position(|heading| *heading == name);
            let column = known.unwrap_or(self.headings.len());
            self.headings.extend(known.is_none().then_some(name));
            row.cells
                .resize(row.cells.len().max(column + 1), String::new());
            row.cells[column] = text;
        }
        self.rows.push(row);
        Grid::check_size(self.rows.len(), self.headings.len())
    }
}

impl Context {
    /// Adds what the fields of `object` say about its `nested` lists.
    fn within(&self, object: &Object, nested: &[(&String, &Value)], is_item: bool) -> Context {
        let mut context = self.clone();
        let find = |test: &dyn Fn(&str) -> bool| {
            let mut scalars = object
                .iter()
                .filter(|(_, value)| value.is_string() || value.is_number());
            scalars
                .find(|(name, _)| test(name))
                .map(|(_, value)| clip(&cell(value)))
        };
        if nested.is_empty() {
            return context;
        }
        context.year = find(&|name| key(name) == "year").or(context.year);
        if !is_item {
            return context;
        }
        let title = find(&|name| matches!(role(name), Role::Title(_)));
        let mut region = find(&|name| role(name) == Role::Region);
        // An item with a list of dates is a holiday, but one with a list of holidays is a region.
        let has_objects = |value: &Value| value.is_object() || value[0].is_object();
        if nested.iter().any(|(_, value)| has_objects(value)) {
            region = (region.or_else(|| find(&|name| is_among(&key(name), "code|id")))).or(title);
        } else {
            context.title = title;
        }
        region.iter().for_each(|name| context.add_list_name(name));
        context
    }

    /// Adds what the key of `value` says about it.
    fn below(&self, name: &str, value: &Value) -> Context {
        let mut context = self.clone();
        let is_entry = |object: &Object| {
            (object.iter()).any(|(name, value)| is_date_key(name) && is_date(value))
                && !object
                    .values()
                    .any(|value| value.is_array() && has_dates(value))
        };
        match list_key(name) {
            ListKey::Year => context.year = Some(name.to_owned()),
            ListKey::Kind(meaning) => context.meaning = Some(meaning),
            _ if value.as_object().is_some_and(is_entry) => context.title = Some(clip(name)),
            ListKey::Neutral => {}
            ListKey::Other => context.add_list_name(name),
        }
        context
    }

    fn add_list_name(&mut self, name: &str) {
        let separator = if self.list_name.is_empty() { "" } else { "/" };
        self.list_name = clip(&format!("{}{separator}{}", self.list_name, clip(name)));
    }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(object) => 1 + object.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

fn is_date(value: &Value) -> bool {
    match value {
        Value::String(text) => has_date_form(text),
        Value::Number(number) => has_date_form(&number.to_string()),
        Value::Array(items) => is_date_parts(items),
        _ => false,
    }
}

/// Recognises `[2027, 5, 6]`.
fn is_date_parts(items: &[Value]) -> bool {
    matches!(items, [year, month, day] if month.is_u64() && day.is_u64()
        && year.as_u64().is_some_and(|year| (1_000..10_000).contains(&year)))
}

fn has_dates(value: &Value) -> bool {
    match value {
        Value::Array(items) => is_date_parts(items) || items.iter().any(has_dates),
        Value::Object(object) => has_dates_in(object),
        _ => is_date(value),
    }
}

fn has_dates_in(object: &Object) -> bool {
    let is_dated = |(name, value): (&String, &Value)| {
        has_date_form(name) || (has_dates(value) && !is_metadata(name))
    };
    (object.contains_key("month") && object.contains_key("day")) || object.iter().any(is_dated)
}

fn is_date_key(name: &str) -> bool {
    let name = key(name);
    name.contains("date") || is_among(&name, "start|end|from|to|dtstart|dtend|datum|fecha|日期")
}

fn is_metadata(name: &str) -> bool {
    name.starts_with(['_', '$'])
        || is_among(&key(name), "meta|metadata")
        || role(name) == Role::Timestamp
}

/// Returns whether `value` is a field of an entry, rather than a list of entries.
fn is_field(name: &str, value: &Value) -> bool {
    let is_one_date = || is_among(&key(name), "date|start|end|dtstart|dtend");
    match value {
        Value::Array(items) => is_date_parts(items) || key(name).starts_with("dt"),
        Value::Object(object) => is_one_date() && !object.keys().any(|name| has_date_form(name)),
        _ => true,
    }
}

/// Adds a field, or those of a nested object with names such as `date.iso`.
fn flatten(name: &str, value: &Value, fields: &mut Fields) -> Result<(), HolidayError> {
    if let Value::Object(object) = value {
        let mut inner = object.iter();
        return inner
            .try_for_each(|(key, value)| flatten(&clip(&format!("{name}.{key}")), value, fields));
    }
    fields.push((name.to_owned(), cell(value)));
    HolidayError::check_limit("columns", fields.len(), COLUMNS_MAX)
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.trim().to_owned(),
        Value::Array(items) => {
            let cells = items.iter().map(cell).filter(|text| !text.is_empty());
            Vec::from_iter(cells).join(", ")
        }
        // In a list of translations or of regions.
        Value::Object(object) => {
            let names = ["text", "code", "abbrev", "iso", "id", "name"];
            (names.iter().find_map(|name| object.get(*name))).map_or(String::new(), cell)
        }
        other => other.to_string(),
    }
}
