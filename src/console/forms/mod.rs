//! The forms that create and edit resources. Each is a description in `catalog`, from which one
//! mechanism renders the page and builds one API request.
//!
//! ```text
//! definition      the types that describe a form
//! field           the types that describe one field
//! catalog         every form
//! field_text      a field's JSON value as text, and back
//! durations       durations, which need a unit
//! json_paths      reading and writing JSON without disturbing the rest
//! draft           what the visitor has changed, and the request that results
//! error_location  the field that an error is about
//! preview         the next runs of a schedule
//! render          the HTML
//! ```
//!
//! An edit is conditional on the version that the form first showed. After a concurrent edit, the
//! form comes back with the new version and the visitor's changes on top.

mod catalog;
mod definition;
mod draft;
mod durations;
mod error_location;
mod field;
mod field_error;
mod field_text;
mod json_paths;
mod preview;
mod render;

use axum::extract::{Path, Query};
use axum::http::{Method, StatusCode};
use axum::response::{Html, IntoResponse, Redirect, Response};
use maud::{Markup, html};

use self::catalog::FORMS;
use self::definition::Form;
use self::draft::{Draft, DraftBase, FieldErrors, VERSION_FIELD};
use self::error_location::{locate, without_position};
use self::render::Feedback;
use super::confirmation;
use super::error::{ApiFailure, PageResult};
use super::form_fields::FormFields;
use super::layout::json_text::text_or_json;
use super::layout::page;
use super::posted_form::{PostedForm, return_path};
use super::url::{build_url, url_encode};
use super::visitor::Visitor;
use crate::api::RawFields;

const URL_PREFIX: &str = "/ui/forms/";
/// The entity tag of a resource that does not exist.
const ABSENT: &str = "\"0\"";
/// The posted field that asks for the preview instead of the form's request.
const PREVIEW_FIELD: &str = "preview";

fn find(name: &str) -> Option<&'static Form> {
    FORMS.iter().find(|form| form.name == name)
}

/// Returns the page that a form belongs to, if `path` is that of a form.
pub fn parent_page(path: &str) -> Option<&'static str> {
    Some(find(path.strip_prefix(URL_PREFIX)?)?.parent)
}

/// Renders a link to the form `name`, or nothing if the visitor may not use it for `app`. `query`
/// identifies the resource, or gives initial values for a new one.
pub fn form_link(
    visitor: &Visitor,
    (label, name): (&str, &str),
    app: Option<&str>,
    query: &[(&str, &str)],
) -> Markup {
    let url = build_url(&format!("{URL_PREFIX}{name}"), query.iter().copied());
    html! {
        @if find(name).is_some_and(|form| visitor.is_allowed(form.needs, app)) {
            a.button href=(url) { (label) }
        }
    }
}

/// Replaces each `{name}` in `template`.
fn fill(template: &str, value: impl Fn(&str) -> String) -> String {
    let pieces = template.split(['{', '}']).enumerate();
    let filled = pieces.map(|(n, piece)| {
        if n % 2 == 1 {
            value(piece)
        } else {
            piece.into()
        }
    });
    filled.collect()
}

/// An open form.
struct Editor<'a> {
    visitor: &'a Visitor,
    query: &'a FormFields,
    draft: Draft,
}

pub async fn show(
    visitor: Visitor,
    Path(name): Path<String>,
    Query(query): Query<FormFields>,
) -> Response {
    match Editor::open(&visitor, &name, &query, &query).await {
        Ok(editor) => editor.respond(StatusCode::OK, Feedback::default()).await,
        Err(failure) => page(&visitor, "Form unavailable", Err(failure)),
    }
}

pub async fn submit(
    Path(name): Path<String>,
    Query(query): Query<FormFields>,
    PostedForm { visitor, fields }: PostedForm,
) -> Response {
    let editor = match Editor::open(&visitor, &name, &query, &fields).await {
        Ok(editor) => editor,
        Err(failure) => return unreadable_source(&visitor, &name, &fields, failure),
    };
    if fields.contains_key(PREVIEW_FIELD) {
        return Html(preview::render(&editor).await.into_string()).into_response();
    }
    let version = fields.get(VERSION_FIELD).map_or("", String::as_str);
    let has_source = editor.edits_source();
    if has_source && version != editor.draft.stored.etag {
        return editor.conflict().await;
    }
    let body = match editor.draft.request_body() {
        Ok(body) => body,
        Err(errors) => {
            let status = StatusCode::UNPROCESSABLE_ENTITY;
            return editor.respond(status, Feedback::for_fields(errors)).await;
        }
    };
    if !editor.draft.form.question.is_empty() {
        return editor.ask(&body).await;
    }
    match editor.send(body).await {
        Ok(response) => {
            Redirect::to(&editor.url(editor.draft.form.done, &response)).into_response()
        }
        Err(failure) if has_source && failure.status == StatusCode::PRECONDITION_FAILED => {
            match Editor::open(&visitor, &name, &query, &fields).await {
                Ok(editor) => editor.conflict().await,
                Err(failure) => unreadable_source(&visitor, &name, &fields, failure),
            }
        }
        Err(failure) => (editor.respond(failure.status, editor.explain(&failure))).await,
    }
}

/// Returns the form exactly as it was posted, because its resource cannot be read at the moment.
fn unreadable_source(
    visitor: &Visitor,
    name: &str,
    posted: &FormFields,
    failure: ApiFailure,
) -> Response {
    let Some(form) = find(name) else {
        return page(visitor, "Form unavailable", Err(failure));
    };
    let body = render::unsaved(visitor, form, posted, &failure.detail);
    (failure.status, page(visitor, "Not saved", Ok(body))).into_response()
}

