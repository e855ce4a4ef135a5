//! Repairs schedules that a leader with a fast clock has planned far into the future, by rewinding
//! the time up to which they count as planned.

use crate::calendar::Plan;
use crate::model::{Ahead, Cause, Fate, Schedule, Span, Time, Version, proof_with};

/// How far ahead of the clock a schedule can have been planned under normal clock skew. Anything
/// further was planned by a wrong clock.
pub(super) const MAX_PLANNED_AHEAD: Span = Span::seconds(5);

/// Summarises the occurrences of schedule `s` that are already planned for times after `now`, as a
/// count and a hash for each version of its definition. Returns `None` if nothing needs to be
/// planned again.
pub(super) fn planned_ahead(s: &Schedule, now: Time) -> Option<Ahead> {
    if !s.is_ahead_of(now.plus(MAX_PLANNED_AHEAD)) {
        return None;
    }
    let taken = |version: &Version| {
        let plan = Plan::from_text(&s.id, &version.definition.plan).ok()?;
        let after = version.from.max(now);
        let end = version
            .until
            .map_or(s.watermark, |until| until.min(s.watermark));
        let count = |(n, proof): (u64, u64), planned| (n + 1, proof_with(proof, planned));
        let (n, proof) = if plan.fixed_delay().is_some() || plan.runs_early() {
            // These occurrences cannot be computed again.
            let entries = s.fires.iter().filter(|fire| {
                (fire.version, fire.cause) == (version.number, Cause::Planned)
                    && fire.fate != Fate::Cancelled
            });
            let planned = entries.map(|fire| fire.planned);
            planned
                .filter(|at| *at > after && *at <= end)
                .fold((0, 0), count)
        } else {
            let all = plan.after(after).without_limit();
            all.take_while(|planned| *planned <= end)
                .fold((0, 0), count)
        };
        Some((version.number, n, proof))
    };
    Some(Ahead {
        id: s.id.clone(),
        born: s.born,
        after: s.watermark,
        taken: s.versions.iter().map(taken).collect::<Option<_>>()?,
    })
}
