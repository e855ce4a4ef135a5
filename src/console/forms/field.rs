//! The description of one form field, and how its text maps to JSON.

use super::field_error::FieldError;

/// Validates what was typed into a field.
type TextCheck = fn(&str) -> Result<(), FieldError>;

/// See [`FieldKind::OneOf`].
pub const SEVERAL: &str = "several";

/// How a field's text maps to JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum FieldKind {
    Text,
    /// The name of a time zone.
    Zone,
    /// A point in time, shown and read in the form's zone.
    Time,
    /// A duration, or an interval with a phase. It needs a unit.
    Duration,
    /// A value that the link to the form provides.
    Hidden,
    Number,
    Flag,
    Choice(&'static [&'static str]),
    /// Which of several keys an object has, with their labels. Changing it replaces the object.
    /// A key without a label can be kept, but not chosen.
    Variant(&'static [(&'static str, &'static str)]),
    /// Which of several fields the resource has, with their labels. It is not sent itself. The key
    /// [`SEVERAL`] stands for a stored combination, which can be kept, but not chosen.
    OneOf(&'static [(&'static str, &'static str)]),
    /// An array of strings, one per line.
    Lines,
    /// An array of strings, separated by commas.
    Words,
    /// An array of numbers, separated by commas.
    Numbers,
    /// An object of strings, one per line, with this separator after the name.
    Pairs(&'static str),
    Json,
    /// JSON if the text is valid JSON, or else a string.
    JsonOrText,
}

/// What clearing a field does to the resource.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Clear {
    Omit,
    /// Sends `null`, because omitting the field would keep the stored value.
    Null,
    /// Sets the enclosing object to `null`, because it means nothing without this field.
    Parent,
    /// Is an error, because the API cannot remove a stored value.
    Never,
}

#[derive(Clone, Copy)]
pub struct Field {
    /// The dotted path of the value in the request, or the name of a placeholder in its URL.
    pub path: &'static str,
    pub label: &'static str,
    pub kind: FieldKind,
    pub hint: &'static str,
    pub example: &'static str,
    /// Returns what applies if the field is left empty.
    pub default: Option<fn() -> String>,
    /// Checks changed text that the API would accept, but probably misread.
    pub check: Option<TextCheck>,
    /// The height of a text area, or 1 for a single line.
    pub rows: u8,
    pub is_wide: bool,
    pub is_required: bool,
    /// Whether the API merges an object into the stored one, so that removing a key takes a `null`.
    pub is_merged: bool,
    pub clear: Clear,
    /// The variants to which the field applies; all if empty.
    pub variants: &'static [&'static str],
    /// For headers: the path of the URL to whose origin their stored secrets are bound.
    pub secrets_for: Option<&'static str>,
    /// Parts of error messages that concern this field without naming its path.
    pub errors: &'static [&'static str],
}

pub const fn field(path: &'static str, label: &'static str, kind: FieldKind) -> Field {
    let is_multiline = matches!(
        kind,
        FieldKind::Lines | FieldKind::Pairs(_) | FieldKind::Json
    );
    Field {
        path,
        label,
        kind,
        hint: "",
        example: "",
        default: None,
        check: None,
        rows: if is_multiline { 2 } else { 1 },
        is_wide: is_multiline,
        is_required: false,
        is_merged: matches!(kind, FieldKind::Pairs(_)),
        clear: Clear::Omit,
        variants: &[],
        secrets_for: None,
        errors: &[],
    }
}

impl Field {
    pub const fn hint(self, hint: &'static str) -> Field {
        Field { hint, ..self }
    }

    pub const fn example(self, example: &'static str) -> Field {
        Field { example, ..self }
    }

    pub const fn default(mut self, default: fn() -> String) -> Field {
        self.default = Some(default);
        self
    }

    pub const fn check(mut self, check: TextCheck) -> Field {
        self.check = Some(check);
        self
    }

    /// Returns the choices of a field that selects among variants.
    pub fn options(&self) -> &'static [(&'static str, &'static str)] {
        match self.kind {
            FieldKind::Variant(options) | FieldKind::OneOf(options) => options,
            _ => &[],
        }
    }

    /// Makes the field wide, and `rows` lines high.
    pub const fn wide(mut self, rows: u8) -> Field {
        self.is_wide = true;
        self.rows = rows;
        self
    }

    pub const fn required(mut self) -> Field {
        self.is_required = true;
        self
    }

    pub const fn merged(mut self) -> Field {
        self.is_merged = true;
        self
    }

    pub const fn clear(self, clear: Clear) -> Field {
        Field { clear, ..self }
    }

    pub const fn only(self, variants: &'static [&'static str]) -> Field {
        Field { variants, ..self }
    }

    pub const fn secrets_for(mut self, url: &'static str) -> Field {
        self.secrets_for = Some(url);
        self
    }

    pub const fn errors(self, errors: &'static [&'static str]) -> Field {
        Field { errors, ..self }
    }
}
