//! The HTML of a form.

use maud::{Markup, html};

use super::definition::{Form, FormSection, Style};
use super::draft::{Draft, FieldErrors, SHOWN_PREFIX, VERSION_FIELD, text_hash};
use super::field::{Field, FieldKind, SEVERAL};
use crate::calendar::zone_names;
use crate::console::form_fields::FormFields;
use crate::console::input_zone::ZONE_FIELD;
use crate::console::layout::components::{error_message, time_picker};
use crate::console::visitor::Visitor;

/// Why a form was not saved.
#[derive(Default)]
pub struct Feedback {
    general: Option<String>,
    fields: FieldErrors,
}

impl Feedback {
    pub fn general(message: &str) -> Feedback {
        Feedback {
            general: Some(message.to_owned()),
            fields: FieldErrors::new(),
        }
    }

    pub fn for_fields(fields: FieldErrors) -> Feedback {
        Feedback {
            general: None,
            fields,
        }
    }
}

pub fn form(
    visitor: &Visitor,
    draft: &Draft,
    feedback: &Feedback,
    preview: &Markup,
    cancel_url: &str,
) -> Markup {
    let has_error = |field: &&Field| feedback.fields.contains_key(field.path);
    let invalid: Vec<&Field> = draft.form.fields().filter(has_error).collect();
    let fields = |section: &FormSection| {
        html! {
            div.fields { @for field in section.fields {
                @let has_focus = invalid.first().is_some_and(|first| first.path == field.path);
                (labelled(draft, field, feedback.fields.get(field.path), has_focus))
            } }
        }
    };
    let needs_attention =
        |field: &Field| has_error(&field) || draft.is_changed(field) || draft.is_outdated(field);
    html! {
        @if let Some(message) = &feedback.general { (error_message(message)) }
        @if !invalid.is_empty() {
            p.problem role="alert" {
                "Not saved. Check "
                @for (n, field) in invalid.iter().enumerate() {
                    @if n > 0 { ", " } a href={ "#" (control_id(field)) } { (field.label) }
                }
                "."
            }
        }
        form.editor method="post" action=(visitor.url) autocomplete="off" spellcheck="false" {
            input type="hidden" name="back" value=(visitor.url);
            input type="hidden" name=(VERSION_FIELD) value=(draft.stored.etag);
            input type="hidden" name=(ZONE_FIELD) value=(draft.zone.name);
            @for section in draft.form.sections {
                @if matches!(section.style, Style::Folded | Style::FoldedTiming) {
                    details.panel open[section.fields.iter().any(needs_attention)] {
                        summary { (section.title) }
                        (fields(section))
                    }
                } @else {
                    section.panel {
                        @if !section.title.is_empty() { h2 { (section.title) } }
                        (fields(section))
                        @if section.style == Style::Timing {
                            div.preview data-next-runs aria-live="polite" { (preview) }
                        }
                    }
                }
            }
            div.actions {
                button.main { (draft.form.submit) }
                a.button href=(cancel_url) { "Cancel" }
            }
        }
    }
}

/// Renders what was posted, with a button to post it again.
pub fn unsaved(visitor: &Visitor, form: &Form, posted: &FormFields, reason: &str) -> Markup {
    let typed = |field: &Field| Some((field.label, posted.get(field.path)?));
    let typed = form.fields().filter_map(typed);
    html! {
        (error_message(reason))
        form.editor.panel method="post" action=(visitor.url) {
            @for (name, value) in posted { input type="hidden" name=(name) value=(value); }
            dl.pairs { @for (label, text) in typed.filter(|(_, text)| !text.is_empty()) {
                dt { (label) } dd { pre.short { (text) } }
            } }
            div.actions { button.main { "Try again" } a.button href=(form.parent) { "Cancel" } }
        }
    }
}

fn control_id(field: &Field) -> String {
    format!("field-{}", field.path.replace('.', "-"))
}

