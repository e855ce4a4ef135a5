//! The description of a form: its API request, and the fields of that request that it shows.

use super::field::Field;
use crate::console::error::PageResult;
use crate::console::visitor::VisitorRole;

/// A form. Its texts and paths may contain placeholders such as `{id}`, which are filled from the
/// page's query and from the form's own fields.
pub struct Form {
    /// The last segment of the form's URL.
    pub name: &'static str,
    pub title: &'static str,
    /// The label of the submit button.
    pub submit: &'static str,
    /// The method and path of the API request. `PUT` sends the whole resource with the changes
    /// applied; other methods send only the changes.
    pub call: &'static str,
    /// The resource that the form starts from, if any.
    pub source: Option<FormSource>,
    pub sections: &'static [FormSection],
    pub needs: VisitorRole,
    /// The page that lists such resources.
    pub parent: &'static str,
    /// The page to show afterwards. Its placeholders may also name fields of the API's response.
    pub done: &'static str,
    /// If not empty, the request is first shown with its scope, and this statement to confirm.
    pub question: &'static str,
}

/// Where to read a resource, and how to get its editable JSON from the response.
#[derive(Clone, Copy)]
pub struct FormSource {
    pub path: &'static str,
    pub extract: fn(&[u8]) -> PageResult<String>,
    /// Whether the form creates a copy of the resource, instead of changing it.
    pub is_template: bool,
}

#[derive(Clone, Copy)]
pub struct FormSection {
    pub title: &'static str,
    pub style: Style,
    pub fields: &'static [Field],
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Style {
    Open,
    /// Collapsed, unless one of its fields has changed or has an error.
    Folded,
    /// A schedule's timing rules, with a preview of the next runs.
    Timing,
    /// Further timing rules, which are collapsed.
    FoldedTiming,
}

impl Form {
    pub fn fields(&self) -> impl Iterator<Item = &'static Field> + use<> {
        self.sections.iter().flat_map(|section| section.fields)
    }

    pub fn replaces_resource(&self) -> bool {
        self.call.starts_with("PUT ")
    }

    pub fn copies_resource(&self) -> bool {
        self.source.is_some_and(|source| source.is_template)
    }

    /// Returns whether the field belongs in the request's URL instead of its body.
    pub fn is_in_url(&self, field: &Field) -> bool {
        self.call.contains(&format!("{{{}}}", field.path))
    }
}

pub const fn section(title: &'static str, style: Style, fields: &'static [Field]) -> FormSection {
    FormSection {
        title,
        style,
        fields,
    }
}
