//! Converts Quartz's job data to a schedule's `params`.
//!
//! Quartz stores a serialised Java map, or with `useProperties` a properties file. Quartz.NET can
//! store JSON.

use anyhow::{Context as _, Result, anyhow, bail};
use jaded::{AnnotationIter, ConversionError, ObjectData, Parser, PrimitiveType, Value as Java};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

use crate::cli::import::jobs::job::ImportedSchedule;
use horolog::bridge::sql::SqlRow;

/// The field of `params` from which the Spring Boot starter rebuilds Quartz's execution context.
pub const CONTEXT_FIELD: &str = "_quartz";
const JAVA_MAGIC: [u8; 2] = [0xac, 0xed];
/// Any character of two bytes.
const PADDING: char = '\u{80}';

/// A value as JSON, and its Java type if the JSON does not imply it.
type Typed = (Value, Option<&'static str>);

/// The values of a map by key. An error names a value that cannot be converted.
type JobData = BTreeMap<String, Result<Entry>>;

struct Entry {
    value: Typed,
    /// Whether the job gets the same Java types and order of elements as in Quartz.
    is_exact: bool,
}

pub(super) fn convert(job: &SqlRow, trigger: &SqlRow, schedule: &mut ImportedSchedule) {
    let mut params = Map::new();
    let mut types = Map::new();
    let mut context = json!({});
    let mut inexact = BTreeSet::new();
    for (kind, row) in [("job", job), ("trigger", trigger)] {
        context[kind] = json!({ "group": row.text(&format!("{kind}_group")), "name": row.text(&format!("{kind}_name")) });
        let data = parse(row.bytes("job_data").unwrap_or_default()).unwrap_or_else(|error| {
            schedule.hold(
                "data",
                &format!("the data of its {kind} cannot be read ({error})"),
            );
            JobData::new()
        });
        let mut keys = Vec::new();
        for (key, value) in data {
            let Entry {
                value: (value, java_type),
                is_exact,
            } = match value {
                Ok(value) if key != CONTEXT_FIELD => value,
                value => {
                    let reason = value
                        .err()
                        .unwrap_or_else(|| anyhow!("the name is reserved"));
                    schedule.hold(
                        "data",
                        &format!("the job data {key:?} is dropped ({reason})"),
                    );
                    continue;
                }
            };
            if is_exact {
                inexact.remove(&key)
            } else {
                inexact.insert(key.clone())
            };
            types.remove(&key);
            types.extend(java_type.map(|name| (key.clone(), name.into())));
            if let Some(overridden) = params.insert(key.clone(), value) {
                context["job"]["overridden"][&key] = overridden;
            }
            keys.push(key);
        }
        if !keys.is_empty() {
            context[kind]["keys"] = keys.into();
        }
    }
    for key in inexact {
        schedule.differs("data", format!("the job data {key:?} changes its Java types: lists become ArrayList, maps become unordered HashMap, and their elements get the types that JSON implies"));
    }
    if !types.is_empty() {
        context["types"] = types.into();
    }
    params.insert(CONTEXT_FIELD.to_owned(), context);
    schedule.definition["params"] = params.into();
}

fn parse(bytes: &[u8]) -> Result<JobData> {
    if bytes.starts_with(&JAVA_MAGIC) {
        let read = |bytes: &[u8]| anyhow::Ok(Parser::new(bytes)?.read()?);
        let content = read(bytes).or_else(|_| read(&pad_surrogates(bytes)))?;
        return match content.value() {
            None | Some(Java::Null) => Ok(JobData::new()),
            Some(value) => {
                let object = value.object_data().context("it is not a map")?;
                // A `JobDataMap` wraps a map.
                entries(
                    object
                        .get_field("map")
                        .and_then(Java::object_data)
                        .unwrap_or(object),
                )
            }
        };
    }
    let untyped = |(key, value): (String, Value)| {
        (
            key,
            Ok(Entry {
                value: (value, None),
                is_exact: true,
            }),
        )
    };
    match bytes.first() {
        Some(b'{') => Ok(serde_json::from_slice::<Map<_, _>>(bytes)?
            .into_iter()
            .filter(|(key, _)| key != "$type")
            .map(untyped)
            .collect()),
        Some(0) => bail!("it is in .NET's binary format"),
        _ => Ok(java_properties::read(bytes)?
            .into_iter()
            .map(|(key, value)| untyped((key, value.into())))
            .collect()),
    }
}

/// Java encodes a character such as an emoji as two surrogates of three bytes each, which the parser
/// rejects. This replaces each pair with the character in UTF-8 and [`PADDING`], so that all lengths
/// stay valid.
fn pad_surrogates(mut bytes: &[u8]) -> Vec<u8> {
    let unit = |high: u8, low: u8| 0xd000 | u16::from(high & 0x3f) << 6 | u16::from(low & 0x3f);
    let mut padded = Vec::new();
    loop {
        match *bytes {
            [] => return padded,
            [
                0xed,
                a @ 0xa0..=0xaf,
                b @ 0x80..=0xbf,
                0xed,
                c @ 0xb0..=0xbf,
                d @ 0x80..=0xbf,
                ..,
            ] => {
                let character = String::from_utf16_lossy(&[unit(a, b), unit(c, d)]);
                padded.extend(format!("{character}{PADDING}").bytes());
                bytes = &bytes[6..];
            }
            [byte, ..] => {
                padded.push(byte);
                bytes = &bytes[1..];
            }
        }
    }
}

/// Removes the padding. Java never writes a character of four bytes, so one always precedes it.
fn unpad(text: &str) -> String {
    let mut is_padding = false;
    let kept = text
        .chars()
        .filter(|next| !std::mem::replace(&mut is_padding, next.len_utf8() == 4));
    kept.collect()
}

/// Skips the numbers that precede a collection's elements, and returns the elements.
fn elements(object: &ObjectData) -> Vec<&Java> {
    let mut elements = Vec::new();
    for mut written in (0..).map_while(|class| object.get_annotation(class)) {
        elements.extend(std::iter::from_fn(|| next_object(&mut written)));
    }
    elements
}

fn next_object<'a>(written: &mut AnnotationIter<'a>) -> Option<&'a Java> {
    match written.read_object() {
        Err(ConversionError::UnexpectedBlockData(numbers)) => {
            numbers
                .iter()
                .try_for_each(|_| written.read_u8().map(drop))
                .ok()?;
            written.read_object().ok()
        }
        object => object.ok(),
    }
}

