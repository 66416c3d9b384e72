//! Makes text from a node safe to print on a terminal.

/// Escapes control characters except tabs, and the characters that reorder or break a line.
pub(super) fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\t' => escaped.push(character),
            _ if character.is_control() => escaped += &format!("\\x{:02x}", u32::from(character)),
            '\u{61c}'
            | '\u{200e}'
            | '\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2066}'..='\u{2069}' => {
                escaped.extend(character.escape_unicode());
            }
            _ => escaped.push(character),
        }
    }
    escaped
}

/// [`printable`] for several lines, each of which ends with a line break.
pub(super) fn printable_lines(text: &str) -> String {
    text.lines().map(|line| printable(line) + "\n").collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_control_characters_are_escaped() {
        assert_eq!(printable("48 °C\tC:\\ \"ok\""), "48 °C\tC:\\ \"ok\"");
        let hostile = "\x1b]0;x\x07\r\n\x7f\u{9b}\u{202e}";
        assert_eq!(printable(hostile), r"\x1b]0;x\x07\x0d\x0a\x7f\x9b\u{202e}");
    }
}
