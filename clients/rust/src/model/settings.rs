//! Declares the types that requests carry, so that each field is written down once.

use std::collections::BTreeMap;

use super::Update;

/// Declares a struct with public fields, a constructor that takes the `required` ones, and a
/// setter for each of the others. An optional field is left out of a request until it is set.
///
/// A type has at most one level of generic arguments. `as "wire"` marks times and durations.
macro_rules! settings {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident {
            $(required {
                $($(#[$required_attribute:meta])* $required:ident: $required_type:ty,)+
            })?
            optional {$(
                $(#[doc = $doc:literal])+
                $field:ident: $outer:ident $(<$($inner:ident),+>)? $(as $format:literal)?,
            )+}
        }
    ) => {
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq, serde::Serialize, serde::Deserialize)]
        #[non_exhaustive]
        pub struct $name {
            $($($(#[$required_attribute])* pub $required: $required_type,)+)?
            $(
                $(#[doc = $doc])+
                #[serde(default, skip_serializing_if = "super::settings::Optional::is_unset")]
                $(#[serde(with = $format)])?
                pub $field: $outer $(<$($inner),+>)?,
            )+
        }

        impl $name {
            /// Sets only the required fields.
            pub fn new($($($required: impl Into<$required_type>),+)?) -> Self {
                Self {
                    $($($required: $required.into(),)+)?
                    $($field: Default::default(),)+
                }
            }

            $(setter!([$($doc)+] $field: $outer $($($inner)+)?);)+
        }
    };
}

/// Declares the setter of one field, with the most convenient argument for its type.
macro_rules! setter {
    // An integer literal has no type that `Into` could convert.
    ($docs:tt $field:ident: Option u8) => { setter!($docs $field(value: u8) Some(value)); };
    ($docs:tt $field:ident: Option u32) => { setter!($docs $field(value: u32) Some(value)); };
    ($docs:tt $field:ident: Option u64) => { setter!($docs $field(value: u64) Some(value)); };
    ($docs:tt $field:ident: Vec u16) => {
        setter!($docs $field(values: impl IntoIterator<Item = u16>) Vec::from_iter(values));
    };
    ($docs:tt $field:ident: Option $type:ident) => {
        setter!($docs $field(value: impl Into<$type>) Some(value.into()));
    };
    ($docs:tt $field:ident: Vec $type:ident) => {
        setter!($docs $field(values: impl IntoIterator<Item = impl Into<$type>>)
            values.into_iter().map(Into::into).collect());
    };
    ($docs:tt $field:ident: BTreeMap String $type:ident) => {
        setter!($docs $field(entries: impl IntoIterator<Item = (impl Into<String>, impl Into<$type>)>)
            entries.into_iter().map(|(key, value)| (key.into(), value.into())).collect());
    };
    ($docs:tt $field:ident: Update $type:ident) => {
        setter!($docs $field(value: impl Into<Update<$type>>) value.into());
    };
    ($docs:tt $field:ident: bool) => { setter!($docs $field(value: bool) value); };
    ([$($doc:literal)+] $field:ident($argument:ident: $type:ty) $value:expr) => {
        $(#[doc = $doc])+
        #[must_use]
        pub fn $field(mut self, $argument: $type) -> Self {
            self.$field = $value;
            self
        }
    };
}

/// The type of a field that a request can omit.
pub(super) trait Optional {
    fn is_unset(&self) -> bool;
}

impl<T> Optional for Option<T> {
    fn is_unset(&self) -> bool {
        self.is_none()
    }
}

impl<T> Optional for Vec<T> {
    fn is_unset(&self) -> bool {
        self.is_empty()
    }
}

impl<T> Optional for BTreeMap<String, T> {
    fn is_unset(&self) -> bool {
        self.is_empty()
    }
}

impl<T> Optional for Update<T> {
    fn is_unset(&self) -> bool {
        matches!(self, Update::Keep)
    }
}

impl Optional for bool {
    fn is_unset(&self) -> bool {
        !self
    }
}
