//! Why the text in a form field is rejected before the API sees it.

use crate::console::input_zone::TimeInputError;
use crate::model::MASK;

/// An invalid field. The message is shown next to it.
#[derive(Debug, thiserror::Error)]
pub enum FieldError {
    #[error("This field is required")]
    Required,
    #[error("This value can be changed, but not removed")]
    NotRemovable,
    #[error(
        "A stored secret is not sent to another host. Replace {MASK} with the value, or remove \
         the line"
    )]
    SecretToOtherHost,
    #[error("A stored secret is not copied. Replace {MASK} with the value, or remove the line")]
    SecretNotCopied,
    #[error("A follow-up task of the original has a secret header, which cannot be copied here")]
    FollowUpSecret,
    #[error("{0} needs a unit, such as {0}s for seconds, {0}m for minutes or {0}h for hours")]
    NoUnit(String),
    #[error(transparent)]
    Time(#[from] TimeInputError),
    #[error("{0:?} is not a number")]
    NotANumber(String),
    #[error("{line:?} is not of the form name{separator}value")]
    NotAPair { line: String, separator: String },
    #[error("{0:?} appears twice")]
    DuplicateName(String),
    #[error("Invalid JSON: {0}")]
    Json(#[source] serde_json::Error),
    /// The field also accepts plain text, but this text looks like JSON.
    #[error("Invalid JSON: {0}. To send it as text, write it as a JSON string, in double quotes")]
    JsonOrText(#[source] serde_json::Error),
}
