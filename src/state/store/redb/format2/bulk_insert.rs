//! Bulk insertion of sorted rows.
//!
//! New tasks sort after all existing ones, and their ids often do too. Such runs are inserted
//! through a cursor, at a third of the cost of searching for each key.

use redb::{CursorError, Key, Table, Value};
use std::ops::Bound;

/// Inserting through a cursor pays off only if at least this many rows go into the same gap between
/// existing keys. If fewer did, the following rows are inserted one by one.
const RUN_MIN: usize = 16;
/// Maximum number of rows inserted one by one before trying the faster, cursor-based insertion
/// again.
const SINGLE_INSERTS_MAX: usize = 1_024;

/// Inserts rows whose keys are strictly ascending. `key` and `value` convert them to the table's
/// types.
pub(super) fn insert_sorted<K: Key + 'static, V: Value + 'static, A, B>(
    table: &mut Table<K, V>,
    rows: impl Iterator<Item = (A, B)>,
    key: impl for<'a> Fn(&'a A) -> K::SelfType<'a>,
    value: impl for<'a> Fn(&'a B) -> V::SelfType<'a>,
) -> Result<(), redb::Error> {
    let mut rows = rows.peekable();
    let mut single_inserts = 1;
    while let Some((first, _)) = rows.peek() {
        let mut cursor = table.lower_bound_mut(Bound::Included(key(first)))?;
        let mut run = 0;
        while let Some((at, row)) = rows.peek() {
            match cursor.insert_before(key(at), value(row)) {
                Ok(()) => run += 1,
                Err(CursorError::UnorderedKey) => break,
                Err(error) => return Err(error.into()),
            }
            rows.next();
        }
        cursor.close()?;
        if run >= RUN_MIN {
            single_inserts = 1;
            continue;
        }
        for (at, row) in rows.by_ref().take(single_inserts) {
            table.insert(key(&at), value(&row))?;
        }
        single_inserts = SINGLE_INSERTS_MAX.min(single_inserts * 2);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use redb::{Database, ReadableTable, TableDefinition, backends::InMemoryBackend};
    use std::collections::BTreeMap;

    const TABLE: TableDefinition<u64, &[u8]> = TableDefinition::new("t");

    /// Generates rows with many runs of consecutive keys.
    fn rows() -> impl Strategy<Value = BTreeMap<u64, Vec<u8>>> {
        let run = (0u64..2_000, 1u64..60, any::<u8>());
        prop::collection::vec(run, 0..40).prop_map(|runs| {
            let row = |(from, many, byte)| (from..from + many).map(move |n| (n, vec![byte; 99]));
            runs.into_iter().flat_map(row).collect()
        })
    }

    proptest! {
        #![proptest_config(crate::test_config::cases(100))]

        #[test]
        fn bulk_insert_matches_btree_map(existing in rows(), more in rows()) {
            let db = Database::builder().create_with_backend(InMemoryBackend::new()).unwrap();
            let txn = db.begin_write().unwrap();
            let mut table = txn.open_table(TABLE).unwrap();
            for rows in [&existing, &more] {
                let rows = rows.clone().into_iter();
                insert_sorted(&mut table, rows, |key| *key, |row| &row[..]).unwrap();
            }
            let found = table.iter().unwrap().map(|row| row.unwrap());
            let found: Vec<_> = found.map(|(key, row)| (key.value(), row.value().to_vec())).collect();
            let mut expected = existing;
            expected.extend(more);
            prop_assert_eq!(found, Vec::from_iter(expected));
        }
    }
}