impl<'a> Editor<'a> {
    async fn open(
        visitor: &'a Visitor,
        name: &str,
        query: &'a FormFields,
        posted: &FormFields,
    ) -> PageResult<Editor<'a>> {
        let unknown = || ApiFailure::new(StatusCode::NOT_FOUND, "There is no such form");
        let form = find(name).ok_or_else(unknown)?;
        if visitor.role < form.needs {
            let detail = "Your token's role does not allow this change";
            return Err(ApiFailure::new(StatusCode::FORBIDDEN, detail));
        }
        let (json, etag) = match form.source {
            None => ("{}".to_owned(), ABSENT.to_owned()),
            Some(source) => {
                let key = |name: &str| url_encode(query.get(name).map_or("", String::as_str));
                let path = fill(source.path, key);
                let read = visitor.client.versioned(Method::GET, &path, None, None);
                let (body, etag) = read.await?;
                ((source.extract)(&body)?, etag)
            }
        };
        // A link may give initial values for a new resource, but cannot change a stored one.
        let is_link_to_stored = form.source.is_some() && !visitor.is_submission;
        let zone = visitor.input_zone(posted);
        let nothing = FormFields::new();
        let posted = if is_link_to_stored { &nothing } else { posted };
        Ok(Editor {
            visitor,
            query,
            draft: Draft::new(form, DraftBase { json, etag }, zone, posted),
        })
    }

    fn edits_source(&self) -> bool {
        self.draft.form.source.is_some() && !self.draft.form.copies_resource()
    }

    /// Returns the value of a placeholder: that of the field, or else of the query parameter.
    fn placeholder(&self, name: &str) -> String {
        match self.draft.form.fields().find(|field| field.path == name) {
            Some(field) => self.draft.text(field).trim().to_owned(),
            None => self.query.get(name).cloned().unwrap_or_default(),
        }
    }

    /// Fills in a URL, preferring the fields of the API's `response`.
    fn url(&self, template: &str, response: &str) -> String {
        fill(template, |name| {
            let returned = json_paths::get(response, name).map(|json| text_or_json(&json));
            url_encode(&returned.unwrap_or_else(|| self.placeholder(name)))
        })
    }

    /// Returns the method and URL of the form's request.
    fn call(&self) -> (Method, String) {
        let (method, path) = self.draft.form.call.split_once(' ').unwrap_or_default();
        (method.parse().unwrap_or_default(), self.url(path, "{}"))
    }

    async fn send(&self, body: String) -> PageResult<String> {
        let form = self.draft.form;
        let (method, path) = self.call();
        let is_conditional = self.edits_source() || form.replaces_resource();
        let if_match = is_conditional.then_some(&*self.draft.stored.etag);
        let sent = (self.visitor.client).versioned(method, &path, Some(body), if_match);
        Ok(String::from_utf8_lossy(&sent.await?.0).into_owned())
    }

    /// Shows what the request `body` would affect, with the button that sends it.
    async fn ask(&self, body: &str) -> Response {
        let (method, path) = self.call();
        let body: RawFields = serde_json::from_str(body).unwrap_or_default();
        let body = body
            .iter()
            .map(|(name, json)| (format!("json.{name}"), json.get().to_owned()));
        let mut fields = FormFields::from_iter(body);
        fields.insert("call".into(), format!("{method} {path}"));
        fields.insert(
            "what".into(),
            fill(self.draft.form.question, |name| self.placeholder(name)),
        );
        fields.insert("back".into(), self.origin());
        match confirmation::render(self.visitor, &fields).await {
            Ok(question) => page(self.visitor, "Are you sure?", Ok(question)),
            Err(failure) => self.respond(failure.status, self.explain(&failure)).await,
        }
    }

    /// Returns the page from which the form was opened.
    fn origin(&self) -> String {
        let form = self.draft.form;
        if self.query.contains_key("back") {
            return_path(self.query).to_owned()
        } else if !form.copies_resource() && (form.source.is_some() || form.title.contains('{')) {
            self.url(form.done, "{}")
        } else {
            form.parent.to_owned()
        }
    }

    /// Attaches an error from the API to its field, if it has one.
    fn explain(&self, failure: &ApiFailure) -> Feedback {
        let fields: Vec<_> = self.draft.active_fields().collect();
        let detail = without_position(&failure.detail);
        let is_name_taken = failure.status == StatusCode::PRECONDITION_FAILED;
        let field = if is_name_taken {
            (fields.iter().copied()).rfind(|field| self.draft.form.is_in_url(field))
        } else {
            locate(&fields, detail).filter(|_| failure.status.is_client_error())
        };
        let Some(field) = field else {
            return Feedback::general(detail);
        };
        let message = if is_name_taken {
            "This name is already in use"
        } else {
            (detail.strip_prefix(&format!("`{}`: ", field.path))).unwrap_or(detail)
        };
        Feedback::for_fields(FieldErrors::from([(field.path, message.to_owned())]))
    }

    async fn conflict(&self) -> Response {
        let feedback = Feedback::general(
            "This was changed while you were editing it. The form now shows the current version \
             with your changes on top. Check it, and submit it again.",
        );
        self.respond(StatusCode::CONFLICT, feedback).await
    }

    async fn respond(&self, status: StatusCode, feedback: Feedback) -> Response {
        let form = self.draft.form;
        let title = fill(form.title, |name| self.placeholder(name));
        let preview = preview::render(self).await;
        let body = render::form(
            self.visitor,
            &self.draft,
            &feedback,
            &preview,
            &self.origin(),
        );
        (status, page(self.visitor, &title, Ok(body))).into_response()
    }
}
