//! Schedules: their definitions and versions, their ledger, and the proof that it is whole.

pub(crate) mod audit;
pub(crate) mod bulk;
pub(crate) mod calendars;
pub(crate) mod coming;
pub(crate) mod define;
pub(crate) mod dto;
pub(crate) mod fires;
mod id;
pub(crate) mod next;
pub(crate) mod observed;
pub(crate) mod patch;
pub(crate) mod plan;
pub(crate) mod run;
pub(crate) mod schedule;
pub(crate) mod target;
pub(crate) mod view;
