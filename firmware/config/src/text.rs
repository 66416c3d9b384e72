//! Turns `bramble.toml`, as a text editor saved it, into TOML. Every reader of the file starts here.
//!
//! Line numbers and the contents of strings never change. A line that cannot be read without
//! guessing stays invalid, and its cause is recorded for the error message.

mod encoding;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, ops::Range};

use toml::Table;

use self::encoding::{Char, Encoding, INVALID};
use crate::validation::{BACKSLASH, line_at, redact};

const RICH_TEXT: &str = "the file is rich text (RTF): save bramble.toml as plain text (in \
     TextEdit, choose Format > Make Plain Text)";
const UTF_32: &str = "the file is UTF-32: save bramble.toml as UTF-8";
const FENCE: &str = "Markdown code fence: remove this line";
const BAD_BYTE: &str =
    "invalid byte or control character: retype the line and save bramble.toml as UTF-8";
const CURLY: &str = "ambiguous curly quotes: retype the value in straight quotes, \"like this\", \
     with smart quotes and smart dashes turned off";
const GUESSED: &str = "the secret has non-ASCII characters but is not UTF-8, so reading it as \
     Windows-1252 may be wrong: save bramble.toml as UTF-8";

/// Section names, for recognizing a header with a bad byte.
const SECTIONS: [&str; 9] =
    ["board", "cluster", "network", "wifi", "api", "images", "mqtt", "time", "owner"];
/// Settings that may hold a secret with non-ASCII characters.
const SECRETS: [&str; 3] = ["password", "token", "proxy"];
const DOUBLE_QUOTES: &[char] = &['"', '“', '”', '„', '«', '»'];
const SINGLE_QUOTES: &[char] = &['\'', '‘', '’', '‚'];
/// Characters that an editor with smart punctuation substitutes for typed ones.
const SUBSTITUTES: &str = "“”„«»‘’‚–—…\u{a0}\u{202f}";
const ZERO_WIDTH: &str = "\u{ad}\u{200b}\u{200c}\u{200d}\u{200e}\u{200f}\u{2060}\u{feff}";

/// The file is not valid TOML. The message never contains a value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {cause}")]
pub struct SyntaxError {
    /// The line number, from 1.
    pub line: usize,
    /// The cause and, where known, the fix.
    pub cause: String,
}

/// Converts the contents of a `bramble.toml` to valid TOML without padding, and parses it.
///
/// # Errors
/// If a line is invalid, or can only be read by guessing a secret or a section header.
pub fn parse_file(file: &[u8]) -> Result<(String, Table), SyntaxError> {
    let text = Text::decode(file);
    if let Some(warning) = text.warnings.first() {
        return Err(warning.clone());
    }
    match text.toml.parse::<Table>() {
        Ok(table) => Ok((text.toml, table)),
        Err(error) => {
            let line = line_at(&text.toml, error.span().map_or(0, |span| span.start));
            let cause = text.cause(line).unwrap_or_else(|| redact(error.message()));
            Err(SyntaxError { line, cause })
        }
    }
}

/// A decoded file.
#[derive(Debug, Default)]
pub(crate) struct Text {
    pub(crate) toml: String,
    /// Problems that the TOML parser cannot detect in `toml`.
    pub(crate) warnings: Vec<SyntaxError>,
    /// The likely cause if the parser rejects a line, by line number.
    causes: BTreeMap<usize, &'static str>,
    /// The file offset of each byte of `toml`.
    offsets: Vec<usize>,
    /// The number of complete lines in `toml`.
    lines: usize,
}

impl Text {
    pub(crate) fn decode(file: &[u8]) -> Self {
        let mut text = Self::default();
        let chars = Encoding::of(file).decode(file);
        let start = chars.iter().map(|it| it.value).skip_while(|it| is_blank(*it));
        if start.take(5).eq("{\\rtf".chars()) {
            text.warn(RICH_TEXT);
        } else if matches!(file, [0xff, 0xfe, 0, 0, 1..=0xff, 0, ..] | [0, 0, 0xfe, 0xff, ..]) {
            text.warn(UTF_32);
        } else {
            let mut rest = &chars[..];
            while !rest.is_empty() {
                rest = &rest[text.token(rest)..];
            }
        }
        text
    }

