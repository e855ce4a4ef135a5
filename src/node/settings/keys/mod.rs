//! Metadata of the setting keys, which drives the parsing of file and environment, and generates
//! `docs/reference/settings.md`.

mod table;

pub use table::KEYS;

/// The one setting whose absence or value `Settings` cannot always represent.
pub(super) const TIMING_KEY: &str = "raft.timing";

/// The type of a setting, which determines how its text form is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Text,
    Number,
    Span,
    /// A comma-separated list, such as `a,b,c`.
    List,
    /// Comma-separated name-value pairs, such as `a=1,b=2`.
    Pairs,
    /// A decimal fraction, such as `0.8`.
    Fraction,
    /// A boolean: `true` or `false`.
    Flag,
    /// TOML tables, written as in the config file: `orders = { type = "kafka" }`.
    Tables,
}

/// The metadata of one setting.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The dotted path used in the config file: `section.name`.
    pub path: &'static str,
    pub kind: Kind,
    /// The command-line flag of `horolog serve` for this setting, or empty if there is none.
    pub flag: &'static str,
    pub about: &'static str,
}

impl Key {
    /// Returns the name of the setting's environment variable.
    pub fn variable(&self) -> String {
        format!("HOROLOG_{}", self.path.to_uppercase().replace('.', "_"))
    }

    /// Returns the JSON pointer to this setting in the serialised `Settings`.
    pub(super) fn pointer(&self) -> String {
        format!("/{}", self.path.replace('.', "/"))
    }
}

/// Looks up a setting by its dotted path.
pub fn find(path: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.path == path)
}

/// The text of `docs/reference/settings.md` above the table rows.
const PAGE_HEADER: &str = "\
# Settings

Settings come from a TOML file (`--config FILE`), from environment variables, which override the
file, and from flags of `serve`, which override both. For example, `backup.keep` is `keep` in the
table `[backup]`, or `HOROLOG_BACKUP_KEEP`. An unknown setting or `HOROLOG_…` variable is an error
that names it.

Lists are `a,b` and pairs are `a=1,b=2` in the environment; in the file they may also be TOML arrays
and tables. Durations are `250ms`, `10s`, `1h30m` or `7d`; a number without a unit means
milliseconds, and is warned about. Variables that Kubernetes and Docker set for a service called
`horolog` are ignored.

A node that listens only on loopback needs neither `cluster.secret` nor `api.token`; any other node
refuses to start without both.

| setting | environment variable | flag | default | description |
|---|---|---|---|---|
";

/// Renders `docs/reference/settings.md`. `defaults` is the serialised `Settings::default()`.
pub fn page(defaults: &serde_json::Value) -> String {
    let mut page = String::from(PAGE_HEADER);
    for key in KEYS {
        let default = match defaults.pointer(&key.pointer()) {
            // Its default depends on the cluster, as the description says.
            _ if key.path == TIMING_KEY => String::new(),
            Some(serde_json::Value::String(text)) => format!("`{text}`"),
            Some(serde_json::Value::Number(number)) => format!("`{number}`"),
            _ => String::new(),
        };
        let flag = match key.flag {
            "" => String::new(),
            flag => format!("`{flag}`"),
        };
        page.push_str(&format!(
            "| `{}` | `{}` | {flag} | {default} | {} |\n",
            key.path,
            key.variable(),
            key.about
        ));
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::settings::Settings;
    use serde_json::Value;

    fn leaves(prefix: &str, value: &Value, out: &mut Vec<String>) {
        match value {
            Value::Object(fields) if !fields.is_empty() => {
                for (name, value) in fields {
                    let path = if prefix.is_empty() {
                        name.clone()
                    } else {
                        format!("{prefix}.{name}")
                    };
                    leaves(&path, value, out);
                }
            }
            _ => out.push(prefix.to_owned()),
        }
    }

    #[test]
    fn key_table_matches_settings_struct() {
        let mut struct_keys = Vec::new();
        let defaults = serde_json::to_value(Settings::default()).unwrap();
        leaves("", &defaults, &mut struct_keys);
        let mut table_keys: Vec<String> = KEYS.iter().map(|key| key.path.to_owned()).collect();
        struct_keys.sort();
        table_keys.sort();
        assert_eq!(struct_keys, table_keys);
        let mut variables: Vec<String> = KEYS.iter().map(Key::variable).collect();
        variables.sort();
        variables.dedup();
        assert_eq!(variables.len(), KEYS.len());
    }

    /// `HOROLOG_WRITE_DOCS=1 cargo test` regenerates the page.
    #[test]
    fn settings_page_is_up_to_date() {
        let page = page(&serde_json::to_value(Settings::default()).unwrap());
        let path =
            std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/settings.md");
        if std::env::var_os("HOROLOG_WRITE_DOCS").is_some() {
            std::fs::write(&path, &page).unwrap();
        }
        assert_eq!(std::fs::read_to_string(&path).unwrap(), page);
    }
}
