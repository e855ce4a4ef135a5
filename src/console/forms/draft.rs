//! A form as the visitor has filled it in, and the request body that results from it.
//!
//! Each field is posted together with a hash of the text that it first showed. Only fields that
//! differ from it are written, so an edit cannot alter anything that the visitor did not touch.

use std::collections::BTreeMap;

use super::definition::Form;
use super::field::{Clear, Field, FieldKind};
use super::field_error::FieldError;
use super::{field_text, json_paths};
use crate::api::same_origin;
use crate::console::form_fields::FormFields;
use crate::console::layout::json_text::text_or_json;
use crate::model::MASK;

/// The prefix of the hidden field that holds the hash of a field's first text.
pub const SHOWN_PREFIX: &str = "shown.";
/// The hidden field that holds the entity tag of the resource that the form first showed.
pub const VERSION_FIELD: &str = "if-match";

/// The stored resource. A form without a source starts from an empty object.
pub struct DraftBase {
    pub json: String,
    pub etag: String,
}

/// Error messages by field path.
pub type FieldErrors = BTreeMap<&'static str, String>;

pub struct Draft {
    pub form: &'static Form,
    pub stored: DraftBase,
    /// The text of each field that the visitor has changed.
    changed: BTreeMap<&'static str, String>,
    /// The fields that someone else has changed since the form was shown.
    outdated: Vec<&'static str>,
}

/// Returns the hash by which a field's text is recognised as unchanged.
pub fn text_hash(field: &Field, text: &str) -> String {
    let text = field_text::normalize(field, text);
    blake3::hash(text.as_bytes()).to_hex()[..16].to_owned()
}

impl Draft {
    /// Combines the stored resource with the `posted` fields, of which a new form has none.
    pub fn new(form: &'static Form, stored: DraftBase, posted: &FormFields) -> Draft {
        let mut draft = Draft {
            form,
            stored,
            changed: BTreeMap::new(),
            outdated: Vec::new(),
        };
        for field in form.fields() {
            let shown = posted.get(&format!("{SHOWN_PREFIX}{}", field.path));
            // Browsers leave out a checkbox that is not checked.
            let typed = posted.get(field.path).map(String::as_str);
            let typed = typed.or(shown.filter(|_| field.kind == FieldKind::Flag).map(|_| ""));
            let current = text_hash(field, &draft.stored_text(field));
            if shown.is_some_and(|shown| *shown != current) {
                draft.outdated.push(field.path);
            }
            let shown = shown.unwrap_or(&current);
            if let Some(typed) = typed.filter(|typed| text_hash(field, typed) != *shown) {
                let typed = field_text::normalize(field, typed);
                draft.changed.insert(field.path, typed);
            }
        }
        draft
    }

    pub fn stored_text(&self, field: &Field) -> String {
        match (json_paths::get(&self.stored.json, field.path), field.kind) {
            (Some(json), _) => field_text::show(field, &json),
            (None, FieldKind::Variant([(first, _), ..])) => (*first).to_owned(),
            (None, _) => String::new(),
        }
    }

    pub fn text(&self, field: &Field) -> String {
        let changed = self.changed.get(field.path).cloned();
        changed.unwrap_or_else(|| self.stored_text(field))
    }

    pub fn is_changed(&self, field: &Field) -> bool {
        self.changed.contains_key(field.path)
    }

    pub fn is_outdated(&self, field: &Field) -> bool {
        self.outdated.contains(&field.path)
    }

    fn variant_field(&self) -> Option<&'static Field> {
        (self.form.fields()).find(|field| matches!(field.kind, FieldKind::Variant(_)))
    }

    /// Returns the fields that apply to the chosen variant.
    pub fn active_fields(&self) -> impl Iterator<Item = &'static Field> + use<> {
        let variant = self.variant_field().map(|field| self.text(field));
        let variant = variant.unwrap_or_default();
        (self.form.fields())
            .filter(move |field| field.variants.is_empty() || field.variants.contains(&&*variant))
    }

    /// Builds the body of the form's request.
    pub fn request_body(&self) -> Result<String, FieldErrors> {
        let start = if self.form.replaces_resource() {
            &self.stored.json
        } else {
            "{}"
        };
        let new_variant = self.variant_field().filter(|field| self.is_changed(field));
        let start = match new_variant {
            Some(field) => json_paths::set(start, field.path, None),
            None => start.to_owned(),
        };
        self.apply(start, self.active_fields())
    }

    /// Writes those of `fields` to `body` that have changed.
    pub fn apply(
        &self,
        mut body: String,
        fields: impl Iterator<Item = &'static Field>,
    ) -> Result<String, FieldErrors> {
        let is_new_variant = self.variant_field().is_some_and(|f| self.is_changed(f));
        let mut errors = FieldErrors::new();
        for field in fields.filter(|field| !matches!(field.kind, FieldKind::Variant(_))) {
            let is_written = self.is_changed(field) || is_new_variant && !field.variants.is_empty();
            match self.value(field) {
                Err(error) => drop(errors.insert(field.path, error.to_string())),
                Ok(value) if is_written && !self.form.is_in_url(field) => {
                    body = self.write(&body, field, value);
                }
                Ok(_) => {}
            }
        }
        errors.is_empty().then_some(body).ok_or(errors)
    }

    /// Validates a field as far as the API cannot, and returns its JSON value.
    fn value(&self, field: &Field) -> Result<Option<String>, FieldError> {
        let value = field_text::parse(field, &self.text(field))?;
        match &value {
            None if field.is_required => Err(FieldError::Required),
            None if field.clear == Clear::Never && !self.stored_text(field).is_empty() => {
                Err(FieldError::NotRemovable)
            }
            Some(headers) if self.would_lose_secrets(field, headers) => {
                Err(FieldError::SecretToOtherHost)
            }
            _ => Ok(value),
        }
    }

    /// Returns whether the API would drop masked headers, because their URL's origin has changed.
    fn would_lose_secrets(&self, field: &Field, headers: &str) -> bool {
        let has_moved = |path: &str| {
            let old = json_paths::get(&self.stored.json, path).map(|url| text_or_json(&url));
            let new = self.changed.get(path);
            new.is_some_and(|new| old.is_none_or(|old| !same_origin(&old, new.trim())))
        };
        let headers = serde_json::from_str::<BTreeMap<String, String>>(headers);
        field.secrets_for.is_some_and(has_moved)
            && headers.is_ok_and(|headers| headers.values().any(|value| value == MASK))
    }

    fn write(&self, body: &str, field: &Field, value: Option<String>) -> String {
        let old = json_paths::get(&self.stored.json, field.path);
        let is_patch = !self.form.replaces_resource();
        let parent = field.path.rsplit_once('.').map(|(parent, _)| parent);
        match (value, old) {
            (value, Some(old)) if is_patch && field.is_merged => {
                let patch = json_paths::merge_patch(&old, value.as_deref().unwrap_or("{}"));
                json_paths::set(body, field.path, Some(&patch))
            }
            (Some(value), _) => json_paths::set(body, field.path, Some(&value)),
            (None, None) => body.to_owned(),
            (None, Some(_)) => match (field.clear, parent) {
                (Clear::Parent, Some(parent)) => json_paths::set(body, parent, Some("null")),
                (Clear::Omit, _) if !is_patch => json_paths::set(body, field.path, None),
                _ => json_paths::set(body, field.path, Some("null")),
            },
        }
    }
}
