//! Handwritten OpenAPI schemas for types that have several JSON representations, or that belong to
//! a lower layer.

use std::borrow::Cow;
use utoipa::openapi::schema::{
    AnyOfBuilder, ArrayBuilder, KnownFormat, ObjectBuilder, SchemaFormat, Type,
};
use utoipa::openapi::{RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::model::{Placement, Span, Time};

/// Any JSON value.
pub struct AnyJson;

fn text_or_millis(text: ObjectBuilder, description: &str) -> RefOr<Schema> {
    AnyOfBuilder::new()
        .item(text.schema_type(Type::String))
        .item(
            ObjectBuilder::new()
                .schema_type(Type::Integer)
                .minimum(Some(0.0)),
        )
        .description(Some(description))
        .into()
}

impl PartialSchema for Time {
    fn schema() -> RefOr<Schema> {
        let format = SchemaFormat::KnownFormat(KnownFormat::DateTime);
        let text = ObjectBuilder::new().format(Some(format));
        text_or_millis(
            text,
            "A timestamp in RFC 3339 format or epoch milliseconds. Responses use RFC 3339 in UTC \
             with milliseconds",
        )
    }
}

impl ToSchema for Time {
    fn name() -> Cow<'static, str> {
        "Instant".into()
    }
}

impl PartialSchema for Span {
    fn schema() -> RefOr<Schema> {
        let text = ObjectBuilder::new().pattern(Some("^([0-9]+(d|h|m|s|ms))+$|^[0-9]+$"));
        text_or_millis(
            text,
            "A duration such as 250ms, 10s, 1h30m or 1d (24 h), or a number of milliseconds",
        )
    }
}

impl ToSchema for Span {
    fn name() -> Cow<'static, str> {
        "Duration".into()
    }
}

impl PartialSchema for Placement {
    fn schema() -> RefOr<Schema> {
        let names = [
            "owner",
            "round_robin",
            "random",
            "hash",
            "leader",
            "broadcast",
        ];
        let name = ObjectBuilder::new()
            .schema_type(Type::String)
            .enum_values(Some(names));
        let label = ObjectBuilder::new()
            .schema_type(Type::Object)
            .property("label", ObjectBuilder::new().schema_type(Type::String))
            .required("label");
        AnyOfBuilder::new()
            .item(name)
            .item(label)
            .description(Some(
                "Which node executes the task. `owner`: the shard's owner, unless it is \
                 overloaded. `round_robin`: each live node in turn. `random`: a random node. \
                 `hash`: always the same node for the same task. `leader`: the leader. \
                 `broadcast`: every live node. An object with `label`: a node that has the label \
                 `NAME=VALUE`",
            ))
            .into()
    }
}

impl ToSchema for Placement {
    fn name() -> Cow<'static, str> {
        "Placement".into()
    }
}

impl PartialSchema for AnyJson {
    fn schema() -> RefOr<Schema> {
        ObjectBuilder::new()
            .schema_type(utoipa::openapi::schema::SchemaType::AnyValue)
            .description(Some(
                "A string is sent as plain text; any other JSON value is sent verbatim",
            ))
            .into()
    }
}

impl ToSchema for AnyJson {
    fn name() -> Cow<'static, str> {
        "AnyJson".into()
    }
}

fn one_of<const N: usize>(names: [&str; N]) -> ObjectBuilder {
    let string = ObjectBuilder::new().schema_type(Type::String);
    string.enum_values(Some(names))
}

fn strings() -> ArrayBuilder {
    ArrayBuilder::new().items(ObjectBuilder::new().schema_type(Type::String))
}

/// Defines a type that stands for the object schema `$name`.
macro_rules! object_schema {
    ($type:ident, $name:literal, $($field:literal: $schema:expr),+) => {
        pub struct $type;

        impl PartialSchema for $type {
            fn schema() -> RefOr<Schema> {
                ObjectBuilder::new()$(.property($field, $schema))+.into()
            }
        }

        impl ToSchema for $type {
            fn name() -> Cow<'static, str> {
                $name.into()
            }
        }
    };
}

object_schema!(DstSchema, "Dst", "gap": one_of(["skip", "after"]), "overlap": one_of(["once", "twice"]));
object_schema!(ExclusionsSchema, "Exclusions", "dates": strings(), "weekdays": strings());
object_schema!(CalendarsSchema, "ObservedCalendars", "except": strings(), "then": one_of(["skip", "next_day", "previous_day"]));
