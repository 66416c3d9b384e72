//! Progress bars, shown only on a terminal.

use indicatif::{ProgressBar, ProgressStyle};

/// A bar that counts bytes.
#[derive(Debug)]
pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// A bar for `total` bytes of work, called `label`.
    pub(crate) fn new(label: &str, total: u64) -> Self {
        let bar = ProgressBar::new(total);
        let style = "{msg:24} {bar:32} {bytes:>10} of {total_bytes}";
        if let Ok(style) = ProgressStyle::with_template(style) {
            bar.set_style(style);
        }
        bar.set_message(label.to_owned());
        Self(bar)
    }

    /// A hidden bar.
    #[cfg(test)]
    pub(crate) fn silent() -> Self {
        Self(ProgressBar::hidden())
    }

    /// Advances the bar.
    pub(crate) fn add(&self, bytes: usize) {
        self.0.inc(bytes as u64);
    }

    /// Sets the bar's position.
    pub(crate) fn set(&self, bytes: u64) {
        self.0.set_position(bytes);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
