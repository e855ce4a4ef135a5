//! The state that all console pages of a node share.

use axum::Router;
use std::sync::Arc;

use crate::model::Clock;

/// State shared by all console pages of a node.
pub struct ConsoleState {
    pub api: Router,
    pub clock: Arc<dyn Clock>,
    pub names: Vec<String>,
    pub https: bool,
}