fn entries(map: &ObjectData) -> Result<JobData> {
    let elements = elements(map);
    let entries = match (map.class_name(), &elements[..]) {
        (
            "java.util.HashMap"
            | "java.util.LinkedHashMap"
            | "java.util.Hashtable"
            | "java.util.Properties"
            | "java.util.TreeMap",
            entries,
        ) => entries,
        (class, _) => bail!("it is a {class}"),
    };
    let entry = |pair: &[&Java]| {
        Ok((
            unpad(pair[0].string().context("a key is not a string")?),
            to_json(pair[1]).map(|value| Entry {
                value,
                is_exact: is_exact(pair[1]),
            }),
        ))
    };
    entries.chunks_exact(2).map(entry).collect()
}

/// Returns whether the starter restores the value as it is. Only top-level values have a recorded type.
fn is_exact(value: &Java) -> bool {
    let Some(object) = value.object_data() else {
        return true;
    };
    let elements = match object.class_name() {
        "java.util.Hashtable"
        | "java.util.LinkedHashMap"
        | "java.util.LinkedList"
        | "java.util.Properties"
        | "java.util.TreeMap" => return false,
        "java.util.Arrays$ArrayList" => {
            let array = object.get_field("a").and_then(Java::array);
            array.unwrap_or_default().iter().collect()
        }
        _ => elements(object),
    };
    elements.into_iter().all(|element| {
        matches!(to_json(element), Ok((_, None | Some("Double")))) && is_exact(element)
    })
}

