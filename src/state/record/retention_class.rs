//! The classes of finished tasks, which are kept for different times.

use crate::model::Stage;

/// The retention class of a finished task. Dead tasks are kept longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RetentionClass {
    /// Done or cancelled.
    Finished = 0,
    Dead = 1,
}

impl RetentionClass {
    pub(crate) fn of(stage: Stage) -> Option<RetentionClass> {
        match stage {
            Stage::Done | Stage::Cancelled => Some(RetentionClass::Finished),
            Stage::Dead => Some(RetentionClass::Dead),
            _ => None,
        }
    }
}
