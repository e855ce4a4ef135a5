//! OpenAPI schemas for the nested objects of a task patch.
//!
//! A patch is merged as JSON text, so there are no Rust types to derive its schemas from. Instead,
//! each schema is built from the corresponding one for submitting a task, by making every field
//! optional and nullable. The two therefore cannot drift apart.

use utoipa::openapi::schema::{Object, ObjectBuilder, OneOfBuilder, SchemaType, Type};
use utoipa::openapi::{Ref, RefOr, Schema};
use utoipa::{PartialSchema, ToSchema};

use crate::api::types::target::{HttpDto, TargetDto};

pub struct TargetPatch;

impl PartialSchema for TargetPatch {
    fn schema() -> RefOr<Schema> {
        let http = OneOfBuilder::new()
            .item(ObjectBuilder::new().schema_type(Type::Null))
            .item(Ref::from_schema_name(HttpPatch::name()));
        patch_of::<TargetDto>([("http", http.into())])
    }
}

impl ToSchema for TargetPatch {
    fn schemas(schemas: &mut Vec<(String, RefOr<Schema>)>) {
        schemas.push((HttpPatch::name().into(), HttpPatch::schema()));
        TargetDto::schemas(schemas);
    }
}

struct HttpPatch;

impl PartialSchema for HttpPatch {
    fn schema() -> RefOr<Schema> {
        let headers = nullable(Type::Object)
            .description(Some("Merged by name; `null` removes a header."))
            .additional_properties(Some(nullable(Type::String)));
        let url = nullable(Type::String);
        patch_of::<HttpDto>([("url", url.into()), ("headers", headers.into())])
    }
}

impl ToSchema for HttpPatch {}

fn nullable(kind: Type) -> ObjectBuilder {
    ObjectBuilder::new().schema_type(SchemaType::from_iter([kind, Type::Null]))
}

/// Returns the schema of `T` with every field optional, and with the schemas of the fields in
/// `replaced` overridden.
fn patch_of<T: PartialSchema>(
    replaced: impl IntoIterator<Item = (&'static str, RefOr<Schema>)>,
) -> RefOr<Schema> {
    let mut schema = T::schema();
    if let RefOr::T(Schema::Object(Object {
        required,
        properties,
        ..
    })) = &mut schema
    {
        required.clear();
        properties.extend(
            replaced
                .into_iter()
                .map(|(name, field)| (name.to_owned(), field)),
        );
    }
    schema
}
