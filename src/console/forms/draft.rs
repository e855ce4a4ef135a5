//! A form as the visitor has filled it in, and the request body that results from it.
//!
//! Each field is posted together with a hash of the text that it first showed. Only fields that
//! differ from it are written, so an edit cannot alter anything that the visitor did not touch.

use std::collections::BTreeMap;

use super::definition::Form;
use super::field::{Clear, Field, FieldKind, SEVERAL};
use super::field_error::FieldError;
use super::{field_text, json_paths};
use crate::api::same_origin;
use crate::console::form_fields::FormFields;
use crate::console::input_zone::InputZone;
use crate::console::layout::json_text::text_or_json;
use crate::model::{MASK, Time};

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
    /// The zone of the times, unless the resource has its own.
    pub zone: InputZone,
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
    pub fn new(
        form: &'static Form,
        stored: DraftBase,
        zone: InputZone,
        posted: &FormFields,
    ) -> Draft {
        let mut draft = Draft {
            form,
            stored,
            zone,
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
            (_, FieldKind::OneOf(options)) => {
                let keys = options.iter().map(|(key, _)| *key);
                let present = keys.filter(|key| json_paths::get(&self.stored.json, key).is_some());
                match Vec::from_iter(present)[..] {
                    [] => options[0].0.to_owned(),
                    [only] => only.to_owned(),
                    _ => SEVERAL.to_owned(),
                }
            }
            (Some(json), FieldKind::Time) => {
                let text = text_or_json(&json);
                let zone = self.zone_of(|field| self.stored_text(field));
                Time::from_text(&text).map_or(text, |at| zone.show(at))
            }
            (Some(json), _) => field_text::show(field, &json),
            (None, FieldKind::Variant([(first, _), ..])) => (*first).to_owned(),
            (None, _) => String::new(),
        }
    }

    /// Returns the field with the resource's own time zone, in which the form's times then are.
    pub fn zone_field(&self) -> Option<&'static Field> {
        self.form
            .fields()
            .find(|field| field.kind == FieldKind::Zone)
    }

    fn zone_of(&self, text: impl Fn(&Field) -> String) -> InputZone {
        match self.zone_field() {
            Some(field) => InputZone::named(text(field).trim()),
            None => self.zone.clone(),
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

    /// Returns the field that decides whether `field` applies.
    fn selector(&self, field: &Field) -> Option<&'static Field> {
        let variant = field.variants.first()?;
        (self.form.fields()).find(|other| other.options().iter().any(|(key, _)| key == variant))
    }

    fn is_active(&self, field: &Field) -> bool {
        (self.selector(field))
            .is_none_or(|selector| field.variants.contains(&&*self.text(selector)))
    }

    /// Returns the fields that apply to the chosen variants.
    pub fn active_fields(&self) -> impl Iterator<Item = &'static Field> {
        self.form.fields().filter(|field| self.is_active(field))
    }

    /// Builds the body of the form's request.
    pub fn request_body(&self) -> Result<String, FieldErrors> {
        let start = if self.is_patch() {
            "{}"
        } else {
            &self.stored.json
        };
        let body = self.apply(start.to_owned(), self.form.fields())?;
        let has_mask = |path| {
            json_paths::get(&body, path).is_some_and(|json| json.contains(&format!("\"{MASK}\"")))
        };
        if self.form.copies_resource() && ["on_success", "on_failure"].into_iter().any(has_mask) {
            return Err(FieldErrors::from([(
                "id",
                FieldError::FollowUpSecret.to_string(),
            )]));
        }
        Ok(body)
    }

    fn is_patch(&self) -> bool {
        !self.form.replaces_resource() && !self.form.copies_resource()
    }

    /// Writes those of `fields` to `body` that have changed.
    pub fn apply(
        &self,
        mut body: String,
        fields: impl Iterator<Item = &'static Field>,
    ) -> Result<String, FieldErrors> {
        let has_new_zone = self.zone_field().is_some_and(|zone| self.is_changed(zone));
        let mut errors = FieldErrors::new();
        for field in fields {
            let selector = self
                .selector(field)
                .filter(|selector| self.is_changed(selector));
            let is_replaced = match field.kind {
                FieldKind::Variant(_) => self.is_changed(field),
                _ => {
                    !self.is_active(field)
                        && selector.is_some_and(|s| matches!(s.kind, FieldKind::OneOf(_)))
                }
            };
            if is_replaced {
                body = json_paths::set(&body, field.path, None);
            }
            if !field.options().is_empty() || !self.is_active(field) {
                continue;
            }
            // A time means what the form shows, so it follows a change of the zone beside it.
            let is_written = self.is_changed(field)
                || selector.is_some()
                || field.kind == FieldKind::Time && has_new_zone;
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
        let text = self.text(field);
        if let Some(check) = field.check.filter(|_| self.is_changed(field)) {
            check(&text)?;
        }
        let value = if field.kind == FieldKind::Time && !text.trim().is_empty() {
            let zone = self.zone_of(|field| self.text(field));
            Some(format!("\"{}\"", zone.parse(&text)?))
        } else {
            field_text::parse(field, &text)?
        };
        match &value {
            None if field.is_required => Err(FieldError::Required),
            None if field.clear == Clear::Never && !self.stored_text(field).is_empty() => {
                Err(FieldError::NotRemovable)
            }
            Some(headers) if field.secrets_for.is_some() && has_masked_value(headers) => {
                if self.form.copies_resource() {
                    Err(FieldError::SecretNotCopied)
                } else if field
                    .secrets_for
                    .is_some_and(|url| self.has_new_origin(url))
                {
                    Err(FieldError::SecretToOtherHost)
                } else {
                    Ok(value)
                }
            }
            _ => Ok(value),
        }
    }

    /// Returns whether the URL at `path` has another origin now, for which the API drops masked headers.
    fn has_new_origin(&self, path: &str) -> bool {
        let old = json_paths::get(&self.stored.json, path).map(|url| text_or_json(&url));
        let new = self.changed.get(path);
        new.is_some_and(|new| old.is_none_or(|old| !same_origin(&old, new.trim())))
    }

    fn write(&self, body: &str, field: &Field, value: Option<String>) -> String {
        let old = json_paths::get(&self.stored.json, field.path);
        let is_patch = self.is_patch();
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

fn has_masked_value(headers: &str) -> bool {
    let headers = serde_json::from_str::<BTreeMap<String, String>>(headers);
    headers.is_ok_and(|headers| headers.values().any(|value| value == MASK))
}
