//! The fields of a posted form or a query string, by name.

use std::collections::BTreeMap;

pub type FormFields = BTreeMap<String, String>;
