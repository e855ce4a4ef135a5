//! Reads tasks from a file, either one per line (NDJSON) or from a JSON array.

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;

use horolog::model::{unmarked, without_comma};

/// The bytes that separate the tasks of an array.
const SEPARATORS: &[u8] = b" \t\r\n,[]";

/// A task's 1-based number in the file, and its JSON without line breaks.
pub type NumberedTask = (u64, Vec<u8>);

/// A streaming reader of tasks.
pub struct TaskReader {
    reader: Box<dyn BufRead>,
    /// True if the input is an array or pretty-printed, so that a task may span several lines.
    array: bool,
    number: u64,
}

impl TaskReader {
    /// Opens a file, or standard input for `-`.
    ///
    /// # Errors
    /// Fails if the file cannot be read or is not JSON. The message says what to do.
    pub fn open(file: &Path) -> Result<TaskReader> {
        let name = || file.display().to_string();
        let reader: Box<dyn BufRead> = if file.as_os_str() == "-" {
            Box::new(std::io::stdin().lock())
        } else {
            let file = File::open(file).with_context(name)?;
            Box::new(BufReader::with_capacity(1 << 20, file))
        };
        TaskReader::new(reader).with_context(name)
    }

    fn new(mut reader: Box<dyn BufRead>) -> Result<TaskReader> {
        let beginning = reader.fill_buf()?;
        let text = unmarked(beginning).map_err(anyhow::Error::msg)?;
        let bom_len = beginning.len() - text.len();
        let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
        let first = lines.clone().find(|line| !line.is_empty());
        // A pretty-printed task starts with a brace on a line of its own.
        let array = first.is_some_and(|line| line.starts_with(b"[") || line == b"{");
        if !array && first.is_some() && !lines.any(|line| line.starts_with(b"{")) {
            bail!(
                "the input is not JSON: expected one task per line, such as \
                 {{\"app\":\"shop\",\"id\":\"order-17\",…}}, or a JSON array of tasks; convert \
                 CSV first"
            );
        }
        reader.consume(bom_len);
        Ok(TaskReader {
            reader,
            array,
            number: 0,
        })
    }

    /// Returns the word that messages use for a position in the input: "task" if tasks may span
    /// several lines, otherwise "line".
    pub fn unit(&self) -> &'static str {
        if self.array { "task" } else { "line" }
    }

    /// Returns the next task. Blank lines are counted but skipped.
    pub fn next(&mut self) -> Result<Option<NumberedTask>> {
        loop {
            let read = if self.array {
                self.read_item()
            } else {
                self.read_line()
            };
            let Some(text) =
                read.with_context(|| format!("{} {}", self.unit(), self.number + 1))?
            else {
                return Ok(None);
            };
            self.number += 1;
            if !text.is_empty() {
                return Ok(Some((self.number, text)));
            }
        }
    }

    fn read_line(&mut self) -> Result<Option<Vec<u8>>> {
        let mut text = Vec::new();
        if self.reader.read_until(b'\n', &mut text)? == 0 {
            return Ok(None);
        }
        // In concatenated files, any line may start with a byte order mark.
        let line = unmarked(&text).unwrap_or(&text);
        Ok(Some(without_comma(line).to_vec()))
    }

    fn read_item(&mut self) -> Result<Option<Vec<u8>>> {
        loop {
            let rest = self.reader.fill_buf()?;
            let between = rest
                .iter()
                .take_while(|byte| SEPARATORS.contains(byte))
                .count();
            let found = between < rest.len();
            let ended = rest.is_empty();
            self.reader.consume(between);
            if ended {
                return Ok(None);
            }
            if found {
                break;
            }
        }
        let mut json = serde_json::Deserializer::from_reader(&mut self.reader);
        let raw = Box::<RawValue>::deserialize(&mut json)?;
        // JSON strings cannot contain raw line breaks, so replacing them is safe.
        let breaks = ['\n', '\r'];
        Ok(Some(raw.get().replace(breaks, " ").into_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &[u8]) -> Result<Vec<(u64, String)>> {
        let mut lines = TaskReader::new(Box::new(std::io::Cursor::new(text.to_vec())))?;
        let mut all = Vec::new();
        while let Some((number, text)) = lines.next()? {
            all.push((number, String::from_utf8(text)?));
        }
        Ok(all)
    }

    #[test]
    fn reads_ndjson_arrays_and_pretty_printed_json() {
        let two = |a, b| {
            vec![
                (a, r#"{"n": 1.0}"#.to_owned()),
                (b, r#"{"s":"],["}"#.to_owned()),
            ]
        };
        for (text, numbers) in [
            ("{\"n\": 1.0}\n{\"s\":\"],[\"}", (1, 2)),
            ("\u{feff}{\"n\": 1.0}\r\n\r\n{\"s\":\"],[\"}\r\n", (1, 3)),
            ("{\"n\": 1.0},\n\u{feff}{\"s\":\"],[\"},\n", (1, 2)),
            ("[{\"n\": 1.0},{\"s\":\"],[\"}]", (1, 2)),
            (
                "\u{feff}[\r\n{\"n\": 1.0},\r\n{\"s\":\"],[\"}\r\n]\r\n",
                (1, 2),
            ),
        ] {
            assert_eq!(
                read(text.as_bytes()).unwrap(),
                two(numbers.0, numbers.1),
                "{text}"
            );
        }
        let spread = read(b"{\n  \"n\": 1.0\n}\n{\n  \"s\": \"x\"\n}\n").unwrap();
        assert_eq!(spread[0].1, r#"{   "n": 1.0 }"#);
        assert_eq!(spread[1].0, 2);
        assert!(read(b"").unwrap().is_empty() && read(b"[]").unwrap().is_empty());
    }

    #[test]
    fn rejects_non_json_input_with_one_error() {
        let error = |text: &[u8]| format!("{:#}", read(text).unwrap_err());
        assert!(error(b"app,id,url\nshop,1,http://a/\n").contains("CSV"));
        assert!(error(b"\x1f\x8b\x08\0\0").contains("decompress it first"));
        assert!(error(b"\xff\xfe{\0}\0").contains("UTF-16"));
        assert!(error(b"[{\"n\":1},{\"n\":]").starts_with("task 2: "));
        // A single invalid line does not fail the whole file.
        assert_eq!(read(b"# tasks\n{\"n\":1}\n").unwrap().len(), 2);
    }
}
