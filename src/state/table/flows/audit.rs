//! Test-only check that the flows' counts, caches and index agree with the records.

use std::collections::{BTreeMap, BTreeSet};

use super::run_queue::Wakeup;
use crate::model::{RoutingFields, Seq, Stage, Time};
use crate::state::record::flow_index::{FIRST_POSITION, FlowId, Position};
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
            let descriptor = &flows.flows[&slot.flow].descriptor;
            if !descriptor.retired {
                let fields = RoutingFields::of(&task.spec);
                let route = flows.policies.route(&task.key.app, fields.as_ref());
                assert_eq!(*descriptor.group, route.group, "{}", task.key);
                assert!(descriptor.lane.is_none_or(|lane| lane == route.lane));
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
        assert!(flows.flows.keys().eq(expected.keys()), "no flow is empty");
        for (id, expected) in &expected {
            let flow = &flows.flows[id];
            assert_eq!(scan(*id), expected.entries, "{flow:?}");
            assert_eq!(flow.descriptor.waiting, expected.entries.len() as u64);
            assert_eq!(flow.descriptor.backlog, expected.backlog, "{flow:?}");
            assert_eq!(flow.triggered, expected.triggered);
            assert_eq!(flow.holder, expected.holder);
            assert_eq!(flow.in_progress, expected.in_progress);
            assert_eq!(flow.descriptor.retired, flows.retired.contains(id));
            assert!(!flow.is_ordered() || flow.load() <= 1, "{flow:?}");
            assert!(
                flow.wakeup != Wakeup::Task || expected.entries.is_empty(),
                "{flow:?}"
            );
            flow.ahead.audit(expected.entries.keys());
        }
        for (key, group) in &flows.groups {
            let members = || group.members.iter().map(|id| &flows.flows[id]);
            assert!(members().all(|flow| flow.descriptor.group == *key));
            assert_eq!(
                group.backlog,
                members().map(|f| f.descriptor.backlog).sum::<u64>()
            );
            assert_eq!(
                group.active,
                members().filter(|f| !f.triggered.is_empty()).count()
            );
        }
        let all = || flows.flows.values();
        assert_eq!(
            flows.backlog,
            all().map(|f| f.descriptor.backlog).sum::<u64>()
        );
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
}
