//! Warnings for settings that are probably unintended, and recognition of environment variables
//! that only look like settings.

use toml::Value;

use super::Settings;
use super::error::InvalidSetting;
use super::keys::{KEYS, Key, Kind};
use crate::model::Span;

/// The conventional HTTP proxy environment variables. horolog ignores them, and takes its proxy
/// only from its own settings.
const PROXY_VARIABLES: [&str; 6] = [
    "HTTPS_PROXY",
    "https_proxy",
    "HTTP_PROXY",
    "http_proxy",
    "ALL_PROXY",
    "all_proxy",
];
/// A duration setting whose default is at least this long is checked for a forgotten unit; see
/// `IMPLAUSIBLY_SHORT`.
const LONG_DEFAULT: Span = Span::hours(1);
/// The smallest unitless value (read as milliseconds) that is accepted for a setting whose default
/// is at least `LONG_DEFAULT`. A smaller one probably lacks its unit by mistake.
const IMPLAUSIBLY_SHORT: Span = Span::minutes(1);

/// Returns whether `name` is a conventional proxy variable.
pub(super) fn is_proxy_variable(name: &str) -> bool {
    PROXY_VARIABLES.contains(&name)
}

/// Returns the warning for a proxy variable that is set but ignored.
pub(super) fn ignored_proxy_warning(variable: &str) -> String {
    format!(
        "{variable} is set but ignored: callbacks go out directly; to send them through that proxy, set \
         callbacks.proxy"
    )
}

/// Returns whether an environment variable only looks like a horolog setting, because Kubernetes or
/// Docker generated it for a service whose name starts with `horolog`. Kubernetes sets such
/// variables in every pod of the namespace, and Docker in linked containers.
pub(super) fn is_service_variable(name: &str, value: &str) -> bool {
    let parts: Vec<&str> = name.split('_').skip(1).collect();
    let is_port = |text: &str| text.parse::<u16>().is_ok();
    match parts[..] {
        [.., "SERVICE", "HOST"] => true,
        [.., "PORT"] if value.contains("://") => true,
        [.., "PORT", port, "TCP" | "UDP" | "SCTP"] => is_port(port),
        [
            ..,
            "PORT",
            port,
            "TCP" | "UDP" | "SCTP",
            "PROTO" | "PORT" | "ADDR",
        ] => is_port(port),
        [.., "NAME"] => value.starts_with('/'),
        ["ENV", ..] | [_, "ENV", ..] => true,
        _ => name.contains("_SERVICE_PORT") && is_port(value),
    }
}

/// Returns a warning for each duration without a unit. `find` returns a key's value and its source.
///
/// # Errors
/// Fails if the value is implausibly short when read as milliseconds.
pub(super) fn unitless_duration_warnings<'a>(
    find: impl Fn(&Key) -> Option<(&'a Value, &'a str)>,
) -> Result<Vec<String>, InvalidSetting> {
    let mut warnings = Vec::new();
    for key in KEYS.iter().filter(|key| key.kind == Kind::Span) {
        let Some((value, origin)) = find(key) else {
            continue;
        };
        let Some(number) = bare_number(value) else {
            continue;
        };
        let path = key.path;
        let span = Span(number);
        if span < IMPLAUSIBLY_SHORT && default_of(key) >= LONG_DEFAULT {
            return Err(InvalidSetting::UnitlessDuration {
                origin: origin.to_owned(),
                key: path,
                number,
            });
        }
        let seconds = if number < 1_000 {
            format!(", or {number}s for seconds")
        } else {
            String::new()
        };
        warnings.push(format!(
            "{origin}: {path}: {number} has no unit, and is read as milliseconds; write {span}{seconds}"
        ));
    }
    Ok(warnings)
}

/// Parses a duration that is a bare number. Ignores zero, which needs no unit.
fn bare_number(value: &Value) -> Option<u64> {
    let number = value.as_str()?.parse().ok();
    number.filter(|number| *number != 0)
}

fn default_of(key: &Key) -> Span {
    let defaults = serde_json::to_value(Settings::default()).unwrap_or_default();
    let default = defaults.pointer(&key.pointer());
    let default = default.and_then(|value| Span::parse(value.as_str()?).ok());
    default.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_service_variables_from_typos() {
        for (name, value) in [
            ("HOROLOG_PORT", "tcp://10.0.0.7:7400"),
            ("HOROLOG_SERVICE_HOST", "10.0.0.7"),
            ("HOROLOG_SERVICE_PORT", "7400"),
            ("HOROLOG_SERVICE_PORT_HTTP", "7400"),
            ("HOROLOG_PORT_7400_TCP", "tcp://10.0.0.7:7400"),
            ("HOROLOG_PORT_7400_TCP_PROTO", "tcp"),
            ("HOROLOG_PORT_7400_TCP_ADDR", "10.0.0.7"),
            ("HOROLOG_API_SERVICE_HOST", "10.0.0.8"),
            ("HOROLOG_API_PORT_7400_TCP_PORT", "7400"),
            ("HOROLOG_NAME", "/web/horolog"),
            ("HOROLOG_ENV_LANG", "C"),
        ] {
            assert!(is_service_variable(name, value), "{name}");
        }
        for (name, value) in [
            ("HOROLOG_PORT", "7400"),
            ("HOROLOG_NAME", "first"),
            ("HOROLOG_LOG_ENGIN", "redb"),
            ("HOROLOG_SERVICE_PORT", "http"),
            ("HOROLOG_PORT_HTTP_TCP", "x"),
        ] {
            assert!(!is_service_variable(name, value), "{name}");
        }
    }
}
