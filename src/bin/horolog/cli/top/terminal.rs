//! Terminal control for `top`: alternate screen, raw keyboard input, and restoring the terminal on
//! exit.

use anyhow::{Context as _, Result};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use std::io::{Read as _, Write as _, stdin, stdout};
use std::sync::{Mutex, PoisonError};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc::{Receiver, channel};

use super::render::{RowStyle, ScreenRow, ScreenSize};
use horolog::node::telemetry::in_colour;

/// Switches to the alternate screen, hides the cursor and disables line wrapping.
const ENTER_SCREEN: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l";
const LEAVE_SCREEN: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";
/// Size assumed if the terminal does not report one.
const DEFAULT_SIZE: (u16, u16) = (80, 24);
const CTRL_C: u8 = 3;
const ESCAPE: u8 = 27;

/// The original terminal mode; `Some` while the screen is open. It is global so that the panic hook
/// can restore it.
static SAVED_MODE: Mutex<Option<Option<Termios>>> = Mutex::new(None);

/// A key press or signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TerminalEvent {
    Quit,
    Sort,
    Pause,
    Resized,
}

/// A full-screen terminal session. Restores the terminal when dropped.
pub struct Terminal {
    keys: Receiver<TerminalEvent>,
    resized: Signal,
    stop_signals: [Signal; 3],
}

impl Terminal {
    pub fn open() -> Result<Terminal> {
        let to_stop = [
            SignalKind::interrupt(),
            SignalKind::terminate(),
            SignalKind::hangup(),
        ];
        let [interrupt, terminate, hangup] = to_stop.map(signal);
        let stop_signals = [interrupt?, terminate?, hangup?];
        let resized = signal(SignalKind::window_change())?;
        let previous = SAVED_MODE
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .replace(enable_raw_mode()?);
        if previous.is_none() {
            let hook = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                restore();
                hook(panic);
            }));
        }
        let screen = Terminal {
            keys: spawn_key_reader(),
            resized,
            stop_signals,
        };
        write(ENTER_SCREEN)?;
        Ok(screen)
    }

    pub fn size(&self) -> ScreenSize {
        let size = tcgetwinsize(stdout()).map(|size| (size.ws_col, size.ws_row));
        let size = size
            .ok()
            .filter(|(columns, rows)| *columns > 0 && *rows > 0);
        let (columns, rows) = size.unwrap_or(DEFAULT_SIZE);
        ScreenSize {
            columns,
            rows: Some(rows),
        }
    }

    /// Draws the rows, with the last one at the bottom of the screen.
    pub fn draw(&self, rows: &[ScreenRow]) -> Result<()> {
        let height = usize::from(self.size().rows.unwrap_or(DEFAULT_SIZE.1));
        let Some((last, above)) = rows.split_last() else {
            return Ok(());
        };
        let mut text = "\x1b[H".to_owned();
        for row in above.iter().take(height.saturating_sub(1)) {
            text.push_str(&format!("{}\x1b[K\r\n", styled(row)));
        }
        text.push_str(&format!("\x1b[J\x1b[{height};1H{}\x1b[K", styled(last)));
        write(&text)
    }

    pub async fn next_event(&mut self) -> TerminalEvent {
        let [interrupt, terminate, hangup] = &mut self.stop_signals;
        tokio::select! {
            Some(key) = self.keys.recv() => key,
            _ = self.resized.recv() => TerminalEvent::Resized,
            _ = interrupt.recv() => TerminalEvent::Quit,
            _ = terminate.recv() => TerminalEvent::Quit,
            _ = hangup.recv() => TerminalEvent::Quit,
        }
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore();
    }
}

fn styled(row: &ScreenRow) -> String {
    match row.style {
        _ if !in_colour() => row.text.clone(),
        RowStyle::Plain => row.text.clone(),
        RowStyle::Heading => format!("\x1b[1m{}\x1b[0m", row.text),
        RowStyle::Alarm => format!("\x1b[1;31m{}\x1b[0m", row.text),
    }
}

fn write(text: &str) -> Result<()> {
    let mut stdout = stdout().lock();
    let written = stdout
        .write_all(text.as_bytes())
        .and_then(|()| stdout.flush());
    written.context("cannot write to the terminal")
}

/// Enables raw mode. Returns the previous mode, or `None` if standard input is not a terminal.
fn enable_raw_mode() -> Result<Option<Termios>> {
    let Ok(saved) = tcgetattr(stdin()) else {
        return Ok(None);
    };
    let mut raw = saved.clone();
    raw.make_raw();
    tcsetattr(stdin(), OptionalActions::Now, &raw)
        .context("cannot put the terminal in raw mode")?;
    Ok(Some(saved))
}

/// Restores the terminal. Idempotent.
fn restore() {
    let saved = SAVED_MODE
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .take();
    let Some(saved) = saved else { return };
    let _ = write(LEAVE_SCREEN);
    if let Some(saved) = saved {
        let _ = tcsetattr(stdin(), OptionalActions::Now, &saved);
    }
}

/// Reads key presses on a detached thread and sends them as events.
fn spawn_key_reader() -> Receiver<TerminalEvent> {
    let (sender, keys) = channel(8);
    std::thread::spawn(move || {
        let mut bytes = [0; 64];
        while let Ok(count @ 1..) = stdin().read(&mut bytes) {
            // Match a lone ESC only: arrow keys also start with ESC, and are ignored.
            let event = match &bytes[..count] {
                [b'q' | b'Q' | CTRL_C | ESCAPE] => TerminalEvent::Quit,
                [b's' | b'S'] => TerminalEvent::Sort,
                [b'p' | b'P' | b' '] => TerminalEvent::Pause,
                bytes if bytes.contains(&CTRL_C) => TerminalEvent::Quit,
                _ => continue,
            };
            if sender.blocking_send(event).is_err() {
                return;
            }
        }
    });
    keys
}
