//! A line's turn: serves the flows that wait for room or are not in memory
//! (`table/flows/lines.rs`).

use super::flows::TurnSource;
use super::{
    BEHIND_AFTER, CATCH_UP_WITHIN, FAILING_SHARE_MIN, FLOWS_PER_ROUND, Round, SHARE_MIN,
    THROTTLED_DELAY, next_recheck_delay,
};
use crate::capacity::Capacity;
use crate::model::{Span, Time};
use crate::state::apply::State;
use crate::state::record::catalog_key::LinePosition;
use crate::state::record::flow_index::FlowId;
use crate::state::record::flow_row::{LineKind, NEVER};
use crate::state::record::flow_scope::{FlowClass, FlowScope};
use crate::state::store::{StoreResult, corrupt_row};
use crate::state::table::flows::lines::{Line, LineId};
use crate::state::table::flows::room::RoomTier;
use crate::state::table::flows::run_queue::{Wakeup, trigger_time};

/// Maximum number of entries that a line reads or serves in one turn.
const LINE_BATCH: Capacity = Capacity::new("line batch", 64, 1..=4);
/// Reading this many entries costs about as much as a flow's turn.
const SKIPPED_PER_TURN: usize = 8;
/// How far beyond the due entries a line is read, to find out when it next needs a turn.
const LOOKAHEAD: Span = Span::minutes(1);

/// The state of one turn.
struct Turn<'a> {
    id: &'a LineId,
    line: &'a mut Line,
    /// The latest time of the entries to serve.
    until: Time,
    /// How many more children may be served.
    quota: usize,
    /// The size of the round at which the lines have had their share.
    end: usize,
    /// Whether the last flow has to wait for other flows, as the next ones probably would.
    is_held_up: bool,
}

impl Turn<'_> {
    fn may_continue(&self, round: &Round) -> bool {
        self.quota > 0 && !self.is_held_up && round.tasks.len() < self.end
    }
}

impl State {
    /// Gives lines their turns, until they have added `max` tasks to the round.
    pub(super) fn plan_lines(&mut self, round: &mut Round, max: usize) -> StoreResult<()> {
        let steps_max = FLOWS_PER_ROUND.get();
        self.table.flows.open_root_lines();
        self.table.flows.lines.expire(round.limits.now, steps_max);
        let end = round.tasks.len() + max;
        let served = round.served.len();
        let mut turns = 0;
        while round.tasks.len() < end
            && turns + round.served.len() - served < steps_max
            && let Some((id, mut line)) = self.table.flows.lines.take_turn()
        {
            let (wakeup, read) = self.plan_line(&id, &mut line, round, end)?;
            self.table.flows.lines.put_back(id, line, wakeup);
            turns += 1 + read / SKIPPED_PER_TURN;
        }
        for id in round.postponed_lines.drain(..) {
            self.table.flows.lines.set_wakeup(id, Wakeup::Turn);
        }
        Ok(())
    }

    /// Returns what the line waits for next, and how many entries it has read.
    fn plan_line(
        &mut self,
        id: &LineId,
        line: &mut Line,
        round: &mut Round,
        end: usize,
    ) -> StoreResult<(Wakeup, usize)> {
        let (scope, kind) = id;
        let now = round.limits.now;
        let flows = &self.table.flows;
        let is_retired = flows.is_retired_scope(scope);
        // The end of a pause and a change of policy both rewind the lines.
        if !is_retired && (*kind == LineKind::Blocked || self.is_scope_paused(scope)) {
            return Ok((Wakeup::Task, 0));
        }
        if line.cursor == Some(LinePosition::default()) {
            let first = self.table.catalog().scope(scope)?.first[*kind as usize];
            line.cursor = first.map(LinePosition::before);
        }
        let free = if round.limits.throttled {
            0
        } else if is_retired {
            usize::MAX
        } else {
            flows.room.free(scope, RoomTier::InLine)
        };
        let activated = round.activated;
        let moves_all = is_retired && flows.reindexed_until <= now;
        let mut turn = Turn {
            id,
            line,
            until: if moves_all { NEVER } else { round.until },
            quota: free.saturating_sub(activated).min(LINE_BATCH.get()),
            end,
            is_held_up: false,
        };
        let has_stored = turn.line.has_stored(turn.until);
        let is_turn_of_stored = has_stored && turn.line.served_waiting;
        let serves_waiting = !is_turn_of_stored && !turn.line.waiting.is_empty();
        let mut read = 0;
        if turn.quota > 0 {
            turn.line.served_waiting = serves_waiting;
            if serves_waiting {
                self.serve_waiting(&mut turn, round)?;
            } else if has_stored {
                read = self.serve_stored(&mut turn, round)?;
            }
        }
        let is_blocked = free == 0 || turn.is_held_up;
        let is_round_full = !is_blocked && free <= activated;
        let is_behind = line.has_stored(if is_blocked { round.until } else { now });
        if is_behind && line.ahead <= round.until {
            self.read_on_time(id, line, round)?;
        }
        if is_round_full {
            round.postponed_lines.push(id.clone());
            return Ok((Wakeup::Task, read));
        }
        Ok((
            self.line_wakeup(line, (is_retired, is_blocked), round),
            read,
        ))
    }

    fn is_scope_paused(&self, scope: &FlowScope) -> bool {
        match scope {
            FlowScope::Group(group) if group.key.class() == FlowClass::Internal => false,
            FlowScope::Group(group) => self.is_group_paused(&group.key),
            FlowScope::App(FlowClass::Internal, app) => self.is_held_by_restore(app),
            FlowScope::App(_, app) => self.paused(app).is_some(),
            FlowScope::Queue(..) | FlowScope::Class(_) => false,
        }
    }

