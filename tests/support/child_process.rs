//! Child processes that do not outlive their test.

use std::io;
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command};

/// A child process that is killed on drop. A plain [`Child`] survives a failed test and keeps the
/// test runner's output pipe open, which blocks whatever reads that pipe.
pub struct Process(Child);

pub trait SpawnGuarded {
    /// Like [`Command::spawn`], but the child is killed when the handle is dropped.
    fn spawn_guarded(&mut self) -> io::Result<Process>;
}

impl SpawnGuarded for Command {
    fn spawn_guarded(&mut self) -> io::Result<Process> {
        self.spawn().map(Process)
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
