//! Variable expansion and quote removal, as Docker applies them before executing an instruction.

use std::{iter::Peekable, str::Chars};

use bramble_units::Pattern;

/// The size limit of a result, equal to Linux's for one argument. It stops exponential growth.
const MAX_TEXT_BYTES: usize = 128 << 10;
/// The maximum nesting depth.
const MAX_DEPTH: usize = 32;
/// The size limit of a value in a pattern operation.
const MAX_PATTERN_BYTES: usize = 256;

/// Variable expansion failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("failed to process `{text}`: {reason}")]
pub struct SubstitutionError {
    /// The text, shortened.
    pub text: String,
    /// The cause.
    pub reason: String,
}

/// Expands variables.
#[derive(Clone, Copy)]
pub(crate) struct Substitution<'a> {
    /// The escape character.
    pub(crate) escape: char,
    /// Looks up a variable.
    pub(crate) value: &'a (dyn Fn(&str) -> Option<String> + Sync),
}

impl Substitution<'_> {
    /// Expands variables and removes quotes.
    pub(crate) fn apply(&self, text: &str) -> Result<String, SubstitutionError> {
        self.read(text, true)
    }

    /// Expands variables, treating quotes as ordinary characters.
    pub(crate) fn apply_plain(&self, text: &str) -> Result<String, SubstitutionError> {
        self.read(text, false)
    }

    fn read(&self, text: &str, has_quotes: bool) -> Result<String, SubstitutionError> {
        let rest = text.chars().peekable();
        let mut reader = Reader { rest, substitution: self, has_quotes, depth: 0 };
        reader
            .read_until(None, false)
            .map_err(|reason| SubstitutionError { text: text.chars().take(200).collect(), reason })
    }
}

struct Reader<'a> {
    rest: Peekable<Chars<'a>>,
    substitution: &'a Substitution<'a>,
    has_quotes: bool,
    depth: usize,
}

impl Reader<'_> {
    /// Reads up to `end` or the end of the input. Patterns keep their escape characters.
    fn read_until(&mut self, end: Option<char>, is_pattern: bool) -> Result<String, String> {
        let mut text = String::new();
        while let Some(character) = self.rest.next() {
            match character {
                _ if Some(character) == end => return Ok(text),
                '\'' if self.has_quotes => self.single_quoted(&mut text)?,
                '"' if self.has_quotes => self.double_quoted(&mut text)?,
                '$' => text.push_str(&self.variable()?),
                _ if character == self.substitution.escape => {
                    if is_pattern {
                        text.push('\\');
                    }
                    text.extend(self.rest.next());
                }
                _ => text.push(character),
            }
            if text.len() > MAX_TEXT_BYTES {
                return Err(format!("the result exceeds {MAX_TEXT_BYTES} bytes"));
            }
        }
        match end {
            Some(end) => Err(format!("syntax error: missing '{end}'")),
            None => Ok(text),
        }
    }

    fn single_quoted(&mut self, text: &mut String) -> Result<(), String> {
        loop {
            match self.rest.next() {
                Some('\'') => return Ok(()),
                Some(character) => text.push(character),
                None => return Err("unterminated single quote".to_owned()),
            }
        }
    }

    fn double_quoted(&mut self, text: &mut String) -> Result<(), String> {
        loop {
            match self.rest.next().ok_or("unterminated double quote")? {
                '"' => return Ok(()),
                '$' => text.push_str(&self.variable()?),
                character if character == self.substitution.escape => {
                    // Only these can be escaped here; before others, the escape character is
                    // literal.
                    let is_escaped = |it: &char| matches!(it, '"' | '$') || *it == character;
                    text.push(self.rest.next_if(is_escaped).unwrap_or(character));
                }
                character => text.push(character),
            }
            if text.len() > MAX_TEXT_BYTES {
                return Err(format!("the result exceeds {MAX_TEXT_BYTES} bytes"));
            }
        }
    }

    /// Parses the variable reference after a `$`.
    fn variable(&mut self) -> Result<String, String> {
        if self.rest.next_if_eq(&'{').is_none() {
            let name = self.name();
            return Ok(if name.is_empty() {
                "$".to_owned()
            } else {
                self.value(&name).unwrap_or_default()
            });
        }
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(format!("substitutions are nested more than {MAX_DEPTH} levels deep"));
        }
        let name = self.name();
        if name.is_empty() {
            return Err("syntax error: bad substitution".to_owned());
        }
        let text = self.apply_modifier(&name)?;
        self.depth -= 1;
        Ok(text)
    }

    /// Parses the modifier after the name in `${name…}`.
    fn apply_modifier(&mut self, name: &str) -> Result<String, String> {
        let is_empty_unset = self.rest.next_if_eq(&':').is_some();
        let value = self.value(name).filter(|value| !(is_empty_unset && value.is_empty()));
        let modifier = self.rest.next().ok_or("syntax error: missing '}'")?;
        match modifier {
            '}' if !is_empty_unset => Ok(value.unwrap_or_default()),
            '-' => self.read_until(Some('}'), false).map(|other| value.unwrap_or(other)),
            '+' => self
                .read_until(Some('}'), false)
                .map(|other| value.map_or_else(String::new, |_| other)),
            '?' => {
                let message = self.read_until(Some('}'), false)?;
                let message = if message.is_empty() { "is not set" } else { &message };
                value.ok_or_else(|| format!("{name}: {message}"))
            }
            '#' | '%' if !is_empty_unset => {
                let is_greedy = self.rest.next_if_eq(&modifier).is_some();
                let pattern = self.read_until(Some('}'), true)?;
                strip_match(&value.unwrap_or_default(), &pattern, modifier == '#', is_greedy)
            }
            '/' if !is_empty_unset => {
                let is_all = self.rest.next_if_eq(&'/').is_some();
                let pattern = self.read_until(Some('/'), true)?;
                let other = self.read_until(Some('}'), false)?;
                replace(&value.unwrap_or_default(), &pattern, &other, is_all)
            }
            _ => Err(format!("unsupported modifier ({modifier}) in substitution")),
        }
    }

    fn value(&self, name: &str) -> Option<String> {
        (self.substitution.value)(name)
    }

    /// Reads a variable name. Shell parameters such as `$1` and `$@` parse as names, and are unset.
    fn name(&mut self) -> String {
        let mut name = String::new();
        if let Some(special) = self.rest.next_if(|it| "@*#?-$!".contains(*it)) {
            return special.to_string();
        }
        let is_number = self.rest.peek().is_some_and(char::is_ascii_digit);
        let is_part = |it: &char| {
            if is_number { it.is_ascii_digit() } else { it.is_alphanumeric() || *it == '_' }
        };
        while let Some(character) = self.rest.next_if(is_part) {
            name.push(character);
        }
        name
    }
}

