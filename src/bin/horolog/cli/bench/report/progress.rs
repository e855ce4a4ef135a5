//! A terminal progress bar that shows the current measurement.

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use std::io::IsTerminal as _;
use std::time::Duration;

/// Redraw interval; long, so that drawing does not disturb the measurement.
const TICK: Duration = Duration::from_millis(500);

/// A progress bar with one step per measurement.
pub struct BenchProgress(ProgressBar);

impl BenchProgress {
    pub fn new() -> BenchProgress {
        let target = if std::io::stderr().is_terminal() {
            ProgressDrawTarget::stderr()
        } else {
            ProgressDrawTarget::hidden()
        };
        let bar = ProgressBar::with_draw_target(Some(0), target);
        let style = ProgressStyle::with_template("[{elapsed_precise}] {bar:24} {pos}/{len} {msg}");
        bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        bar.enable_steady_tick(TICK);
        BenchProgress(bar)
    }

    /// Adds `steps` to the total.
    pub fn add_steps(&self, steps: usize) {
        self.0.inc_length(steps as u64);
    }

    /// Starts the next step.
    pub fn step(&self, label: impl Into<String>) {
        self.0.set_message(label.into());
        self.0.inc(1);
    }
}

impl Drop for BenchProgress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
