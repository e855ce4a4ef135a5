//! The flags that describe the HTTP request of a task or a schedule.

use anyhow::{Context as _, Result};
use clap::Args;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::BTreeMap;

use crate::cli::input::parse_pairs;

// A command that includes these flags must also have `--invoke` and `--queue`.
#[derive(Debug, Args)]
pub struct RequestFlags {
    /// HTTP method. Default: POST.
    #[arg(long, conflicts_with_all = ["invoke", "queue"])]
    pub method: Option<String>,
    /// HTTP header to send; may be repeated.
    #[arg(long, value_name = "NAME:VALUE", conflicts_with = "queue")]
    header: Vec<String>,
    /// Text to send as the body.
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["body_json", "invoke", "queue"])]
    body: Option<String>,
    /// JSON to send as the body, exactly as written.
    #[arg(long, value_name = "JSON", conflicts_with_all = ["invoke", "queue"])]
    body_json: Option<String>,
}

impl RequestFlags {
    pub fn headers(&self) -> Result<BTreeMap<&str, &str>> {
        parse_pairs("--header", ':', &self.header)
    }

    /// Returns the `body` field, in which a string stands for text.
    pub fn body(&self) -> Result<Option<Box<RawValue>>> {
        Ok(match (&self.body, &self.body_json) {
            (Some(text), _) => Some(to_raw_value(text)?),
            (None, Some(json)) => Some(serde_json::from_str(json).context("--body-json")?),
            (None, None) => None,
        })
    }
}
