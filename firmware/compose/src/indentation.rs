//! Compose's YAML parser ignores indentation inside brackets and quotes; the standard does not.
//! Leading spaces have no meaning there, so the offending lines are indented until the text parses.

use std::borrow::Cow;

use saphyr_parser::Parser;

/// The bytes that all attempts may parse together.
const BUDGET: usize = 4 << 20;

/// The text with the same lines and meaning, or the text itself if it has another error.
pub(crate) fn repaired(original: &str) -> Cow<'_, str> {
    let (mut text, mut parsed) = (Cow::Borrowed(original), 0);
    while parsed < BUDGET {
        parsed += text.len();
        let Some(error) = Parser::new_from_str(&text).find_map(Result::err) else { return text };
        let (first, column) = (error.marker().line().saturating_sub(1), error.marker().col());
        let mut lines: Vec<&str> = text.split_inclusive('\n').collect();
        let is_shallow =
            |line: &str| line.find(|it: char| !it.is_whitespace()).is_some_and(|at| at < column);
        let offending = match error.info() {
            "invalid indentation" | "invalid indentation in flow construct" => Some(first),
            // The marker is at the opening quote.
            "invalid indentation in quoted scalar" => {
                (first + 1..lines.len()).find(|at| is_shallow(lines[*at]))
            }
            _ => None,
        };
        let Some(line) = offending.and_then(|at| lines.get_mut(at)) else { break };
        let indented = " ".repeat(column + 8) + line;
        *line = &indented;
        text = Cow::Owned(lines.concat());
    }
    Cow::Borrowed(original)
}
