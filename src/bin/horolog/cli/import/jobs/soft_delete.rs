//! Recognises the rows that an application has marked as deleted instead of removing them.

use anyhow::{Result, bail};

use super::columns::{MappedTable, code_of, codes_in};
use super::tables::JobTables;
use horolog::bridge::sql::SqlRow;

const FIELD: &str = "deleted";
/// The usual names of the mark. Flags come before times, which a restored row may keep.
pub const DELETED_NAMES: &[&str] = &[
    FIELD,
    "is_deleted",
    "isdeleted",
    "is_delete",
    "isdelete",
    "is_del",
    "del_flag",
    "delflag",
    "delete_flag",
    "deleted_flag",
    "del_status",
    "delete_status",
    "removed",
    "is_removed",
    "deleted_at",
    "delete_at",
    "deleted_on",
    "deleted_time",
    "delete_time",
    "del_time",
    "deleted_date",
];
/// The dates that stand for "never" in a column that cannot be null.
const PLACEHOLDER_DATES: [&str; 5] = ["0000-", "0001-", "1000-", "1970-01-01", "9999-"];

/// The reason why a soft-deleted row gets no schedule. It does not fail the import.
#[derive(Debug, thiserror::Error)]
#[error("it is marked as deleted ({mark})")]
pub struct DeletedRow {
    /// The id under which an earlier import may have created its schedule.
    pub schedule_id: String,
    mark: String,
}

pub fn is_deleted(row: &SqlRow) -> bool {
    let code = code_of(row, FIELD).to_lowercase();
    let is_live = ["", "0", "n", "no", "false"].contains(&code.as_str())
        || PLACEHOLDER_DATES.iter().any(|date| code.starts_with(date));
    !is_live
}

/// Fails if the row is deleted.
pub fn check_live(row: &SqlRow, table: &MappedTable, schedule_id: &str) -> Result<(), DeletedRow> {
    match table.source(FIELD) {
        Some(source) if is_deleted(row) => Err(DeletedRow {
            schedule_id: schedule_id.to_owned(),
            mark: format!("{source} is {}", code_of(row, FIELD).escape_debug()),
        }),
        _ => Ok(()),
    }
}

/// Fails if the comment on the mark's column says that 0 means deleted, because exactly the deleted
/// rows would then be imported.
pub async fn check_comment(tables: &mut JobTables, table: &MappedTable) -> Result<()> {
    let comment = table.comment(tables, FIELD).await;
    match table.source(FIELD) {
        Some(column) if says_zero_is_deleted(&comment) => bail!(
            "the comment on {}.{column} is {comment:?}: if 0 means deleted, pass --column \"{FIELD}={column}='0'\", and otherwise --column \"{FIELD}=({column})\"",
            table.name
        ),
        _ => Ok(()),
    }
}

fn says_zero_is_deleted(comment: &str) -> bool {
    let has_any = |text: &str, words: &[&str]| words.iter().any(|word| text.contains(word));
    let codes: Vec<(&str, String)> = codes_in(comment).collect();
    // In `live 0, deleted 1`, the text after a digit describes the next one.
    let meanings_follow = codes
        .last()
        .is_some_and(|(_, meaning)| meaning.contains(char::is_alphabetic));
    meanings_follow
        && codes.iter().any(|(digit, meaning)| {
            *digit == "0"
                && has_any(meaning, &["删", "delet"])
                && !has_any(meaning, &["未", "不", "没", "非", "否", "正常", "no", "un"])
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_comment_with_reversed_codes_is_refused() {
        for (comment, expected) in [
            ("删除标志（0代表存在 2代表删除）", false),
            ("0未删除 1已删除", false),
            ("0 = not deleted, 1 = deleted", false),
            ("live 0, deleted 1", false),
            ("删除状态", false),
            ("1正常 0删除", true),
            ("0: Deleted, 1: live", true),
        ] {
            assert_eq!(says_zero_is_deleted(comment), expected, "{comment}");
        }
    }
}
