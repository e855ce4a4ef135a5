//! Reads from a row of an application's job table whether the job is paused and may overlap.

use anyhow::{Result, bail};

use super::QuartzTrigger;
use crate::cli::import::database::DatabaseArgs;
use crate::cli::import::jobs::columns::{MappedTable, code_of, codes_in};
use crate::cli::import::jobs::job::ImportedSchedule;
use crate::cli::import::jobs::tables::JobTables;
use horolog::bridge::sql::SqlRow;

/// In RuoYi's table, this code means both "paused" and "no overlap".
const STOCK_CODE: &str = "1";
/// JeecgBoot's status for a stopped job.
const STOPPED_CODE: &str = "-1";
/// Words with which a column's comment describes the code that switches something off.
const OFF_WORDS: [&str; 12] = [
    "暂停",
    "停",
    "禁",
    "关",
    "否",
    "不允许",
    "paus",
    "stop",
    "disab",
    "inactiv",
    "forbid",
    "disallow",
];

/// The values that mean "off" in the fields `status` and `concurrent`.
pub struct Codes {
    paused: Vec<String>,
    no_overlap: String,
}

impl Codes {
    /// Takes the codes from the flags, or else the stock ones unless a column's comment
    /// contradicts them.
    pub async fn read(
        tables: &mut JobTables,
        table: &MappedTable,
        args: &DatabaseArgs,
    ) -> Result<Codes> {
        if args.paused_code.is_none() {
            check_comment(tables, table, "status", "--paused-code").await?;
        }
        if args.no_overlap_code.is_none() {
            check_comment(tables, table, "concurrent", "--no-overlap-code").await?;
        }
        let paused = match &args.paused_code {
            Some(codes) => codes.split(',').map(str::to_owned).collect(),
            None => vec![STOCK_CODE.to_owned(), STOPPED_CODE.to_owned()],
        };
        let no_overlap = args.no_overlap_code.as_deref().unwrap_or(STOCK_CODE);
        Ok(Codes {
            paused,
            no_overlap: no_overlap.to_owned(),
        })
    }

    pub fn describe(&self) -> String {
        format!(
            "status {} is read as paused, and concurrent {} as no overlap; see --paused-code and --no-overlap-code",
            self.paused.join(" or "),
            self.no_overlap
        )
    }

    pub fn forbids_overlap(&self, row: &SqlRow) -> bool {
        has_code(row, "concurrent", &self.no_overlap)
    }

    pub fn set_state(
        &self,
        row: &SqlRow,
        trigger: Option<&QuartzTrigger>,
        schedule: &mut ImportedSchedule,
    ) {
        let status = code_of(row, "status");
        schedule.paused = self.paused.iter().any(|code| has_code(row, "status", code));
        if !schedule.paused && !["0", "1"].contains(&status) {
            schedule.hold("state", &format!("its status {status:?} is unknown (--column status=SQL can compute 0 for active and 1 for paused)"));
        } else if trigger.is_some_and(|trigger| trigger.is_paused() != schedule.paused) {
            schedule.hold("state", &format!("its status {status} contradicts the state of its Quartz trigger, so check --paused-code"));
        }
    }
}

fn has_code(row: &SqlRow, field: &str, code: &str) -> bool {
    row.text(field) == code || code_of(row, field) == code
}

async fn check_comment(
    tables: &mut JobTables,
    table: &MappedTable,
    field: &str,
    flag: &str,
) -> Result<()> {
    let comment = table.comment(tables, field).await;
    match off_code_in(&comment) {
        Some(code) if code != STOCK_CODE => bail!(
            "the comment on {}.{} is {comment:?}, unlike in the stock table: if it is right, pass {flag} {code}, and otherwise {flag} {STOCK_CODE}",
            table.name,
            table.source(field).unwrap_or(field)
        ),
        _ => Ok(()),
    }
}

/// Finds the digit that a comment such as `状态（0正常 1暂停）` describes as switched off.
fn off_code_in(comment: &str) -> Option<&str> {
    codes_in(comment)
        .find(|(_, meaning)| OFF_WORDS.iter().any(|word| meaning.contains(word)))
        .map(|(digit, _)| digit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_codes_from_comments() {
        for (comment, expected) in [
            ("状态（0正常 1暂停）", Some("1")),
            ("是否并发执行（0允许 1禁止）", Some("1")),
            ("状态 0:停止 1:运行", Some("0")),
            ("0 = Disabled, 1 = enabled", Some("0")),
            ("status", None),
        ] {
            assert_eq!(off_code_in(comment), expected, "{comment}");
        }
    }
}
