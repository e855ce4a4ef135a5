//! The outer contract, as a client sees it: every case talks to the real binary over a socket, or
//! runs it as a command, and asserts what comes back.
//!
//! Cases share one node where they can; each has an application of its own, so that they do not
//! see each other. A scripted receiver in this process plays the targets.
#![allow(clippy::disallowed_methods)] // reason: a black-box test lives in real time

mod support;

mod contract {
    pub mod task;

    mod access;
    mod batch;
    mod bulk;
    mod calendars;
    mod callbacks;
    mod caller;
    mod chains;
    mod commands;
    mod complete;
    mod console;
    mod deploy;
    mod dev;
    mod hidden;
    mod history;
    mod hostile;
    mod import;
    mod insight;
    mod lifecycle;
    mod lists;
    mod log;
    mod old;
    mod pages;
    mod past;
    mod pressure;
    mod queues;
    mod revocation;
    mod schedule;
    mod schedule_changes;
    mod schedule_text;
    mod scope;
    mod served;
    mod shards;
    mod shown;
    mod signatures;
    #[cfg(feature = "otlp")]
    mod spans;
    mod stages;
    mod submit;
    mod tls;
    mod tokens;
    mod top;
    mod traces;
    mod unit;
    mod values;
}
