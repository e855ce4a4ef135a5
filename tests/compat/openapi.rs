//! Checks that the operations and schemas of the OpenAPI document are compatible with the release.
//!
//! The baselines include constraints that a release enforced without documenting them.

use serde_json::{Value, json};
use std::collections::BTreeSet;

use crate::interface_compatibility_rules::{
    Item, REQUIRED, assert_compatible, assert_none, breaking_changes,
};

const CONSTRAINTS: [&str; 10] = [
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "minLength",
    "maxLength",
    "minItems",
    "maxItems",
    "pattern",
    "uniqueItems",
];

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Returns the elements of an array. A single value is treated as a one-element array.
fn elements(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(values) => values,
        value => std::slice::from_ref(value),
    }
}

fn text(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}

fn reference(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

fn describe(document: &Value) -> Item {
    let schemas = Schemas(&document["components"]["schemas"]);
    let mut root = Item::default();
    let mut inputs = BTreeSet::new();
    let mut outputs = BTreeSet::new();
    for (path, methods) in entries(&document["paths"]) {
        for (method, operation) in entries(methods) {
            let name = format!("{} {path}", method.to_uppercase());
            schemas.describe_operation(operation, root.child(&name));
            schemas.collect_reachable(&operation["requestBody"], &mut inputs);
            schemas.collect_reachable(&operation["parameters"], &mut inputs);
            schemas.collect_reachable(&operation["responses"], &mut outputs);
        }
    }
    for (name, schema) in entries(schemas.0) {
        let item = root.child(&format!("schema {name}"));
        schemas.describe(schemas.resolve(schema), item);
        for (direction, names) in [("in", &inputs), ("out", &outputs)] {
            if names.contains(name) {
                item.add(direction);
            }
        }
    }
    root
}

/// The named schemas of a document.
struct Schemas<'a>(&'a Value);

impl Schemas<'_> {
    fn resolve<'a>(&'a self, schema: &'a Value) -> &'a Value {
        reference(schema).map_or(schema, |name| self.resolve(&self.0[name]))
    }

    fn collect_reachable(&self, value: &Value, names: &mut BTreeSet<String>) {
        if let Some(name) = reference(value)
            && names.insert(name.to_owned())
        {
            assert!(self.0[name].is_object(), "schema {name} is not defined");
            self.collect_reachable(&self.0[name], names);
        }
        let fields = entries(value).map(|(_, field)| field);
        for nested in fields.chain(value.as_array().into_iter().flatten()) {
            self.collect_reachable(nested, names);
        }
    }

    fn describe_operation(&self, operation: &Value, item: &mut Item) {
        // The operation id and tags are part of the interface: generated clients name their methods
        // and classes after them.
        item.add(format!("id={}", text(&operation["operationId"])));
        for tag in elements(&operation["tags"]) {
            item.add(format!("tag={}", text(tag)));
        }
        for parameter in elements(&operation["parameters"]) {
            let name = format!("{} {}", text(&parameter["in"]), text(&parameter["name"]));
            self.describe(&parameter["schema"], item.child(&name));
            if parameter["required"] == true {
                item.child(&name).add(REQUIRED);
            }
        }
        let body = &operation["requestBody"];
        if body["required"] == true {
            item.add("!body");
        }
        for (media_type, content) in entries(&body["content"]) {
            self.describe(
                &content["schema"],
                item.child(&format!("body {media_type}")),
            );
        }
        for (status, response) in entries(&operation["responses"]) {
            item.add(status);
            for (media_type, content) in entries(&response["content"]) {
                if reference(&content["schema"]) != Some("Problem") {
                    let response = item.child(&format!("{status} {media_type}"));
                    self.describe(&content["schema"], response.add("out"));
                }
            }
        }
    }

    fn describe(&self, schema: &Value, item: &mut Item) {
        // Record the JSON type behind a `$ref` too, so that replacing an inline object with a named
        // schema is not a breaking change.
        item.attributes
            .extend(elements(&self.resolve(schema)["type"]).iter().map(text));
        if let Some(name) = reference(schema) {
            item.add(format!("#{name}"));
            for (alias, _) in entries(self.0).filter(|(_, other)| reference(other) == Some(name)) {
                item.add(format!("#{alias}"));
            }
        }
        for keyword in ["format", "default", "enum"] {
            for value in elements(&schema[keyword]) {
                item.add(format!("{keyword}={}", text(value)));
            }
        }
        for value in elements(&schema["x-default"]) {
            item.add(format!("default={}", text(value)));
        }
        for (keyword, value) in entries(schema) {
            match keyword.as_str() {
                "enum" => _ = item.add("!enum"),
                "additionalProperties" if value == false => _ = item.add("!closed"),
                "additionalProperties" => self.describe(value, item.child("*")),
                "items" => self.describe(value, item.child("[]")),
                keyword if CONSTRAINTS.contains(&keyword) => {
                    item.add(format!("!{keyword}={}", text(value)));
                }
                _ => {}
            }
        }
        for (name, field) in entries(&schema["properties"]) {
            self.describe(field, item.child(name));
        }
        for name in elements(&schema["required"]) {
            item.child(&text(name)).add(REQUIRED);
        }
        for part in elements(&schema["allOf"]) {
            self.describe(self.resolve(part), item);
        }
        for variant in elements(&schema["oneOf"])
            .iter()
            .chain(elements(&schema["anyOf"]))
        {
            // Record each variant of a tagged enum as a separate item. Otherwise the required
            // fields of a newly added variant would be reported as new requirements on existing
            // requests.
            match elements(&variant["required"]).first() {
                Some(tag) => self.describe(variant, item.child(&format!("variant {}", text(tag)))),
                None => self.describe(variant, item),
            }
        }
    }
}

