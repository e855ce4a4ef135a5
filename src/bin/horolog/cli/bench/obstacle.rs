//! What holds up the backlog in the backlog isolation benchmark.

use clap::ValueEnum;

/// The reason why a backlog cannot run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Obstacle {
    /// A receiver that refuses connections. An endpoint is then created over the backlog.
    Receiver,
    /// A paused application.
    Pause,
    /// An endpoint's rate limit.
    Rate,
    /// A queue without workers.
    Queue,
}

impl Obstacle {
    pub const fn description(self) -> &'static str {
        match self {
            Obstacle::Receiver => "a dead receiver",
            Obstacle::Pause => "a pause",
            Obstacle::Rate => "a rate limit",
            Obstacle::Queue => "a queue without workers",
        }
    }
}
