//! Input helpers: parses `name=value` flags and reads input files.

use anyhow::{Context, Result, bail};
use encoding_rs::Encoding;
use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;

use super::UsageError;
use super::output::print_note;
use horolog::model::unmarked;

/// Splits each value of `flag` into a name and a value at `separator`. A name's last value wins, so
/// that a script can override its defaults.
pub fn parse_pairs<'a>(
    flag: &str,
    separator: char,
    texts: &'a [String],
) -> Result<BTreeMap<&'a str, &'a str>> {
    let pairs = split_pairs(flag, separator, texts)?;
    if let Err(conflict) = reject_conflicts(flag, pairs.iter().copied()) {
        print_note(&format!("warning: {conflict}; using the last"));
    }
    Ok(pairs.into_iter().collect())
}

/// Parses the `--label` flags of a filter. All must match, so dropping one would select too much.
pub fn parse_label_filter(texts: &[String]) -> Result<BTreeMap<&str, &str>> {
    let pairs = split_pairs("--label", '=', texts)?;
    reject_conflicts("--label", pairs.iter().copied())?;
    Ok(pairs.into_iter().collect())
}

fn split_pairs<'a>(
    flag: &str,
    separator: char,
    texts: &'a [String],
) -> Result<Vec<(&'a str, &'a str)>> {
    let split = |text: &'a String| match text.split_once(separator) {
        Some((name, value)) => Ok((name.trim(), value.trim())),
        None => bail!("{flag} {text:?}: expected NAME{separator}VALUE"),
    };
    texts.iter().map(split).collect()
}

/// Fails if a name has different values. The error omits them, because they may be secrets.
pub fn reject_conflicts<N: AsRef<str>, V: Copy + PartialEq>(
    flag: &str,
    pairs: impl IntoIterator<Item = (N, V)>,
) -> Result<()> {
    let mut seen = BTreeMap::new();
    for (name, value) in pairs {
        let name = name.as_ref();
        if seen
            .insert(name.to_owned(), value)
            .is_some_and(|earlier| earlier != value)
        {
            let message = format!("{flag}: {name:?} is given twice, but can have only one value");
            return Err(UsageError(message).into());
        }
    }
    Ok(())
}

/// Reads a file, or standard input for `-`.
pub fn read_bytes(file: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = if file.as_os_str() == "-" {
        std::io::stdin().read_to_end(&mut bytes).map(drop)
    } else {
        std::fs::read(file).map(|read| bytes = read)
    };
    read.with_context(|| format!("cannot read {}", file.display()))?;
    Ok(bytes)
}

/// Like [`read_bytes`], for text. Strips a byte order mark, and converts the UTF-16 that Windows
/// PowerShell writes for redirected output.
pub fn read_input(file: &Path) -> Result<Vec<u8>> {
    let bytes = read_bytes(file)?;
    if let Some((encoding, _)) = Encoding::for_bom(&bytes)
        && let (text, _, false) = encoding.decode(&bytes)
        && !text.contains('\0')
    {
        return Ok(text.into_owned().into());
    }
    let text = unmarked(&bytes).map_err(anyhow::Error::msg);
    Ok(text
        .with_context(|| format!("cannot read {}", file.display()))?
        .to_vec())
}