fn to_json(value: &Java) -> Result<Typed> {
    let list = |items: &mut dyn Iterator<Item = &Java>| {
        items
            .map(|item| Ok(to_json(item)?.0))
            .collect::<Result<Value>>()
    };
    let object = match value {
        Java::Null => return Ok((Value::Null, None)),
        Java::JavaString(text) => return Ok((unpad(text).into(), None)),
        Java::Primitive(primitive) => return primitive_to_json(*primitive),
        Java::Object(object) => object,
        Java::Enum(class, _) => bail!("it is a {class}"),
        _ => bail!("it is an array or a class"),
    };
    let field = |name: &str| {
        object
            .get_field(name)
            .with_context(|| format!("its {name} is missing"))
    };
    Ok(match object.class_name() {
        "java.lang.Boolean"
        | "java.lang.Byte"
        | "java.lang.Character"
        | "java.lang.Double"
        | "java.lang.Float"
        | "java.lang.Integer"
        | "java.lang.Long"
        | "java.lang.Short" => to_json(field("value")?)?,
        "java.util.Date" => (
            object
                .get_annotation(0)
                .context("its time is missing")?
                .read_i64()?
                .into(),
            Some("Date"),
        ),
        "java.math.BigInteger" => (big_integer(object)?.to_string().into(), Some("BigInteger")),
        "java.math.BigDecimal" => {
            let unscaled = big_integer(
                field("intVal")?
                    .object_data()
                    .context("its digits are missing")?,
            )?;
            let scale = to_json(field("scale")?)?.0.as_i64().unwrap_or_default();
            (decimal(unscaled, scale).into(), Some("BigDecimal"))
        }
        "java.util.ArrayList" | "java.util.LinkedList" => {
            (list(&mut elements(object).into_iter())?, None)
        }
        "java.util.Arrays$ArrayList" => (
            list(&mut field("a")?.array().unwrap_or_default().iter())?,
            None,
        ),
        "java.util.HashSet" | "java.util.LinkedHashSet" => {
            (list(&mut elements(object).into_iter())?, Some("Set"))
        }
        _ => {
            let fields = entries(object)?
                .into_iter()
                .map(|(key, value)| Ok((key, value?.value.0)));
            (fields.collect::<Result<Map<_, _>>>()?.into(), None)
        }
    })
}

fn primitive_to_json(primitive: PrimitiveType) -> Result<Typed> {
    let finite = |number: f64| {
        serde_json::Number::from_f64(number)
            .map(Value::Number)
            .with_context(|| format!("it is {number}"))
    };
    Ok(match primitive {
        PrimitiveType::Boolean(value) => (value.into(), None),
        PrimitiveType::Int(value) => (value.into(), None),
        PrimitiveType::Byte(value) => ((value as i8).into(), Some("Byte")),
        PrimitiveType::Short(value) => (value.into(), Some("Short")),
        PrimitiveType::Long(value) => (value.into(), Some("Long")),
        PrimitiveType::Char(value) => (value.to_string().into(), Some("Character")),
        PrimitiveType::Double(value) => (finite(value)?, Some("Double")),
        // Converting through text keeps 0.1 from becoming 0.10000000149.
        PrimitiveType::Float(value) => (finite(value.to_string().parse()?)?, Some("Float")),
    })
}

fn big_integer(object: &ObjectData) -> Result<i128> {
    let sign = object
        .get_field("signum")
        .map(to_json)
        .transpose()?
        .and_then(|(sign, _)| sign.as_i64());
    let bytes = object
        .get_field("magnitude")
        .and_then(Java::primitive_array)
        .unwrap_or_default();
    let magnitude = bytes.iter().try_fold(0_i128, |number, byte| match byte {
        PrimitiveType::Byte(byte) => number.checked_mul(256)?.checked_add((*byte).into()),
        _ => None,
    });
    Ok(magnitude.context("it has more than 38 digits")? * i128::from(sign.unwrap_or(1).signum()))
}

/// Formats `unscaled` × 10^-`scale` so that Java parses it with the same scale.
fn decimal(unscaled: i128, scale: i64) -> String {
    let Ok(scale @ 1..=38) = usize::try_from(scale) else {
        return if scale == 0 {
            unscaled.to_string()
        } else {
            format!("{unscaled}E{}", -scale)
        };
    };
    let digits = format!("{:0>width$}", unscaled.unsigned_abs(), width = scale + 1);
    let (whole, fraction) = digits.split_at(digits.len() - scale);
    format!("{}{whole}.{fraction}", if unscaled < 0 { "-" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_properties_and_json() {
        for bytes in [
            &b"#\n#Sat Jan 02 10:00:00 CET 2027\norder=\\u8ba2\\u5355 a\\=b\n"[..],
            "{\"$type\":\"Map\",\"order\":\"订单 a=b\"}".as_bytes(),
        ] {
            let data = parse(bytes).unwrap();
            assert_eq!(
                (data.len(), &data["order"].as_ref().unwrap().value.0),
                (1, &json!("订单 a=b"))
            );
        }
        assert!(parse(b"").unwrap().is_empty());
        assert!(parse(&[0xac, 0xed, 0, 5, 0x73]).is_err());
    }

    #[test]
    fn decimals_keep_their_scale() {
        assert_eq!(
            [
                decimal(1_010, 2),
                decimal(-5, 3),
                decimal(7, 0),
                decimal(12, -3)
            ],
            ["10.10", "-0.005", "7", "12E3"]
        );
    }
}
