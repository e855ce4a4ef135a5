//! Settings for exporting attempt spans over OTLP. Export requires the cargo feature `otlp`.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
#[cfg(feature = "otlp")]
use std::{path::PathBuf, sync::Arc};

use super::Hidden;
use super::error::InvalidSetting;
#[cfg(feature = "otlp")]
use crate::executor::spans::{Collector, Spans};
#[cfg(feature = "otlp")]
use crate::model::NodeId;

/// OpenTelemetry export settings: collector URL, request headers and sampling ratio.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Otlp {
    pub url: Option<String>,
    /// Headers sent to the collector. Redacted, because they often contain credentials.
    pub headers: BTreeMap<String, Hidden>,
    pub share: f64,
}

impl Default for Otlp {
    fn default() -> Otlp {
        Otlp {
            url: None,
            headers: BTreeMap::new(),
            share: 1.0,
        }
    }
}

impl Otlp {
    /// Starts the span exporter, if a collector is configured.
    ///
    /// # Errors
    /// The error names the setting and the expected format.
    #[cfg(feature = "otlp")]
    pub fn start(
        &self,
        node: NodeId,
        ca_file: Option<PathBuf>,
    ) -> Result<Option<Arc<Spans>>, String> {
        Ok(self.start_exporter(node, ca_file)?)
    }

    /// Like [`Otlp::start`], with a typed error.
    #[cfg(feature = "otlp")]
    pub(in crate::node) fn start_exporter(
        &self,
        node: NodeId,
        ca_file: Option<PathBuf>,
    ) -> Result<Option<Arc<Spans>>, InvalidSetting> {
        let collector = self.collector(ca_file)?;
        Ok(collector.map(|collector| Spans::start(collector, node, self.share)))
    }

    #[cfg(feature = "otlp")]
    fn collector(&self, ca_file: Option<PathBuf>) -> Result<Option<Collector>, InvalidSetting> {
        let Some(url) = &self.url else {
            return Ok(None);
        };
        let headers = self.headers.iter();
        let headers = headers.map(|(name, value)| (name.clone(), value.0.clone()));
        Ok(Some(Collector::new(url, &headers.collect(), ca_file)?))
    }

    pub(super) fn check(&self) -> Result<(), InvalidSetting> {
        if !(0.0..=1.0).contains(&self.share) {
            return Err(InvalidSetting::OtlpShare);
        }
        #[cfg(feature = "otlp")]
        return self.collector(None).map(drop);
        #[cfg(not(feature = "otlp"))]
        match &self.url {
            None => Ok(()),
            Some(_) => Err(InvalidSetting::OtlpUnsupported),
        }
    }
}
