//! Adjusts the derived schemas of the OpenAPI document, so that a generated client accepts what the
//! server does.

use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

use crate::model::limits::{
    APP_BYTES_MAX, ATTEMPTS_MAX, DESCRIPTION_BYTES_MAX, EXPRESSIONS_MAX, FETCH_MAX,
    GROUP_TASKS_MAX, HEADERS_MAX, ID_BYTES_MAX, LABELS_MAX, PRIORITY_MAX, REASON_BYTES_MAX,
    SHARD_SET_TOTAL_MAX, URL_BYTES_MAX, WORKER_BYTES_MAX,
};

/// The schema of a JSON Merge Patch for the schema `X` is called `X` with this suffix. A reference to
/// it is enough to define it.
const MERGE_PATCH_SUFFIX: &str = "MergePatch";

type Schemas = Map<String, Value>;

pub(crate) fn adjust(document: &mut Value) {
    let Value::Object(mut schemas) = document["components"]["schemas"].take() else {
        return;
    };
    add_constraints(&mut schemas);
    let mut pending = Vec::new();
    for_each_object(&mut document["paths"], &mut |object| {
        if let Some(body) = object.get_mut("requestBody") {
            pending.extend(references(body));
        }
    });
    let mut seen = BTreeSet::new();
    while let Some(name) = pending.pop() {
        if !seen.insert(name.clone()) {
            continue;
        }
        if let Some(whole) = name.strip_suffix(MERGE_PATCH_SUFFIX) {
            let patch = merge_patch(&schemas[whole], &schemas);
            schemas.insert(name.clone(), patch);
        }
        for_each_object(&mut schemas[&name], &mut hide_default);
        pending.extend(references(&mut schemas[&name]));
    }
    document["components"]["schemas"] = schemas.into();
    for_each_object(document, &mut open_untyped_object);
    for_each_object(document, &mut allow_null_once);
}

/// Adds the limits that apply to a single field. A length limit in bytes also bounds characters.
fn add_constraints(schemas: &mut Schemas) {
    let name = |max: usize| json!({ "pattern": "^[A-Za-z0-9._~:-]+$", "maxLength": max });
    let up_to = |max: usize| json!({ "minimum": 1, "maximum": max });
    let tasks = "Submission NextTask";
    #[rustfmt::skip]
    let constraints = [
        (tasks, "app", name(APP_BYTES_MAX)),
        (tasks, "id", name(ID_BYTES_MAX)),
        (tasks, "waits_for", up_to(GROUP_TASKS_MAX as usize)),
        ("Submission NextTask ScheduleDto", "labels", json!({ "maxProperties": LABELS_MAX })),
        ("RetryDto", "attempts", up_to(ATTEMPTS_MAX as usize)),
        ("RetryDto", "jitter", json!({ "minimum": 0, "maximum": 10 })),
        ("TargetDto ScheduleTarget", "priority", json!({ "maximum": PRIORITY_MAX })),
        ("HttpDto", "url", json!({ "maxLength": URL_BYTES_MAX })),
        ("HttpDto", "headers", json!({ "maxProperties": HEADERS_MAX })),
        ("FetchRequest", "max", up_to(FETCH_MAX)),
        ("FetchRequest", "worker", json!({ "maxLength": WORKER_BYTES_MAX })),
        ("PauseRequest", "reason", json!({ "maxLength": REASON_BYTES_MAX })),
        ("ScheduleDto", "crons", json!({ "maxItems": EXPRESSIONS_MAX })),
        ("ScheduleDto", "description", json!({ "maxLength": DESCRIPTION_BYTES_MAX })),
        ("EndpointSettings", "concurrency", json!({ "minimum": 1 })),
        ("NewSet", "total", up_to(SHARD_SET_TOTAL_MAX.into())),
    ];
    for (names, field, keywords) in constraints {
        for name in names.split(' ') {
            for (keyword, value) in keywords.as_object().into_iter().flatten() {
                schemas[name]["properties"][field][keyword] = value.clone();
            }
        }
    }
}

/// Returns the schema of a JSON Merge Patch: any field may be omitted, and `null` removes it.
fn merge_patch(schema: &Value, schemas: &Schemas) -> Value {
    let nullable =
        |field: &Value| json!({ "anyOf": [merge_patch(field, schemas), { "type": "null" }] });
    let mut patch = schema.clone();
    let Some(keywords) = patch.as_object_mut() else {
        return patch;
    };
    keywords.remove("required");
    keywords.remove("maxProperties");
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("$ref", Value::String(path))
                if schemas[referenced(path)]["properties"].is_object() =>
            {
                path.push_str(MERGE_PATCH_SUFFIX);
            }
            ("oneOf", Value::Array(variants)) => {
                for variant in variants {
                    *variant = merge_patch(variant, schemas);
                }
            }
            ("properties", Value::Object(fields)) => {
                for field in fields.values_mut() {
                    *field = nullable(field);
                }
            }
            ("additionalProperties", value @ Value::Object(_)) => *value = nullable(value),
            _ => {}
        }
    }
    patch
}

/// Generators make a field with a `default` required, or send that value where omitting it would keep
/// the stored one.
fn hide_default(schema: &mut Map<String, Value>) {
    if let Some(default) = schema.remove("default").filter(|value| !value.is_null()) {
        schema.insert("x-default".into(), default);
    }
}

/// Generators allow no fields in an object that declares none.
fn open_untyped_object(schema: &mut Map<String, Value>) {
    let is_object = match schema.get("type") {
        Some(Value::Array(types)) => types.iter().any(|kind| kind == "object"),
        kind => kind.is_some_and(|kind| kind == "object"),
    };
    if is_object && !schema.contains_key("properties") {
        schema.entry("additionalProperties").or_insert(true.into());
    }
}

/// `null` is any JSON too, so it would match both variants of an optional one, which `oneOf` forbids.
fn allow_null_once(schema: &mut Map<String, Value>) {
    let is_any = |variant: &Value| variant["$ref"].as_str().map(referenced) == Some("AnyJson");
    let variants = schema.get("oneOf").and_then(Value::as_array);
    if variants.is_some_and(|variants| variants.iter().any(is_any))
        && let Some(variants) = schema.remove("oneOf")
    {
        schema.insert("anyOf".into(), variants);
    }
}

fn referenced(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// Returns the names of the schemas that `value` refers to.
fn references(value: &mut Value) -> Vec<String> {
    let mut names = Vec::new();
    for_each_object(value, &mut |object| {
        let path = object.get("$ref").and_then(Value::as_str);
        names.extend(path.map(|path| referenced(path).to_owned()));
    });
    names
}

fn for_each_object(value: &mut Value, visit: &mut dyn FnMut(&mut Map<String, Value>)) {
    match value {
        Value::Object(object) => {
            visit(object);
            object
                .values_mut()
                .for_each(|field| for_each_object(field, visit));
        }
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| for_each_object(item, visit)),
        _ => {}
    }
}