fn served_document() -> Value {
    let dir = tempfile::tempdir().unwrap();
    let node = crate::start_node(dir.path(), "");
    node.client().get("/openapi.json").unwrap().json()
}

#[test]
fn document_is_compatible() {
    let document = served_document();
    assert_compatible("openapi", |_| describe(&document));
}

/// Checks that the OpenAPI document still describes the due time and target fields of a task PATCH
/// request. They are compared with a separate snapshot from release 7edfc26, because that of
/// 58f1d21 lacks them.
#[test]
fn task_patch_documents_due_time_and_target() {
    let expected = Item::parse(include_str!("baseline/7edfc26/openapi-patch.txt"));
    let current = describe(&served_document());
    assert_none(&breaking_changes(&expected, &current));
}

#[test]
fn detects_breaking_changes_only() {
    let link = |name: &str| json!({ "$ref": format!("#/components/schemas/{name}") });
    let content = |name| json!({ "content": { "application/json": { "schema": link(name) } } });
    let object = json!({ "type": "object", "required": ["id"], "properties": {
        "id": { "type": "string" }, "mode": { "type": "string", "enum": ["a", "b"] } } });
    let old = json!({
        "paths": { "t": { "post": { "operationId": "make", "requestBody": content("In"), "responses": { "200": content("Out") } } } },
        "components": { "schemas": { "In": object, "Out": object } },
    });
    // Applies `edits` to the old document and returns the breaking changes. A null edit removes the
    // value at its path.
    let changes = |edits: &[(&str, Value)]| {
        let mut new = old.clone();
        for (path, value) in edits {
            let path = path.replace('#', "components.schemas.");
            let (parent, key) = path.rsplit_once('.').unwrap();
            let parent = parent
                .split('.')
                .fold(&mut new, |value, key| &mut value[key]);
            match value {
                Value::Null => _ = parent.as_object_mut().unwrap().remove(key),
                value => parent[key] = value.clone(),
            }
        }
        breaking_changes(&describe(&old), &describe(&new)).join("; ")
    };
    let parameter = |required| json!([{ "in": "query", "name": "q", "required": required }]);
    #[rustfmt::skip]
    let cases = [
        ("#In.description", json!("Reworded."), ""),
        ("#In.properties.new", json!({ "type": "string" }), ""),
        ("#In.properties.id.type", json!(["string", "null"]), ""),
        ("#In.properties.mode.enum", json!(["a", "b", "c"]), ""),
        ("#In.required", json!([]), ""),
        ("#Out.required", json!(["id", "mode", "new"]), ""),
        ("paths.t.get", json!({ "parameters": parameter(true) }), ""),
        ("paths.t.post.parameters", parameter(false), ""),
        ("paths.t.post.parameters", parameter(true), "POST t query q is new and required"),
        ("paths.t.post", Value::Null, "POST t was removed"),
        ("paths.t.post.operationId", json!("create"), "POST t lost `id=make`"),
        ("paths.t.post.requestBody.required", json!(true), "POST t gained `!body`"),
        ("#In.properties.mode", Value::Null, "schema In mode was removed"),
        ("#In.properties.id.type", json!("integer"), "schema In id lost `string`"),
        ("#In.properties.id.maxLength", json!(8), "schema In id gained `!maxLength=8`"),
        ("#In.properties.mode.enum", json!(["a"]), "schema In mode lost `enum=b`"),
        ("#In.required", json!(["id", "mode"]), "schema In mode gained `required`"),
        ("#In.required", json!(["id", "new"]), "schema In new is new and required"),
        ("#Out.required", json!([]), "schema Out id lost `required`"),
        ("#Out.properties.id.type", json!(["string", "null"]), "schema Out id gained `null`"),
    ];
    for (path, value, expected) in cases {
        assert_eq!(changes(&[(path, value)]), expected, "{path}");
    }
    let aliased = [
        ("#Request", object),
        ("#In", link("Request")),
        ("paths.t.post.requestBody", content("Request")),
    ];
    assert_eq!(changes(&aliased), "");
}
