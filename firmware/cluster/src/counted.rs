//! Pluralized counts.

/// Formats a count with its noun: `1 task`, `3 tasks`.
pub fn counted(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}
