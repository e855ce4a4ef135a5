//! Walks the tables of format 2 for a scrub, in one read transaction.

use std::ops::Bound;

use super::super::errors::read_error;
use super::index_checker::{ExpectedSizes, IndexChecker};
use super::view::Format2View;
use crate::log::LogScrubStep;
use crate::model::Seq;
use crate::state::store::StoreResult;
use crate::state::store::redb::integrity::IntegrityChecker;
use crate::state::store::redb::rows::decode_checked;

/// Checking a row's index entries counts as reading this many bytes, to pace the scrub.
const LOOKUP_BYTES: usize = 256;

pub struct Format2Scrub {
    view: Box<Format2View>,
    expected: ExpectedSizes,
    phase: Phase,
}

/// The table being checked, and the last key that was checked in it.
enum Phase {
    Tasks(Option<u64>),
    Marks(Option<Vec<u8>>),
    Schedules(Option<String>),
    Archive(Option<(u64, u64)>),
    Catalog(Option<Vec<u8>>),
    Totals,
}

fn after<K>(last: Option<K>) -> (Bound<K>, Bound<K>) {
    let from = last.map_or(Bound::Unbounded, Bound::Excluded);
    (from, Bound::Unbounded)
}

/// Passes `rows` to `check`, which returns the bytes that it read elsewhere, until `bytes` are
/// read. Returns the bytes read, and `resume` of the last key unless the rows have ended.
fn check_rows<K: redb::Key, T>(
    rows: redb::Result<redb::Range<'_, K, &'static [u8]>>,
    bytes: usize,
    mut check: impl FnMut(K::SelfType<'_>, &[u8]) -> StoreResult<usize>,
    resume: impl Fn(K::SelfType<'_>) -> T,
) -> StoreResult<(usize, Option<T>)> {
    let mut read = 0;
    for row in rows.map_err(read_error)? {
        let (key, value) = row.map_err(read_error)?;
        read += value.value().len() + LOOKUP_BYTES + check(key.value(), value.value())?;
        if read >= bytes {
            return Ok((read, Some(resume(key.value()))));
        }
    }
    Ok((read, None))
}

impl Format2Scrub {
    pub fn new(view: Box<Format2View>) -> Format2Scrub {
        Format2Scrub {
            view,
            expected: ExpectedSizes::default(),
            phase: Phase::Tasks(None),
        }
    }

    pub fn position(&self) -> String {
        match &self.phase {
            Phase::Tasks(last) => format!("task {}", last.unwrap_or(0)),
            Phase::Marks(_) => "marks".to_owned(),
            Phase::Schedules(_) => "schedules".to_owned(),
            Phase::Archive(_) => "archived history".to_owned(),
            Phase::Catalog(_) => "catalog".to_owned(),
            Phase::Totals => "counts and hash".to_owned(),
        }
    }

    /// Checks about `bytes` more bytes.
    pub(in super::super) fn step(
        &mut self,
        checker: &mut IntegrityChecker,
        bytes: usize,
    ) -> StoreResult<LogScrubStep> {
        let view = &*self.view;
        let expected = &mut self.expected;
        let mut checks = IndexChecker { checker, expected };
        let done = matches!(self.phase, Phase::Totals);
        let ((read, resume), next) = match &self.phase {
            Phase::Tasks(last) => {
                let rows = view.tasks.range(after(*last));
                let checked = check_rows(
                    rows,
                    bytes,
                    |seq, value| checks.check_task(view, Seq(seq), value),
                    |seq| Phase::Tasks(Some(seq)),
                );
                (checked?, Phase::Marks(None))
            }
            Phase::Marks(last) => {
                let checked = check_rows(
                    view.marks.range::<&[u8]>(after(last.as_deref())),
                    bytes,
                    |key, value| checks.check_mark(view, key, value).map(|()| 0),
                    |key| Phase::Marks(Some(key.to_vec())),
                );
                (checked?, Phase::Schedules(None))
            }
            Phase::Schedules(last) => {
                let checked = check_rows(
                    view.schedules.range::<&str>(after(last.as_deref())),
                    bytes,
                    |id, value| {
                        checks.check_schedule(id, value);
                        Ok(0)
                    },
                    |id| Phase::Schedules(Some(id.to_owned())),
                );
                (checked?, Phase::Archive(None))
            }
            Phase::Archive(last) => {
                let checked = check_rows(
                    view.archive.range(after(*last)),
                    bytes,
                    |position, value| checks.check_archived(view, position, value).map(|()| 0),
                    |position| Phase::Archive(Some(position)),
                );
                (checked?, Phase::Catalog(None))
            }
            Phase::Catalog(last) => {
                let checked = view.catalog.as_ref().map(|catalog| {
                    check_rows(
                        catalog.range::<&[u8]>(after(last.as_deref())),
                        bytes,
                        |key, value| {
                            let value: Vec<u8> = decode_checked("a row of the catalog", value)?;
                            checks.checker.check_catalog_row(key, &value);
                            Ok(0)
                        },
                        |key| Phase::Catalog(Some(key.to_vec())),
                    )
                });
                (checked.transpose()?.unwrap_or_default(), Phase::Totals)
            }
            Phase::Totals => {
                checks.finish(view)?;
                ((0, None), Phase::Totals)
            }
        };
        self.phase = resume.unwrap_or(next);
        let bytes = read as u64;
        Ok(LogScrubStep { bytes, done })
    }
}
