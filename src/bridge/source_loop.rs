//! The source loop: turns records from an external system into tasks, at least once.
//!
//! Each batch of records is first submitted as tasks, then its offsets are saved in the Raft log,
//! and only then is it acknowledged to the external system. Submits are idempotent, so repeating a
//! batch after a crash creates no duplicate tasks.

use super::claim::{BridgeClaim, StopReason};
use super::error::RecordError;
use super::record::id::IdentifiedRecord;
use super::record::mapping::{MappedRequest, Records};
use super::source::{DeadLetter, Source};
use super::source_options::SourceOptions;
use super::source_requests::{REQUEST_BYTES, run_job, submit_tasks};

/// Header with the id of the cluster that wrote a record. A source skips its own cluster's records.
pub const CLUSTER_ID_HEADER: &str = "horolog-cluster";

/// A batch ends once its records have about this many bytes.
pub const BATCH_BYTES: usize = REQUEST_BYTES;

/// The size of a source's first batch, while the size of its records is unknown.
pub const FIRST_BATCH: usize = 16;

/// Returns how many records to request after `last`, for a system that cannot limit a read by size.
pub fn next_batch_size(size: usize, last: &[IdentifiedRecord], max: usize) -> usize {
    let bytes = last
        .iter()
        .filter_map(|record| record.data.value.as_ref())
        .map(Vec::len);
    match bytes.sum::<usize>().checked_div(last.len()) {
        Some(average) => (BATCH_BYTES / average.max(1)).clamp(1, (size * 4).min(max)),
        None => size,
    }
}

/// Consumes records until another node takes over or an error occurs.
pub async fn run<S: Source>(
    claim: &mut BridgeClaim,
    source: &mut S,
    mapping: &Records,
    options: &SourceOptions,
) -> Result<(), StopReason> {
    while claim.status.paused.is_none() {
        let batch = source.next(claim).await?;
        if batch.is_empty() {
            if source.lag().unwrap_or(0) == 0 {
                claim.report_progress(source.lag()).await?;
            }
            continue;
        }
        claim.ensure_current()?;
        let (passed, letters) = process::<S>(claim, &batch, mapping, options).await?;
        if !letters.is_empty() {
            source.reject(&letters).await?;
        }
        if S::DELETES_RECORDS {
            source.commit(claim).await?;
        }
        for (record, reason) in &letters {
            tracing::warn!(
                bridge = claim.name,
                record = record.name,
                "record dead-lettered: {reason}"
            );
        }
        let offsets = batch.iter().map(|record| record.data.offset.clone());
        let status = &mut claim.status;
        status
            .places
            .extend(offsets.filter(|(name, _)| !name.is_empty()));
        status.passed += passed;
        status.rejected += letters.len() as u64;
        status.lag = source.lag();
        status.error = None;
        claim.save_status().await?;
        if !S::DELETES_RECORDS {
            source.commit(claim).await?;
        }
        claim.progressed = true;
    }
    Ok(())
}

/// Makes the requests that a batch asks for. Returns how many succeeded, and the dead letters.
async fn process<'a, S: Source>(
    claim: &mut BridgeClaim,
    batch: &'a [IdentifiedRecord],
    mapping: &Records,
    options: &SourceOptions,
) -> Result<(u64, Vec<DeadLetter<'a>>), StopReason> {
    let cluster_id = format!("{:032x}", claim.context.cluster.id());
    let mut results = Vec::new();
    let mut submits = Vec::new();
    for record in batch {
        let mut headers = record.data.headers.iter();
        if headers.any(|(name, value)| name == CLUSTER_ID_HEADER && *value == cluster_id.as_bytes())
        {
            continue;
        }
        match mapping.request(record, &claim.context.compat, options.due_from) {
            Ok(MappedRequest::Submit(fields)) => submits.push((record, fields)),
            Ok(MappedRequest::Run(run)) => {
                results.push((record, run_job(claim, record, &run).await?))
            }
            Ok(MappedRequest::Skip(reason)) if S::DELETES_RECORDS => {
                results.push((record, Err(RecordError::Skipped(reason))))
            }
            Ok(MappedRequest::Skip(_)) => {}
            Err(error) => results.push((record, Err(error))),
        }
    }
    let submitted = submit_tasks(claim, &submits).await?;
    results.extend(submits.iter().map(|(record, _)| *record).zip(submitted));
    let total = results.len();
    let letters = results
        .into_iter()
        .filter_map(|(record, result)| Some((&record.data, result.err()?.to_string())));
    let letters: Vec<DeadLetter> = letters.collect();
    Ok(((total - letters.len()) as u64, letters))
}
