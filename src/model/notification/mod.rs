//! Notifications: the rules, what is known about each rule's tasks, and the messages.

pub mod alert;
pub mod message;
pub mod rule;
pub mod rule_id;
pub mod status;
pub mod streak;
pub mod subject;
pub mod template;
