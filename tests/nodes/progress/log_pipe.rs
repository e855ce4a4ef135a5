//! A log collector that can hang, so that a node's writes to standard error block.

use std::fs::File;
use std::io::{PipeReader, PipeWriter, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use crate::support::node_process::Node;

/// Copies a node's standard error to its log file, until it is blocked.
pub struct LogPipe {
    /// Keeps the pipe open once the copying has stopped, so that writes block instead of failing.
    _reader: PipeReader,
    writer: PipeWriter,
    is_blocked: Arc<AtomicBool>,
}

impl LogPipe {
    /// Prepares a node that has not started yet.
    pub fn attach(node: &mut Node) -> LogPipe {
        let (reader, writer) = std::io::pipe().unwrap();
        node.stderr = Some(writer.try_clone().unwrap());
        let is_blocked = Arc::new(AtomicBool::new(false));
        let pipe = LogPipe {
            _reader: reader.try_clone().unwrap(),
            writer,
            is_blocked: is_blocked.clone(),
        };
        let log = node.open_log();
        std::thread::spawn(move || collect(reader, log, &is_blocked));
        pipe
    }

    /// Stops reading and fills the pipe, so that the node's next line already blocks.
    pub fn block(&self) {
        self.is_blocked.store(true, SeqCst);
        let mut writer = self.writer.try_clone().unwrap();
        // The copy ends with a broken pipe when `self` is dropped.
        std::thread::spawn(move || std::io::copy(&mut std::io::repeat(b'\n'), &mut writer));
    }
}

fn collect(mut reader: PipeReader, mut log: File, is_blocked: &AtomicBool) {
    let mut buffer = [0; 4_096];
    while let Ok(length @ 1..) = reader.read(&mut buffer)
        && !is_blocked.load(SeqCst)
    {
        log.write_all(&buffer[..length]).unwrap();
    }
}
