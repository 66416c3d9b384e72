//! Formatting of sentence fragments.

use std::time::Duration;

/// Formats a duration: `12 s`, `4 min`, `3 h`, `2 days`.
pub(super) fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Formats `: text` on one line without control characters; empty if the text is.
pub(crate) fn cause_suffix(text: &str) -> String {
    let is_separator = |character: char| character.is_whitespace() || character.is_control();
    let words: Vec<&str> = text.split(is_separator).filter(|word| !word.is_empty()).collect();
    if words.is_empty() { String::new() } else { format!(": {}", words.join(" ")) }
}
