//! Raw mode and the alternate screen.

use std::{
    io::{self, Stdout, stdout},
    panic, thread,
};

use ratatui_core::{buffer::Buffer, terminal};
use ratatui_crossterm::{
    CrosstermBackend,
    crossterm::{
        cursor::Show,
        event::{self, Event},
        execute,
        terminal::{EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode},
    },
};
use tokio::sync::mpsc;

/// Capacity of the input queue.
const KEYS_MAX: usize = 64;

/// Restores the terminal on drop.
#[derive(Debug)]
pub(super) struct Terminal(terminal::Terminal<CrosstermBackend<Stdout>>);

impl Terminal {
    pub(super) fn open() -> io::Result<Self> {
        let report = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            restore();
            report(panic);
        }));
        enable_raw_mode()?;
        let opened = execute!(stdout(), EnterAlternateScreen)
            .and_then(|()| terminal::Terminal::new(CrosstermBackend::new(stdout())));
        opened.map(Self).inspect_err(|_| restore())
    }

    /// Redraws, writing only changed cells.
    pub(super) fn draw(&mut self, draw: impl FnOnce(&mut Buffer)) -> io::Result<()> {
        self.0.draw(|frame| draw(frame.buffer_mut())).map(drop)
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore();
    }
}

/// Errors are ignored because there is no way to recover.
fn restore() {
    let _ = disable_raw_mode();
    let _ = execute!(stdout(), LeaveAlternateScreen, Show);
}

/// Terminal input events. The reader thread blocks until the process exits.
pub(super) fn events() -> mpsc::Receiver<io::Result<Event>> {
    let (sender, events) = mpsc::channel(KEYS_MAX);
    thread::spawn(move || {
        loop {
            let event = event::read();
            let is_closed = event.is_err();
            if sender.blocking_send(event).is_err() || is_closed {
                return;
            }
        }
    });
    events
}
