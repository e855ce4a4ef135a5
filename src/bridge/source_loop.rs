//! The source loop: turns records from an external system into tasks, at least once.
//!
//! Records are first submitted as tasks, then their offsets are saved in the Raft log, and only then
//! are they acknowledged to the external system. Submits are idempotent, so repeating them after a
//! crash creates no duplicate tasks.
//!
//! Refused records wait in a [`Backlog`]. A list or table keeps them until they finish. For a topic
//! or stream, their positions are saved with the offsets, and the next owner reads them again.

use std::collections::BTreeMap;
use tokio::time::Instant;

use super::backlog::positions::{Position, PositionRun, run_of, waiting_in};
use super::backlog::{Backlog, FinishedRecord, RETRY_DELAY};
use super::claim::{BridgeClaim, StopReason, poll_delay};
use super::error::RecordError;
use super::record::id::IdentifiedRecord;
use super::record::mapping::{MappedRequest, Records};
use super::source::{DeadLetter, Source};
use super::source_options::SourceOptions;
use super::source_requests::{REQUEST_BYTES, RecordRequest, WaitingRecord, send_all};
use crate::model::Level;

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
    if claim.status.paused.is_some() {
        return Ok(());
    }
    let mut reader = SourceLoop {
        claim,
        source,
        mapping,
        options,
        backlog: Backlog::default(),
        ordinals: BTreeMap::new(),
        offsets: BTreeMap::new(),
        finished: Vec::new(),
        skipped: Vec::new(),
        has_caught_up: false,
    };
    reader.reread().await?;
    loop {
        reader.read().await?;
        reader.submit().await?;
        // An older version that took over would not know about waiting records.
        while !reader.is_at_work_items() && !reader.backlog.records.is_empty() {
            if let Some(error) = reader.error() {
                reader.claim.report_error(error).await?;
            }
            if !reader.backlog.is_flowing(Instant::now()) {
                poll_delay(RETRY_DELAY).await;
            }
            reader.submit().await?;
        }
        reader.commit().await?;
    }
}

struct SourceLoop<'a, S> {
    claim: &'a mut BridgeClaim,
    source: &'a mut S,
    mapping: &'a Records,
    options: &'a SourceOptions,
    backlog: Backlog,
    /// By partition, the ordinal of the last record that was read.
    ordinals: BTreeMap<String, u64>,
    /// The offsets read and the records finished or skipped since the last commit.
    offsets: BTreeMap<String, String>,
    finished: Vec<FinishedRecord>,
    skipped: Vec<IdentifiedRecord>,
    /// Whether every record that an earlier owner may have submitted has been read.
    has_caught_up: bool,
}