    /// Why the parser rejected a line, if decoding found a cause.
    pub(crate) fn cause(&self, line: usize) -> Option<String> {
        self.causes.get(&line).map(|cause| (*cause).to_owned())
    }

    /// `file` with the ASCII text `value` in place of `span` of the TOML. No other byte changes.
    pub(crate) fn splice(&self, file: &[u8], span: Range<usize>, value: &str) -> Option<Vec<u8>> {
        let (start, end) = (*self.offsets.get(span.start)?, *self.offsets.get(span.end)?);
        let encoding = Encoding::of(file);
        let mut value = encoding.encode(value);
        // A file on a card cannot shrink, and its single-byte padding is not valid UTF-16.
        while encoding != Encoding::Bytes && start + value.len() < end {
            value.extend(encoding.encode(" "));
        }
        Some([file.get(..start)?, &value, file.get(end..)?].concat())
    }

    /// Converts the comment, string or character at the start of `rest`, and returns its length.
    fn token(&mut self, rest: &[Char]) -> usize {
        let first = rest[0];
        if self.is_at_line_start()
            && let Some((header, length)) = damaged_header(line(rest))
        {
            self.warn(BAD_BYTE);
            header.chars().for_each(|value| self.push(Char { value, ..first }));
            return length;
        }
        match first.value {
            '#' => {
                for &it in line(rest) {
                    let value = if is_control(it.value) { '\u{fffd}' } else { it.value };
                    self.push(Char { value, ..it });
                }
                return line(rest).len();
            }
            value if DOUBLE_QUOTES.contains(&value) => return self.string(rest, DOUBLE_QUOTES),
            value if SINGLE_QUOTES.contains(&value) => return self.string(rest, SINGLE_QUOTES),
            value if ZERO_WIDTH.contains(value) => {}
            value if !value.is_ascii() && value.is_whitespace() => {
                self.push(Char { value: ' ', ..first });
            }
            _ => {
                if first.is_guess {
                    self.blame(BAD_BYTE);
                } else if self.is_at_line_start() && rest.iter().take(3).all(|it| it.value == '`') {
                    self.blame(FENCE);
                }
                self.push(first);
            }
        }
        1
    }

    /// Converts the string at the start of `rest`, and returns its length. `quotes` are its
    /// possible delimiters, the straight one first.
    fn string(&mut self, rest: &[Char], quotes: &[char]) -> usize {
        let straight = quotes[0];
        let is_secret = self.toml.trim_end().strip_suffix('=').is_some_and(|key| {
            SECRETS.iter().any(|name| key.trim_end_matches([' ', '\t', '"', '\'']).ends_with(name))
        });
        let exact = straight_length(rest, straight);
        let found = exact.or_else(|| curly_length(line(rest), quotes, is_secret));
        let mut string = rest[..found.unwrap_or_else(|| line(rest).len())].to_vec();
        if let Some(length) = found {
            (string[0].value, string[length - 1].value) = (straight, straight);
            if is_secret && string[1..length - 1].iter().any(|it| it.is_guess) {
                self.warn(GUESSED);
            }
        }
        let literal: String = string.iter().map(|it| it.value).collect();
        let has_backslash = straight == '"' && literal.contains('\\');
        let is_invalid = || format!("x = {literal}").parse::<Table>().is_err();
        if literal.contains(is_control) {
            self.blame(BAD_BYTE);
        } else if has_backslash && is_invalid() {
            self.blame(BACKSLASH);
        } else if literal.contains(is_curly) {
            self.blame(CURLY);
        }
        string.iter().for_each(|it| self.push(*it));
        string.len()
    }

    fn is_at_line_start(&self) -> bool {
        self.toml.is_empty() || self.toml.ends_with('\n')
    }

