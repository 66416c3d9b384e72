//! The output of a boot phase, for the boot report and the console.

use crate::consoles::Consoles;

/// A phase's summary and health warnings.
#[derive(Debug, Default)]
pub struct PhaseOutput {
    /// An optional summary of its work.
    pub note: Option<String>,
    /// Health warnings for the administrator.
    pub problems: Vec<String>,
}

impl PhaseOutput {
    /// Sets the summary, replacing any earlier one.
    pub(crate) fn set_summary(&mut self, text: impl Into<String>) {
        self.note = Some(text.into()).filter(|text| !text.is_empty());
    }

    /// Adds a health warning.
    pub(crate) fn warn(&mut self, text: impl Into<String>) {
        self.problems.push(text.into());
    }
}

/// Prints a line on the console. A failure is ignored, because there is nowhere to report it.
pub(crate) fn print_console(line: &str) {
    Consoles::print(line);
}