/// Removes the shortest or longest prefix or suffix that matches a pattern.
fn strip_match(
    value: &str,
    pattern: &str,
    is_start: bool,
    is_greedy: bool,
) -> Result<String, String> {
    let pattern = check(value, pattern)?;
    let ends = || value.char_indices().map(|(index, _)| index).chain([value.len()]);
    let is_match = |index: &usize| {
        let (start, end) = value.split_at(*index);
        pattern.matches(if is_start { start } else { end })
    };
    let index =
        if is_start == is_greedy { ends().rev().find(is_match) } else { ends().find(is_match) };
    Ok(match index {
        Some(index) if is_start => value[index..].to_owned(),
        Some(index) => value[..index].to_owned(),
        None => value.to_owned(),
    })
}

/// Replaces the first match of a pattern, or all matches.
fn replace(value: &str, pattern: &str, other: &str, is_all: bool) -> Result<String, String> {
    let pattern = check(value, pattern)?;
    let (mut text, mut rest) = (String::new(), value);
    while let Some(first) = rest.chars().next() {
        let ends = rest.char_indices().map(|(end, _)| end).filter(|end| *end > 0);
        let mut ends = ends.chain([rest.len()]).rev();
        match ends.find(|end| pattern.matches(&rest[..*end])) {
            Some(end) => {
                text.push_str(other);
                rest = &rest[end..];
                if !is_all {
                    break;
                }
            }
            None => {
                text.push(first);
                rest = &rest[first.len_utf8()..];
            }
        }
        if text.len() > MAX_TEXT_BYTES {
            return Err(format!("the result exceeds {MAX_TEXT_BYTES} bytes"));
        }
    }
    Ok(text + rest)
}

fn check(value: &str, pattern: &str) -> Result<Pattern, String> {
    if value.len() + pattern.len() > MAX_PATTERN_BYTES {
        return Err(format!(
            "pattern removal is limited to values of up to {MAX_PATTERN_BYTES} bytes"
        ));
    }
    Pattern::text(pattern).ok_or_else(|| format!("invalid pattern ({pattern})"))
}

#[cfg(test)]
mod tests;
