//! The hook through which workers' attempts become tracing spans.

use super::GrantedTask;
use crate::model::{AttemptEnd, Fence, Task, Work};

pub trait AttemptTracer: Send + Sync {
    /// Returns the `traceparent` for the worker that leases a task.
    fn traceparent(&self, granted: &GrantedTask, work: &Work) -> Option<String>;

    /// Called once an attempt's outcome is committed. `error_type` classifies a failure.
    fn attempt_ended(&self, task: &Task, fence: Fence, end: &AttemptEnd, error_type: &str);
}
