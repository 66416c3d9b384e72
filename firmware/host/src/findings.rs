//! What a phase of the boot has to say: in the boot's report, and on the console at once.

use crate::consoles::Consoles;

/// What a phase did and what it found wrong.
#[derive(Debug, Default)]
pub struct Findings {
    /// What was done, if that is worth saying.
    pub note: Option<String>,
    /// Sentences for the owner.
    pub problems: Vec<String>,
}

impl Findings {
    /// Says what was done; the last one said stands.
    pub(crate) fn note(&mut self, text: impl Into<String>) {
        self.note = Some(text.into()).filter(|text| !text.is_empty());
    }

    /// Says what is wrong, to the owner of the board.
    pub(crate) fn problem(&mut self, text: impl Into<String>) {
        self.problems.push(text.into());
    }
}

/// A line on the console. One that cannot be written is lost: there is nobody to tell.
pub(crate) fn say(line: &str) {
    Consoles::print(line);
}
