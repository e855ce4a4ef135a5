//! Settings for the access log, diagnostic logging and tracing.

use serde::{Deserialize, Serialize};
use std::path::PathBuf;

use super::otlp::Otlp;
use crate::api::AccessRotation;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct AccessLog {
    pub dir: Option<PathBuf>,
    pub keep_days: u32,
    pub rotation: AccessRotation,
}

impl Default for AccessLog {
    fn default() -> AccessLog {
        AccessLog {
            dir: None,
            keep_days: 1,
            rotation: AccessRotation::default(),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Telemetry {
    pub format: Format,
    pub filter: String,
    pub otlp: Otlp,
}

impl Default for Telemetry {
    fn default() -> Telemetry {
        Telemetry {
            format: Format::Text,
            filter: "info,openraft=warn".into(),
            otlp: Otlp::default(),
        }
    }
}

/// The format of the diagnostic log on standard error.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    #[default]
    Text,
    Json,
}