    fn push(&mut self, it: Char) {
        if is_control(it.value) {
            self.blame(BAD_BYTE);
        }
        self.toml.push(it.value);
        self.offsets.resize(self.toml.len(), it.offset);
        self.lines += usize::from(it.value == '\n');
    }

    fn blame(&mut self, cause: &'static str) {
        self.causes.entry(self.lines + 1).or_insert(cause);
    }

    fn warn(&mut self, cause: &str) {
        self.warnings.push(SyntaxError { line: self.lines + 1, cause: cause.to_owned() });
    }
}

fn is_control(value: char) -> bool {
    value.is_ascii_control() && !matches!(value, '\t' | '\r' | '\n')
}

fn is_blank(value: char) -> bool {
    value.is_whitespace() || ZERO_WIDTH.contains(value)
}

fn is_curly(value: char) -> bool {
    !value.is_ascii() && (DOUBLE_QUOTES.contains(&value) || SINGLE_QUOTES.contains(&value))
}

/// The characters before the next line ending.
fn line(rest: &[Char]) -> &[Char] {
    rest.split(|it| matches!(it.value, '\r' | '\n')).next().unwrap_or_default()
}

/// The positions after the opening delimiter that a backslash does not escape.
fn unescaped(chars: &[Char], straight: char) -> impl Iterator<Item = usize> {
    let mut is_escaped = false;
    (1..chars.len()).filter(move |at| {
        let was_escaped = is_escaped;
        is_escaped = !was_escaped && straight == '"' && chars[*at].value == '\\';
        !was_escaped
    })
}

/// The length of the string at the start of `rest`, if it is delimited as TOML requires.
fn straight_length(rest: &[Char], straight: char) -> Option<usize> {
    let run = |at: usize| rest[at..].iter().take(5).take_while(|it| it.value == straight).count();
    match run(0) {
        0 => None,
        1 | 2 => unescaped(line(rest), straight).find(|at| run(*at) > 0).map(|at| at + 1),
        _ => unescaped(rest, straight).find(|at| *at > 2 && run(*at) > 2).map(|at| at + run(at)),
    }
}

/// The length of the string at the start of `line`, if it has a curly delimiter and is unambiguous.
fn curly_length(line: &[Char], quotes: &[char], is_secret: bool) -> Option<usize> {
    let is_quote = |it: &Char| quotes.contains(&it.value);
    let end = unescaped(line, quotes[0]).filter(|at| is_quote(&line[*at])).find(|at| {
        let next = line[at + 1..].iter().find(|it| !is_blank(it.value));
        next.is_none_or(|it| "#,]}=".contains(it.value))
    })?;
    let is_altered = line[1..end].iter().any(|it| SUBSTITUTES.contains(it.value));
    let may_end_later = line[end + 1..].iter().filter(|it| is_quote(it)).count() % 2 == 1;
    (!is_secret || !(is_altered || may_end_later)).then_some(end + 1)
}

/// The section header that `line` is except for one bad byte, and its length in `line`. An
/// unrecognized header would lose the section's settings, or add them to the previous section.
fn damaged_header(line: &[Char]) -> Option<(String, usize)> {
    let code = line.split(|it| it.value == '#').next()?;
    let is_bad = |it: &Char| it.value == INVALID || it.is_guess;
    let visible = || code.iter().filter(|it| !is_blank(it.value));
    let bad = visible().position(is_bad)?;
    let text = |chars: &mut dyn Iterator<Item = &Char>| chars.map(|it| it.value).collect();
    let before: String = text(&mut visible().take(bad));
    let after: String = text(&mut visible().skip(bad + 1));
    let header = SECTIONS.iter().map(|name| format!("[{name}]")).find(|header| {
        let rest = header.strip_prefix(&before).and_then(|rest| rest.strip_suffix(&after));
        rest.is_some_and(|missing| missing.len() <= 1)
    })?;
    Some((header, code.len()))
}
