//! Full-size, long-running tests of schedules: thousands of schedules, a ten-minute outage, and DST
//! transitions.
//!
//! Each test takes minutes and is ignored by default; `schedules` has small equivalents. `just
//! endurance` runs them all and prints their measurements, and `just endurance long_outage` runs
//! one.

mod dst_table_parser;
mod dst_transitions;
mod long_outage;
mod many_schedules;
mod schedule_overlap_prevention;
