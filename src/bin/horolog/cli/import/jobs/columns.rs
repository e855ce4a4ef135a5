//! Maps the columns of a job table to the fields that a conversion reads.
//!
//! A field is named after its column in the stock table. Its value comes from `--column`, or else
//! from the first of its usual names that the table has.

use anyhow::{Context as _, Result, bail};
use std::collections::{BTreeMap, BTreeSet};

use super::tables::{JobTable, JobTables};
use crate::cli::import::database::ColumnMapping;
use horolog::bridge::sql::SqlRow;

/// Columns that record who wrote a row and when, and so cannot affect a job.
const BOOKKEEPING: &[&str] = &[
    "add_time",
    "create_by",
    "create_date",
    "create_time",
    "created_at",
    "created_by",
    "creator",
    "update_by",
    "update_date",
    "update_time",
    "updated_at",
    "updated_by",
    "updater",
];

/// The fields of one kind of job table.
pub struct Layout {
    /// The usual names of each field's column. The first is the name of the field.
    pub fields: &'static [&'static [&'static str]],
    /// A table must have at least one field from each of these lists.
    pub required: &'static [&'static [&'static str]],
    /// Stock columns that have no meaning for a schedule.
    pub ignored: &'static [&'static str],
}

/// A job table whose rows hold fields instead of columns.
pub struct MappedTable {
    pub name: String,
    pub rows: Vec<SqlRow>,
    /// The column or SQL expression behind each field that the table has.
    sources: BTreeMap<&'static str, String>,
    unknown_columns: Vec<String>,
}

impl MappedTable {
    pub async fn read(
        tables: &mut JobTables,
        name: &str,
        layout: &Layout,
        mappings: &[ColumnMapping],
    ) -> Result<MappedTable> {
        let JobTable { name, mut rows } = tables.read(name).await?;
        let columns: BTreeSet<String> = rows
            .first()
            .map(|row| row.0.keys().cloned().collect())
            .unwrap_or_default();
        let listed = || Vec::from_iter(columns.iter().map(String::as_str)).join(", ");
        let sources = layout.sources(&columns, mappings)?;
        if let Some(fields) = layout.first_missing(&sources).filter(|_| !rows.is_empty()) {
            bail!(
                "{name} has no column for {}: name it with --column {}=COLUMN; the columns are {}",
                fields.join(" or "),
                fields[0],
                listed()
            );
        }
        let mut row_keys = BTreeMap::new();
        let mut expressions = String::new();
        for (field, source) in &sources {
            if columns.contains(&source.to_lowercase()) {
                row_keys.insert(*field, source.to_lowercase());
            } else {
                expressions += &format!(", ({source}) AS mapped_{field}");
                row_keys.insert(*field, format!("mapped_{field}"));
            }
        }
        if !expressions.is_empty() && !rows.is_empty() {
            rows = tables
                .query(&format!("SELECT t.*{expressions} FROM {name} t"))
                .await
                .with_context(|| format!("--column does not fit {name} ({})", listed()))?;
        }
        let to_fields = |row: &SqlRow| {
            let values = row_keys
                .iter()
                .map(|(field, key)| (field.to_string(), row.bytes(key).map(Vec::from)));
            SqlRow(values.collect())
        };
        Ok(MappedTable {
            rows: rows.iter().map(to_fields).collect(),
            unknown_columns: layout.unknown_columns(&columns, &sources),
            name,
            sources,
        })
    }

    /// Returns the column or SQL expression that holds a field, if the table has the field.
    pub fn source(&self, field: &str) -> Option<&str> {
        self.sources.get(field).map(String::as_str)
    }

    /// Returns the comment on a field's column, or an empty string.
    pub async fn comment(&self, tables: &mut JobTables, field: &str) -> String {
        let is_column = |source: &&str| source.chars().all(is_name_character);
        let Some(column) = self.source(field).filter(is_column) else {
            return String::new();
        };
        let comment = tables.column_comment(&self.name, column).await;
        comment.unwrap_or_default()
    }

    /// Returns a note that lists the columns that were not read, if there are any.
    pub fn unknown_columns_note(&self) -> Option<String> {
        (!self.unknown_columns.is_empty()).then(|| {
            format!(
                "warning: these columns of {} are not understood and have no effect: {}; see --column",
                self.name,
                self.unknown_columns.join(", ")
            )
        })
    }
}

impl Layout {
    fn sources(
        &self,
        columns: &BTreeSet<String>,
        mappings: &[ColumnMapping],
    ) -> Result<BTreeMap<&'static str, String>> {
        let fields: Vec<&str> = self.fields.iter().map(|names| names[0]).collect();
        let mut sources = BTreeMap::new();
        for ColumnMapping { field, source } in mappings {
            let Some(field) = fields.iter().find(|known| *known == field) else {
                bail!(
                    "--column: {field:?} is not a field; the fields are {}",
                    fields.join(", ")
                );
            };
            if sources.insert(*field, source.clone()).is_some() {
                bail!("--column: {field} is given twice");
            }
        }
        for names in self.fields {
            if let Some(column) = names.iter().find(|name| columns.contains(**name)) {
                sources.entry(names[0]).or_insert(column.to_string());
            }
        }
        Ok(sources)
    }

    fn first_missing(&self, sources: &BTreeMap<&str, String>) -> Option<&[&str]> {
        let mut required = self.required.iter().copied();
        required.find(|fields| !fields.iter().any(|field| sources.contains_key(field)))
    }

    fn unknown_columns(
        &self,
        columns: &BTreeSet<String>,
        sources: &BTreeMap<&str, String>,
    ) -> Vec<String> {
        let words = sources
            .values()
            .flat_map(|source| source.split(|c| !is_name_character(c)));
        let known = words.chain(BOOKKEEPING.iter().chain(self.ignored).copied());
        let known: BTreeSet<String> = known.map(str::to_lowercase).collect();
        columns.difference(&known).cloned().collect()
    }
}

fn is_name_character(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Returns a field's value, with the booleans and bits of every database as `0` and `1`.
pub fn code_of<'a>(row: &'a SqlRow, field: &str) -> &'a str {
    match row.text(field).trim() {
        "\0" | "f" | "false" => "0",
        "\u{1}" | "t" | "true" => "1",
        code => code,
    }
}

/// Splits a comment such as `状态（0正常 1暂停）` into digits and their lower-case meanings.
pub fn codes_in(comment: &str) -> impl Iterator<Item = (&str, String)> {
    let digits = comment.matches(|c: char| c.is_ascii_digit());
    let meanings = comment.split(|c: char| c.is_ascii_digit()).skip(1);
    digits.zip(meanings.map(str::to_lowercase))
}