/// Renders a field with its label, hint and error. The style sheet hides it unless one of its
/// variants is chosen.
fn labelled(draft: &Draft, field: &Field, error: Option<&String>, has_focus: bool) -> Markup {
    let id = control_id(field);
    let stored = draft.stored_text(field);
    let variants = Some(field.variants.join(" ")).filter(|names| !names.is_empty());
    if field.kind == FieldKind::Hidden {
        return html! { input type="hidden" name=(field.path) value=(draft.text(field)); };
    }
    html! {
        div.field.wide[field.is_wide] data-variants=[variants] {
            label.required[field.is_required] for=(id) { (field.label) }
            (control(field, &draft.text(field), error.is_some(), has_focus))
            input type="hidden" name={ (SHOWN_PREFIX) (field.path) } value=(text_hash(field, &stored));
            div.notes id={ (id) "-notes" } {
                @if let Some(error) = error { p.bad { (error) } }
                @if draft.is_outdated(field) {
                    p.warn { "Changed meanwhile to: " @if stored.is_empty() { "nothing" } @else { code { (stored) } } }
                }
                @if field.kind == FieldKind::Time {
                    p.hint { "In " @if draft.zone_field().is_some() { "the schedule's time zone, unless it has an offset" } @else { (draft.zone.name) } "." }
                }
                @if !field.hint.is_empty() { p.hint { (field.hint) } }
            }
        }
    }
}

fn control(field: &Field, text: &str, is_invalid: bool, has_focus: bool) -> Markup {
    let id = control_id(field);
    let name = field.path;
    let notes = format!("{id}-notes");
    let invalid = is_invalid.then_some("true");
    let required = field.is_required.then_some("true");
    let default = field.default.map(|default| default());
    let example = match (&default, field.example, field.kind) {
        (Some(default), ..) => Some(format!("{default} (default)")),
        (None, _, FieldKind::Time) => Some("YYYY-MM-DD hh:mm".to_owned()),
        (None, "", _) => None,
        (None, example, _) => Some(format!("e.g. {example}")),
    };
    let select = |options: Vec<(&str, String)>| {
        let is_listed = options.iter().any(|(value, _)| *value == text);
        html! {
            select id=(id) name=(name)
                aria-describedby=(notes) aria-invalid=[invalid] autofocus[has_focus] {
                @for (value, label) in options { option value=(value) selected[value == text] { (label) } }
                @if !is_listed { option value=(text) selected { @if text == SEVERAL { "Several of these" } @else { (text) } } }
            }
        }
    };
    match field.kind {
        FieldKind::Variant(options) | FieldKind::OneOf(options) => {
            let offered = options.iter().filter(|(_, label)| !label.is_empty());
            select(
                offered
                    .map(|(key, label)| (*key, (*label).to_owned()))
                    .collect(),
            )
        }
        FieldKind::Choice(choices) => {
            let is_listed =
                |choice: &&&str| Some(**choice) != default.as_deref() || **choice == text;
            let choices = choices
                .iter()
                .filter(is_listed)
                .map(|choice| (*choice, choice.replace('_', " ")));
            let unset = example.as_deref().unwrap_or("none").replace('_', " ");
            select([("", unset)].into_iter().chain(choices).collect())
        }
        FieldKind::Flag => html! {
            input type="checkbox" id=(id) name=(name) value="true" checked[!text.is_empty()]
                aria-describedby=(notes) aria-invalid=[invalid] autofocus[has_focus];
        },
        // Browsers drop the first line break of a text area.
        _ if field.rows > 1 => html! {
            textarea.code[field.kind != FieldKind::Text] id=(id) name=(name) rows=(field.rows) placeholder=[example]
                aria-describedby=(notes) aria-required=[required] aria-invalid=[invalid] autofocus[has_focus] { "\n" (text) }
        },
        _ => html! {
            @let zones = (field.kind == FieldKind::Zone).then_some("zones");
            @let input = html! {
                input id=(id) name=(name) value=(text) placeholder=[example] list=[zones]
                    aria-describedby=(notes) aria-required=[required] aria-invalid=[invalid] autofocus[has_focus];
            };
            @if field.kind == FieldKind::Time { (time_picker(field.label, &input)) } @else { (input) }
            @if let Some(list) = zones {
                datalist id=(list) { @for zone in zone_names() { option value=(zone) {} } }
            }
        },
    }
}
