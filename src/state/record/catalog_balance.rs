//! Checks the catalog's counts against the tasks and schedules, in constant memory.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::catalog_key::{CatalogSection, decode_flow_id, decode_value};
use super::flow_index::{FlowId, Position};
use super::flow_row::FlowRow;
use super::task::TaskRecord;
use crate::model::{Schedule, split_schedule_id};

/// Each counted item adds the hash of its counter, and each row subtracts that hash times its
/// count. If they agree, the sum is zero.
#[derive(Default)]
pub(crate) struct CatalogBalance(u64);

/// The seeds of the counters' hashes. The task counts use their stages, from 0 to 7.
const SCHEDULES: u64 = 8;
const WAITING: u64 = 9;
const BACKLOG: u64 = 10;

impl CatalogBalance {
    pub fn add_task(&mut self, record: &TaskRecord, watermark: Position) {
        let stage = record.reported_stage(watermark);
        self.add(record.task.key.app.as_bytes(), stage as u64, 1);
        if let Some(slot) = record.waiting_slot() {
            let backlog = u64::from(record.is_backlogged(watermark));
            self.add_to_flow(slot.flow, 1, backlog);
            if let Some((flow, _)) = slot.expiry {
                self.add_to_flow(flow, 1, 0);
            }
        }
    }

    pub fn add_schedule(&mut self, schedule: &Schedule) {
        let (app, _) = split_schedule_id(&schedule.id);
        let live = u64::from(schedule.deleted.is_none());
        self.add(app.as_bytes(), SCHEDULES, live);
    }

    /// A row that cannot be decoded is left out, which upsets the balance.
    pub fn subtract_row(&mut self, key: &[u8], value: &[u8]) {
        if let Some(app) = CatalogSection::TaskCounts.rest(key) {
            let counts: [u64; 8] = decode_value(value).unwrap_or_default();
            for (stage, count) in (0..).zip(counts) {
                self.add(app, stage, count.wrapping_neg());
            }
        } else if let Some(app) = CatalogSection::ScheduleCounts.rest(key) {
            let count: u64 = decode_value(value).unwrap_or_default();
            self.add(app, SCHEDULES, count.wrapping_neg());
        } else if let Some(id) = CatalogSection::Flows.rest(key).and_then(decode_flow_id)
            && let Some(row) = decode_value::<FlowRow>(value)
        {
            self.add_to_flow(id, row.waiting.wrapping_neg(), row.backlog.wrapping_neg());
        }
    }

    pub fn is_even(&self) -> bool {
        self.0 == 0
    }

    fn add_to_flow(&mut self, id: FlowId, waiting: u64, backlog: u64) {
        self.add(&id.0.to_be_bytes(), WAITING, waiting);
        self.add(&id.0.to_be_bytes(), BACKLOG, backlog);
    }

    fn add(&mut self, name: &[u8], counter: u64, count: u64) {
        let hash = xxh3_64_with_seed(name, counter);
        self.0 = self.0.wrapping_add(hash.wrapping_mul(count));
    }
}
