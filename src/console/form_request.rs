//! The API request that a button's form describes.

use axum::http::{Method, StatusCode};
use serde_json::{Map, Value};

use super::error::ApiFailure;
use super::form_fields::FormFields;
use super::url::url_encode;

/// An API request decoded from an HTML form. The form field `call` holds the method and path. Form
/// fields whose names start with `text.`, `json.` or `list.` become the fields of the JSON body.
pub struct FormRequest {
    pub method: Method,
    pub path: String,
    pub body: Value,
}

fn bad_request(detail: &str) -> ApiFailure {
    ApiFailure::new(StatusCode::BAD_REQUEST, detail)
}

impl FormRequest {
    pub fn from_fields(fields: &FormFields) -> Result<FormRequest, ApiFailure> {
        let call = fields.get("call").map(String::as_str).unwrap_or_default();
        let (method, path) = call
            .split_once(' ')
            .ok_or_else(|| bad_request("`call` is missing"))?;
        let method = method
            .parse()
            .map_err(|_| bad_request("`call` has no method"))?;
        // A `{name}` placeholder in the path is filled from the `path.name` field.
        let mut path = path.to_owned();
        let mut body = Map::new();
        for (name, text) in fields.iter().filter(|(_, text)| !text.is_empty()) {
            if let Some(name) = name.strip_prefix("text.") {
                body.insert(name.to_owned(), text.as_str().into());
            } else if let Some(name) = name.strip_prefix("json.") {
                // Treat invalid JSON as a string.
                let value = serde_json::from_str(text).unwrap_or_else(|_| text.as_str().into());
                body.insert(name.to_owned(), value);
            } else if let Some(name) = name.strip_prefix("list.") {
                let items = text
                    .split(',')
                    .map(str::trim)
                    .filter(|item| !item.is_empty());
                body.insert(name.to_owned(), items.collect::<Vec<_>>().into());
            } else if let Some(name) = name.strip_prefix("path.") {
                let segment = url_encode(text);
                path = path.replace(&format!("{{{name}}}"), &segment);
            }
        }
        Ok(FormRequest {
            method,
            path,
            body: Value::Object(body),
        })
    }
}
