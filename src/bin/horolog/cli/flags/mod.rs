//! Flags that several commands share, and the rules that hold for every flag of a kind.

pub mod clear;
pub mod duration;
pub mod request;
pub mod retry;
pub mod time;

#[cfg(test)]
mod tests;
