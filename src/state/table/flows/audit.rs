//! Test-only check that the flows' counts, caches and index agree with the records.

use std::collections::{BTreeMap, BTreeSet};

use super::Flow;
use super::run_queue::Wakeup;
use crate::model::{RoutingFields, Seq, Stage, Time};
use crate::state::record::flow_index::{FIRST_POSITION, FlowId, Position};
use crate::state::record::flow_row::FlowRow;
use crate::state::record::flow_scope::{FlowScope, FlowTotals};
use crate::state::table::Table;

#[derive(Default)]
struct Expected {
    entries: BTreeMap<Position, u64>,
    backlog: u64,
    triggered: BTreeSet<Position>,
    in_progress: usize,
    holder: Option<Seq>,
}

impl Table {
    /// Returns all flows, in memory or not, without their heads.
    pub(crate) fn all_flows(&self) -> BTreeMap<FlowId, FlowRow> {
        let stored = self.catalog().all_flows().unwrap().into_iter();
        let stored = stored.filter(|(id, _)| self.is_only_stored(*id));
        let stored = stored.map(|(id, row)| (id, FlowRow { head: None, ..row }));
        let resident = self.flows.flows.iter();
        stored
            .chain(resident.map(|(id, flow)| (*id, flow.to_row())))
            .collect()
    }

    /// Returns the totals of every scope that has flows.
    pub(crate) fn all_totals(&self) -> BTreeMap<FlowScope, FlowTotals> {
        let mut totals = BTreeMap::<_, FlowTotals>::new();
        for row in self.all_flows().into_values() {
            for scope in row.group.scopes() {
                let sum = totals.entry(scope).or_default();
                sum.flows += 1;
                sum.waiting += row.waiting as i64;
                sum.backlog += row.backlog as i64;
            }
        }
        totals
    }

    /// Evicts all flows that need not be in memory.
    pub(crate) fn evict_all_flows(&mut self) {
        for id in Vec::from_iter(self.flows.flows.keys().copied()) {
            self.evict_flow(id);
        }
    }