    fn serve_waiting(&mut self, turn: &mut Turn<'_>, round: &mut Round) -> StoreResult<()> {
        while turn.may_continue(round)
            && let Some(id) = turn.line.waiting.pop_front()
        {
            let flow = self.table.flows.flows.get_mut(&id);
            if let Some(flow) = flow.filter(|flow| flow.wakeup == Wakeup::Room) {
                flow.wakeup = Wakeup::Task;
                self.serve_in_line(id, turn, round)?;
            }
        }
        Ok(())
    }

    /// Returns the number of entries read.
    fn serve_stored(&mut self, turn: &mut Turn<'_>, round: &mut Round) -> StoreResult<usize> {
        let (scope, kind) = turn.id;
        let Some(from) = turn.line.cursor.take() else {
            return Ok(0);
        };
        let batch = LINE_BATCH.get();
        let read_until = Time(turn.until.0.saturating_add(LOOKAHEAD.0));
        let entries = (self.table.catalog()).line((scope, *kind), &from, read_until, batch + 1)?;
        let read = entries.len();
        for (n, entry) in entries.into_iter().enumerate() {
            if n == batch || entry.at > turn.until || !turn.may_continue(round) {
                turn.line.cursor = Some(entry);
                return Ok(read);
            }
            if let FlowScope::Group(_) = scope {
                let id = entry.flow().ok_or_else(corrupt_row)?;
                if self.table.read_flow(id)?.is_some() {
                    self.serve_in_line(id, turn, round)?;
                }
            } else {
                let child = entry.scope().ok_or_else(corrupt_row)?;
                self.table.flows.lines.open((child, *kind), entry.at);
                turn.quota -= 1;
            }
        }
        let next = read_until.0.checked_add(1);
        turn.line.cursor = next.map(|at| LinePosition::before(Time(at)));
        Ok(read)
    }

    fn serve_in_line(
        &mut self,
        id: FlowId,
        turn: &mut Turn<'_>,
        round: &mut Round,
    ) -> StoreResult<()> {
        let now = round.limits.now;
        let flows = &mut self.table.flows;
        let mut share = SHARE_MIN;
        if let Some(flow) = flows.flows.get_mut(&id) {
            if flow.history.failures.is_failing {
                share = FAILING_SHARE_MIN;
            }
            flows.room.on_line_moved(&flow.group());
            if (flow.ahead.lower_bound()).is_some_and(|(at, _)| now.since(at) > THROTTLED_DELAY) {
                flow.history.limited_until = now;
            }
        }
        let max = share.min(turn.end - round.tasks.len());
        self.serve_flow((id, TurnSource::Line), round, max)?;
        turn.quota -= 1;
        let flow = self.table.flows.flows.get(&id);
        turn.is_held_up = flow.is_some_and(|flow| flow.history.recheck_delay > Span::ZERO);
        Ok(())
    }

    /// Reads the first entries of a line that is behind, among those that may still pass it. They then
    /// take their turns in the run queue. The limit keeps a herd from doing the same.
    fn read_on_time(&mut self, id: &LineId, line: &mut Line, round: &Round) -> StoreResult<()> {
        let (scope, kind) = id;
        let now = round.limits.now;
        let earliest = line
            .ahead
            .max(Time(now.0.saturating_sub(CATCH_UP_WITHIN.0)));
        let from = LinePosition::before(earliest);
        let read_until = round.until.plus(LOOKAHEAD);
        let batch = LINE_BATCH.get();
        let entries = (self.table.catalog()).line((scope, *kind), &from, read_until, batch)?;
        let due = entries.partition_point(|entry| entry.at <= round.until);
        line.ahead = match entries.get(due) {
            Some(next) => next.at,
            None if due < batch => read_until,
            // Skip the rest of a herd that is due at one instant.
            None if entries[0].at == entries[due - 1].at && due > 1 => Time(entries[0].at.0 + 1),
            None if now.since(earliest) > BEHIND_AFTER => now,
            None => Time(round.until.0 + 1),
        };
        for entry in &entries[..due] {
            if let FlowScope::Group(_) = scope {
                (self.table).prefetch_flow(entry.flow().ok_or_else(corrupt_row)?)?;
            } else {
                let child = entry.scope().ok_or_else(corrupt_row)?;
                self.table.flows.lines.open((child, *kind), entry.at);
            }
        }
        Ok(())
    }

    fn line_wakeup(
        &self,
        line: &mut Line,
        (is_retired, is_blocked): (bool, bool),
        round: &Round,
    ) -> Wakeup {
        let now = round.limits.now;
        let stored = line.cursor.as_ref().map(|next| trigger_time(next.at));
        let moving = stored
            .filter(|_| is_retired)
            .map(|_| self.table.flows.reindexed_until);
        let waiting = (!line.waiting.is_empty()).then_some(now);
        let Some(at) = [stored, moving, waiting].into_iter().flatten().min() else {
            return Wakeup::Task;
        };
        if at > now || !is_blocked {
            line.recheck_delay = Span::ZERO;
            return if at > now {
                Wakeup::Time(at)
            } else {
                Wakeup::Turn
            };
        }
        line.recheck_delay = if round.limits.throttled {
            THROTTLED_DELAY
        } else {
            next_recheck_delay(line.recheck_delay)
        };
        let on_time = line
            .has_stored(round.until)
            .then(|| trigger_time(line.ahead));
        let recheck = now.plus(line.recheck_delay);
        Wakeup::Time(on_time.map_or(recheck, |at| at.min(recheck)))
    }
}
