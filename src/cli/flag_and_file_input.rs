//! Input helpers: parses `name=value` flags and reads input files.

use anyhow::{Context, Result, bail};
use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use crate::model::unmarked;

/// Splits each value of `flag` into a name and a value at `separator`.
pub fn parse_pairs<'a>(
    flag: &str,
    separator: char,
    texts: &'a [String],
) -> Result<BTreeMap<&'a str, &'a str>> {
    let mut pairs = BTreeMap::new();
    for text in texts {
        let Some((name, value)) = text.split_once(separator) else {
            bail!("{flag} {text:?}: expected NAME{separator}VALUE");
        };
        pairs.insert(name.trim(), value.trim());
    }
    Ok(pairs)
}

/// Reads a file, or standard input for `-`, and strips any byte order mark.
pub fn read_input(file: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = match file.as_os_str() == "-" {
        true => std::io::stdin().read_to_end(&mut bytes).map(drop),
        false => std::fs::read(file).map(|read| bytes = read),
    };
    let name = || format!("cannot read {}", file.display());
    read.with_context(name)?;
    let text = unmarked(&bytes).map_err(anyhow::Error::msg);
    Ok(text.with_context(name)?.to_vec())
}