impl<S: Source> SourceLoop<'_, S> {
    fn is_at_work_items(&self) -> bool {
        self.claim.context.cluster.is_at(Level::WORK_ITEMS)
    }

    /// Restores the backlog from its saved positions.
    async fn reread(&mut self) -> Result<(), StopReason> {
        for partition in self.claim.status.reader.waiting.clone().into_keys() {
            let runs: Vec<PositionRun> =
                waiting_in(&self.claim.status.reader, &partition).collect();
            let records = self.source.reread(self.claim, &partition, &runs).await?;
            let mut last_run = None;
            let mut runs_found = 0;
            for record in records {
                let position = Position::parse(&record.data.offset.1);
                let Some(run) = position.and_then(|position| run_of(&runs, position)) else {
                    continue;
                };
                if last_run.replace(run) != Some(run) {
                    self.next_ordinal(&partition);
                    runs_found += usize::from(position == Some(runs[run].first));
                }
                self.admit(record);
            }
            self.next_ordinal(&partition);
            if runs_found < runs.len() {
                tracing::error!("{partition}: records were deleted while they waited for room");
            }
        }
        Ok(())
    }

    fn next_ordinal(&mut self, partition: &str) -> u64 {
        let ordinal = self.ordinals.entry(partition.to_owned()).or_default();
        *ordinal += 1;
        *ordinal
    }

    /// Adds the next batch to the backlog, unless that is full or has enough to do.
    async fn read(&mut self) -> Result<(), StopReason> {
        if self.backlog.is_flowing(Instant::now()) {
            return Ok(());
        }
        let positions = self.claim.status.reader.waiting.clone();
        let batch = if self.backlog.is_full(&positions) {
            poll_delay(RETRY_DELAY).await;
            self.source.measure_lag(self.claim).await?;
            Vec::new()
        } else {
            self.source.next(self.claim).await?
        };
        // A source forgets the positions in a topic or stream that was recreated.
        if self.claim.status.reader.waiting != positions {
            return Err(StopReason::Outdated);
        }
        for record in batch {
            let (partition, offset) = record.data.offset.clone();
            if !partition.is_empty() {
                self.offsets.insert(partition, offset);
            }
            self.admit(record);
        }
        self.has_caught_up |= self.source.lag() == Some(0);
        Ok(())
    }

    fn admit(&mut self, record: IdentifiedRecord) {
        let ordinal = self.next_ordinal(&record.data.offset.0);
        match self.request_for(&record) {
            Ok(Some(request)) => self.backlog.records.push(WaitingRecord {
                record,
                request,
                may_have_effect: !self.has_caught_up,
                ordinal,
            }),
            Ok(None) => self.skipped.push(record),
            Err(error) => self.finished.push((record, Err(error))),
        }
    }

    /// Returns `None` if the record is for another reader.
    fn request_for(&self, record: &IdentifiedRecord) -> Result<Option<RecordRequest>, RecordError> {
        let context = &self.claim.context;
        let is_own = |(name, value): &(String, Vec<u8>)| {
            name == CLUSTER_ID_HEADER
                && *value == format!("{:032x}", context.cluster.id()).as_bytes()
        };
        if record.data.headers.iter().any(is_own) {
            return Ok(None);
        }
        let keys_final = self.claim.status.reader.keys_final;
        match (self.mapping).request(record, &context.compat, self.options.due_from)? {
            MappedRequest::Submit(fields) => {
                RecordRequest::submit(record, &fields, keys_final).map(Some)
            }
            MappedRequest::Run(run) => Ok(Some(RecordRequest::run(run))),
            MappedRequest::Skip(reason) if S::DELETES_RECORDS => Err(RecordError::Skipped(reason)),
            MappedRequest::Skip(_) => Ok(None),
        }
    }

    /// Sends the requests of the records that are ready.
    async fn submit(&mut self) -> Result<(), StopReason> {
        self.claim.ensure_current()?;
        let ready = self.backlog.ready(Instant::now());
        if ready.is_empty() && self.finished.is_empty() {
            return Ok(());
        }
        if S::DELETES_RECORDS {
            // A node that has lost the bridge may hold records whose ids have changed since.
            self.claim.confirm().await?;
        }
        for index in ready.iter().copied() {
            let record = &mut self.backlog.records[index].record;
            if self.source.renew_id(self.claim, record) {
                let Ok(Some(request)) = self.request_for(&self.backlog.records[index].record)
                else {
                    return Err(StopReason::Outdated);
                };
                self.backlog.records[index].request = request;
            }
        }
        let replies = send_all(self.claim, &mut self.backlog.records, ready).await?;
        let finished = self.backlog.settle(replies, Instant::now());
        self.finished.extend(finished);
        Ok(())
    }

    /// Returns the error to show while records wait.
    fn error(&self) -> Option<String> {
        let reason = self.backlog.stall(Instant::now())?;
        Some(if self.backlog.is_full(&self.claim.status.reader.waiting) {
            format!("reading has stopped, because too many records are waiting: {reason}")
        } else {
            format!("records are waiting: {reason}")
        })
    }

    /// Writes the dead letters, saves the status and acknowledges the finished records.
    async fn commit(&mut self) -> Result<(), StopReason> {
        let mut finished = std::mem::take(&mut self.finished);
        // Dead letters keep the order in which they were read.
        finished
            .sort_by_key(|(record, _)| (record.receipt, Position::parse(&record.data.offset.1)));
        let skipped = std::mem::take(&mut self.skipped);
        let records = finished.iter().map(|(record, _)| record).chain(&skipped);
        let records: Vec<&IdentifiedRecord> = records.collect();
        let letters: Vec<DeadLetter> = finished
            .iter()
            .filter_map(|(record, result)| Some((&record.data, result.as_ref().err()?.to_string())))
            .collect();
        let unread = self.source.lag();
        let is_idle = records.is_empty() && self.backlog.records.is_empty();
        if is_idle && unread.is_some_and(|unread| unread > 0) {
            return Ok(());
        }
        if !letters.is_empty() {
            self.source.reject(&letters).await?;
        }
        if S::DELETES_RECORDS && !records.is_empty() {
            self.source.commit(self.claim, &records).await?;
        }
        for (record, reason) in &letters {
            tracing::warn!(
                bridge = self.claim.name,
                record = record.name,
                "record dead-lettered: {reason}"
            );
        }

        let before = self.claim.status.clone();
        if !(self.backlog.records.iter()).any(|waiting| waiting.may_have_effect) {
            self.source.end_generation(self.claim);
            self.claim.status.reader.keys_final |= self.has_caught_up && self.is_at_work_items();
        }
        if !S::DELETES_RECORDS {
            self.claim.status.reader.waiting = self.backlog.positions();
        }
        self.claim.status.error = self.error();
        let status = &mut self.claim.status;
        status.places.append(&mut self.offsets);
        status.passed += (finished.len() - letters.len()) as u64;
        status.rejected += letters.len() as u64;
        let waiting = self.backlog.records.len() as u64;
        status.lag = (unread.map(|unread| unread + waiting)).or((waiting > 0).then_some(waiting));
        if *status != before {
            self.claim.save_status().await?;
        }
        if !S::DELETES_RECORDS && !records.is_empty() {
            self.source.commit(self.claim, &records).await?;
        }
        self.claim.progressed = true;
        Ok(())
    }
}