    /// Panics if the flows disagree with the records.
    pub(crate) fn audit_flows(&self) {
        let flows = &self.flows;
        let mut expected: BTreeMap<FlowId, Expected> = BTreeMap::new();
        let mut unassigned = BTreeSet::new();
        let mut unassigned_triggered = 0;
        for (record, _) in self.all() {
            let task = &record.task;
            assert_eq!(
                flows.superseded.contains(&(task.at, task.seq)),
                record.is_superseded()
            );
            assert_eq!(record.work().holds_key, record.held_flow().is_some());
            let Some(slot) = record.extras.slot else {
                unassigned.extend(task.stage.is_waiting().then_some((task.at, task.seq)));
                unassigned_triggered += usize::from(task.stage == Stage::Triggered);
                continue;
            };
            assert!(
                flows.enabled && (!task.stage.is_final() || record.work().holds_key),
                "{task:?}"
            );
            let descriptor = self.with_flow(slot.flow, |flow| flow.descriptor.clone());
            let descriptor = descriptor.unwrap().unwrap();
            if !descriptor.retired {
                let fields = RoutingFields::of(&task.spec);
                let route = flows.policies.route(&task.key.app, fields.as_ref());
                assert_eq!(*descriptor.group, route.group, "{}", task.key);
                let lanes = [Some(route.lane), flows.bucket_lane(&route)];
                let retry_lanes = lanes.map(|lane| flows.paired_lane(&route.group, lane?));
                assert!(
                    descriptor.lane.is_none()
                        || lanes.contains(&descriptor.lane)
                        || retry_lanes.contains(&descriptor.lane)
                );
            }
            for ((flow, position), value) in record.flow_entries() {
                let entries = &mut expected.entry(flow).or_default().entries;
                entries.insert(position, value);
            }
            let own = expected.entry(slot.flow).or_default();
            own.backlog += u64::from(record.is_backlogged(flows.watermark));
            if record.held_flow().is_some() {
                assert_eq!(own.holder.replace(task.seq), None, "one holder per flow");
            }
            match task.stage {
                Stage::Dead => {}
                Stage::Triggered => drop(own.triggered.insert((task.at, task.seq))),
                Stage::Running | Stage::Accepted => own.in_progress += 1,
                _ if record.is_backlogged(flows.watermark) => {}
                _ => assert!(flows.next_uncounted.is_some_and(|at| at <= task.at)),
            }
        }

        let scan = |id| -> BTreeMap<Position, u64> {
            let entries = self.scan_flow(id, FIRST_POSITION, Time(u64::MAX), 1 << 20);
            entries.unwrap().into_iter().collect()
        };
        let by_time = expected.remove(&FlowId::BY_TIME).unwrap_or_default();
        assert_eq!(scan(FlowId::BY_TIME), by_time.entries);
        let rows = self.all_flows();
        assert!(rows.keys().eq(expected.keys()), "no flow is empty");
        for (id, expected) in &expected {
            let check = |flow: &Flow| {
                assert_eq!(scan(*id), expected.entries, "{flow:?}");
                assert_eq!(flow.descriptor.waiting, expected.entries.len() as u64);
                assert_eq!(flow.descriptor.backlog, expected.backlog, "{flow:?}");
                assert_eq!(flow.triggered, expected.triggered);
                assert_eq!(flow.holder.map(|holder| holder.seq), expected.holder);
                assert_eq!(flow.in_progress, expected.in_progress);
                assert!(!flow.is_ordered() || flow.load() <= 1, "{flow:?}");
                flow.ahead.audit(expected.entries.keys());
            };
            self.with_flow(*id, check).unwrap().unwrap();
        }
        for (id, flow) in &flows.flows {
            assert_eq!(flow.descriptor.retired, flows.retired.contains(id));
            let is_waiting = flow.descriptor.waiting > 0;
            assert!(flow.wakeup != Wakeup::Task || !is_waiting, "{flow:?}");
        }
        self.audit_scopes(&rows);
        let all = || flows.flows.values();
        assert_eq!(
            flows.triggered,
            all().map(|f| f.triggered.len()).sum::<usize>()
        );
        assert_eq!(
            flows.triggered,
            flows.triggered_by_app.values().sum::<usize>()
        );
        assert_eq!(
            flows.cache.entries,
            all().map(|f| f.ahead.len()).sum::<usize>()
        );
        assert_eq!(flows.unassigned.triggered, unassigned_triggered);
        if flows.enabled {
            flows.unassigned.ahead.audit(unassigned.iter());
        }
    }

    fn audit_scopes(&self, rows: &BTreeMap<FlowId, FlowRow>) {
        let flows = &self.flows;
        let overflows = rows.values().filter(|row| row.lane.is_none());
        assert_eq!(flows.count, rows.len() as u64);
        assert_eq!(flows.overflows, overflows.count() as u64);
        assert_eq!(
            flows.backlog,
            rows.values().map(|row| row.backlog).sum::<u64>()
        );
        let mut active = BTreeMap::<FlowScope, usize>::new();
        for flow in flows.flows.values().filter(|flow| flow.is_active()) {
            (flow.group().scopes()).for_each(|scope| *active.entry(scope).or_default() += 1);
        }
        for (scope, totals) in self.all_totals() {
            assert_eq!(self.flow_totals(&scope).unwrap(), totals, "{scope:?}");
            assert_eq!(
                flows.room.active(&scope),
                active.get(&scope).copied().unwrap_or(0)
            );
        }
        for row in rows.values().filter(|_| flows.has_rows()) {
            let scope = row.group.policy_scope();
            let is_listed = flows.retired_scopes.iter().any(|listed| *listed == scope);
            assert_eq!(flows.is_retired(&row.group), is_listed, "{scope:?}");
        }
    }
}
