//! Offline verification of a store file: checks every page, then runs a full scrub. Reports
//! problems without repairing them.

use std::path::Path;
use std::sync::Arc;

use super::RedbStore;
use super::database::StoreDatabase;
use super::file::{check_pages, open_database};
use super::integrity::IntegrityReport;
use super::scrub::StoreScrub;
use crate::log::GuardedDatabase;
use crate::state::store::StoreResult;

/// Bytes checked per scrub step.
const STEP_BYTES: usize = 8 << 20;

/// Verifies the store at `path`. The file is opened as at node start, which recovers from an
/// unclean shutdown.
///
/// # Errors
/// The file cannot be opened or is in use.
pub fn verify_store(path: &Path) -> StoreResult<IntegrityReport> {
    verify_store_in_stages(path, |_| {})
}

/// Like [`verify_store`], but passes the findings so far to `on_checksums` once all checksums are
/// verified. The rest takes far longer.
///
/// # Errors
/// Same as [`verify_store`].
pub fn verify_store_in_stages(
    path: &Path,
    on_checksums: impl FnOnce(&[String]),
) -> StoreResult<IntegrityReport> {
    let (db, blocks) = open_database(path)?;
    let mut db = GuardedDatabase::new(db);
    let mut findings = Vec::new();
    match check_pages(&mut db) {
        Ok(true) => {}
        Ok(false) => findings.push("pages do not match their checksums".into()),
        Err(e) => findings.push(e.0),
    }
    let database = Arc::new(StoreDatabase::new(db, Some(blocks)));
    let mut report = run_scrub(database.clone(), |more| {
        on_checksums(&[&findings[..], more].concat());
    });
    findings.append(&mut report.findings);
    report.findings = findings;
    if let (false, Some(database)) = (report.findings.is_empty(), Arc::into_inner(database)) {
        database.db.leak();
    }
    Ok(report)
}

/// Runs a scrub (a full integrity check of the store) to completion. A read error is listed as a
/// problem in the report instead of being returned, because corrupt pages may make rows unreadable.
fn run_scrub(
    database: Arc<StoreDatabase>,
    on_checksums: impl FnOnce(&[String]),
) -> IntegrityReport {
    let failed = |message: String| IntegrityReport {
        findings: vec![message],
        ..IntegrityReport::default()
    };
    let mut scrub = match StoreScrub::new(database) {
        Ok(scrub) => scrub,
        Err(e) => return failed(e.0),
    };
    let mut on_checksums = Some(on_checksums);
    loop {
        if let Some(notify) = on_checksums.take_if(|_| scrub.has_checked_checksums()) {
            notify(&scrub.report().findings);
        }
        match scrub.step(STEP_BYTES) {
            Ok(progress) if progress.done => return scrub.into_report(),
            Ok(_) => {}
            Err(e) => {
                scrub.add_finding(e.0);
                return scrub.into_report();
            }
        }
    }
}

impl RedbStore {
    /// Verifies the last checkpoint of an open store. Free pages are not checked.
    pub fn verify(&self) -> IntegrityReport {
        run_scrub(self.database.clone(), |_| {})
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::StoreFormat;
    use crate::state::tests::store_fixture::store;

    #[test]
    fn image_outlives_its_store() {
        for format in StoreFormat::ALL {
            let (_dir, path) = store(format);
            let image = crate::state::Store::image(&RedbStore::open(&path).unwrap()).unwrap();
            assert_eq!(image.records_after(None, 1_000).unwrap().len(), 300);
        }
    }

    #[test]
    fn intact_store_has_no_findings() {
        for format in StoreFormat::ALL {
            let (_dir, path) = store(format);
            let report = verify_store(&path).unwrap();
            assert_eq!(report.findings, [""; 0]);
            assert_eq!((report.index, report.tasks), (Some(4), 300));
            assert_eq!((report.history, report.marks), (301, 0));
            assert_eq!(report.archived, 1);
        }
    }

    /// The pages are cached in memory, so the check must bypass the cache to see the corruption.
    #[test]
    fn detects_bit_flip_below_page_cache() {
        for format in StoreFormat::ALL {
            let (_dir, path) = store(format);
            let open = RedbStore::open(&path).unwrap();
            assert_eq!(open.verify().findings, [""; 0]);
            let intact = std::fs::read(&path).unwrap();
            let needle = b"order-300";
            let at = intact.windows(9).rposition(|w| w == needle).unwrap();
            let mut corrupted = intact.clone();
            corrupted[at + 8] ^= 1;
            std::fs::write(&path, &corrupted).unwrap();
            let output = open.verify().findings.join("\n");
            assert!(
                output.contains("of state.redb do not match what was"),
                "{output}"
            );
            std::fs::write(&path, &intact).unwrap();
            assert_eq!(open.verify().findings, [""; 0]);
        }
    }

    /// A flipped bit in any page that is in use must be reported.
    #[test]
    fn detects_bit_flips_in_file() {
        for format in StoreFormat::ALL {
            let (_dir, path) = store(format);
            let intact = std::fs::read(&path).unwrap();
            let needle = b"order-300";
            let offsets: Vec<usize> = intact
                .windows(needle.len())
                .enumerate()
                .filter(|(_, bytes)| bytes == needle)
                .map(|(at, _)| at)
                .collect();
            let caught = offsets.iter().filter(|at| {
                let mut bytes = intact.clone();
                bytes[**at + 8] ^= 1;
                std::fs::write(&path, &bytes).unwrap();
                match verify_store(&path) {
                    Ok(report) => !report.findings.is_empty(),
                    Err(_) => true,
                }
            });
            // At least two of the bit flips must be detected: the one in the task record and the one in
            // the id index. Any others hit freed pages, which are not checked.
            assert!(caught.count() >= 2, "{offsets:?}");
        }
    }
}
