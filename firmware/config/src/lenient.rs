//! Recovers the valid settings from an arbitrary file.
//!
//! The file is parsed as TOML, or line by line if that fails. Each setting is then deserialized
//! alone into the strict reader's types, so that validity is defined in one place.

use std::collections::BTreeMap;

use serde::Deserialize;
use toml::{Table, Value, de::DeTable};

use super::{
    Config,
    text::Text,
    validation::{display_key, line_at, redact, unknown_key},
};

/// The maximum number of bytes that are parsed. No real configuration is longer.
const TEXT_MAX: usize = 64 * 1_024;
/// The maximum number of lines in one value during line-by-line parsing, until the problem limit is
/// reached.
const VALUE_LINES_MAX: usize = 64;
/// The maximum number of reported problems. More suggest that this is the wrong file.
const PROBLEMS_MAX: usize = 16;

/// Unvalidated settings and their line numbers.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Settings {
    table: Table,
    /// The line of a key (`cluster.key`), where it is known.
    lines: BTreeMap<String, usize>,
    /// Whether a key is set twice.
    pub(super) has_duplicate: bool,
}

/// The result of validating settings.
pub(super) struct Validated {
    pub(super) config: Config,
    pub(super) problems: Vec<Problem>,
    /// Whether a rejected setting may have been meant for `[wifi]`.
    pub(super) may_affect_wifi: bool,
}

/// Why the strict reader rejects a setting.
struct Invalid {
    text: String,
    is_unknown_key: bool,
}

impl Settings {
    /// The line number of a key such as `cluster.key`.
    pub(super) fn line(&self, key: &str) -> Option<usize> {
        self.lines.get(key).copied()
    }
}

/// A line number, or 0 if there is none, and an error.
type Problem = (usize, String);

/// Parses the settings, and reports the lines with syntax errors.
pub(super) fn parse_settings(decoded: &Text) -> (Settings, Vec<Problem>) {
    let mut problems: Vec<_> =
        decoded.warnings.iter().map(|it| (it.line, it.cause.clone())).collect();
    let text = &decoded.toml;
    let mut end = text.len().min(TEXT_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    if end < text.len() {
        problems
            .push((0, format!("the file is longer than {TEXT_MAX} bytes; the rest is ignored")));
    }
    let text = &text[..end];
    let settings = match (text.parse::<Table>(), DeTable::parse(text)) {
        (Ok(table), Ok(spanned)) => {
            Settings { table, lines: key_lines(text, spanned.get_ref()), has_duplicate: false }
        }
        _ => parse_by_line(text, decoded, &mut problems),
    };
    (settings, limit_problems(problems))
}

/// Builds a configuration from the valid settings, and reports the invalid ones.
pub(super) fn validate_settings(settings: Settings) -> Validated {
    let Settings { table, lines, .. } = settings;
    let mut may_affect_wifi = false;
    // Problems are reported by line number; the order within a line is unspecified.
    let mut problems: Vec<Problem> = Vec::new();
    let mut valid = Table::new();
    for (section, content) in table {
        let line = lines.get(&section).copied().unwrap_or(0);
        let Value::Table(content) = content else {
            problems.push((line, format!("key {} is outside any section", display_key(&section))));
            continue;
        };
        if let Err(error) = validate_strict(nested(&[&section], Table::new().into())) {
            may_affect_wifi |= error.is_unknown_key;
            problems.push((line, error.text.replacen("key", "section", 1)));
            continue;
        }
        let mut kept = Table::new();
        for (key, value) in content {
            let (value, error) = valid_part(&[&section, &key], value);
            if let Some(Invalid { text, is_unknown_key }) = error {
                let line = lines.get(&format!("{section}.{key}")).copied().unwrap_or(line);
                may_affect_wifi |= is_unknown_key || section == "wifi";
                let name = if is_unknown_key { String::new() } else { format!("{key}: ") };
                problems.push((line, format!("[{section}] {name}{text}")));
            }
            if let Some(value) = value {
                kept.insert(key, value);
            }
        }
        valid.insert(section, kept.into());
    }
    // Settings deserialize independently, so valid ones are also valid together.
    let config = Config::deserialize(Value::Table(valid)).unwrap_or_else(|error| {
        problems.push((0, redact(error.message())));
        Config::default()
    });
    problems.sort();
    Validated { config, problems: limit_problems(problems), may_affect_wifi }
}

/// The valid part of a value, and the error for the rest. Lists and tables can be partly valid.
fn valid_part(path: &[&str], value: Value) -> (Option<Value>, Option<Invalid>) {
    let Err(error) = validate_strict(nested(path, value.clone())) else {
        return (Some(value), None);
    };
    match value {
        Value::Array(elements) => {
            let is_accepted = |element: &Value| {
                validate_strict(nested(path, vec![element.clone()].into())).is_ok()
            };
            let kept: Vec<_> = elements.into_iter().filter(is_accepted).collect();
            // Valid elements can still exceed a limit together.
            let is_valid =
                !kept.is_empty() && validate_strict(nested(path, kept.clone().into())).is_ok();
            (is_valid.then(|| kept.into()), Some(error))
        }
        Value::Table(content) => {
            let is_accepted = |(key, value): &(String, Value)| {
                let alone = Table::from_iter([(key.clone(), value.clone())]);
                validate_strict(nested(path, alone.into())).is_ok()
            };
            let kept: Table = content.into_iter().filter(is_accepted).collect();
            ((!kept.is_empty()).then(|| kept.into()), Some(error))
        }
        _ => (None, Some(error)),
    }
}

/// Validates settings with the strict reader.
fn validate_strict(settings: Table) -> Result<(), Invalid> {
    match Config::deserialize(Value::Table(settings)) {
        Ok(_) => Ok(()),
        Err(error) => Err(Invalid {
            text: redact(error.message()),
            is_unknown_key: unknown_key(error.message()).is_some(),
        }),
    }
}

fn nested(path: &[&str], value: Value) -> Table {
    let wrap = |inner: Value, key: &&str| Table::from_iter([((*key).to_owned(), inner)]).into();
    match path.iter().rev().fold(value, wrap) {
        Value::Table(table) => table,
        _ => Table::new(),
    }
}

fn key_lines(text: &str, table: &DeTable<'_>) -> BTreeMap<String, usize> {
    let mut lines = BTreeMap::new();
    for (section, content) in table {
        lines.insert(section.get_ref().to_string(), line_at(text, section.span().start));
        let Some(content) = content.get_ref().as_table() else { continue };
        for (key, _) in content {
            let name = format!("{}.{}", section.get_ref(), key.get_ref());
            lines.insert(name, line_at(text, key.span().start));
        }
    }
    lines
}

/// Parses invalid TOML one line, or one multi-line value, at a time.
fn parse_by_line(text: &str, decoded: &Text, problems: &mut Vec<Problem>) -> Settings {
    let lines: Vec<&str> = text.lines().map(|line| line.trim_end_matches('\r')).collect();
    let mut settings = Settings::default();
    // The current section; `None` after an invalid header.
    let mut section: Option<Vec<String>> = Some(Vec::new());
    let mut index = 0;
    while let Some(line) = lines.get(index) {
        let number = index + 1;
        index += 1;
        let trimmed = line.trim();
        if trimmed.is_empty() || trimmed.starts_with('#') {
            continue;
        }
        if trimmed.starts_with('[') {
            section = heading(trimmed);
            match &section {
                Some(path) => {
                    settings.lines.entry(path.join(".")).or_insert(number);
                    merge(&mut settings.table, path_table(path, Table::new()), &mut false);
                }
                None => {
                    let default = "invalid section header: expected a header such as [board]";
                    let cause = decoded.cause(number).unwrap_or_else(|| default.to_owned());
                    problems.push((number, cause));
                }
            }
            continue;
        }
        let Some(path) = &section else {
            problems.push((number, "ignored because its section header is invalid".to_owned()));
            continue;
        };
        // Searching for the end of unterminated values is slow.
        let max_lines = if problems.len() < PROBLEMS_MAX { VALUE_LINES_MAX } else { 1 };
        let (entry, line_count) = match entry(&lines[index - 1..], max_lines) {
            Ok(found) => found,
            Err(message) => {
                let cause = decoded.cause(number).unwrap_or_else(|| advice(line, message));
                problems.push((number, cause));
                continue;
            }
        };
        index += line_count - 1;
        for key in entry.keys() {
            let name = path.iter().map(String::as_str).chain([key.as_str()]);
            settings.lines.entry(name.collect::<Vec<_>>().join(".")).or_insert(number);
        }
        let mut is_repeated = false;
        merge(&mut settings.table, path_table(path, entry), &mut is_repeated);
        if is_repeated {
            settings.has_duplicate = true;
            problems.push((number, "duplicate definition; the first one is used".to_owned()));
        }
    }
    settings
}

/// The path of a section's heading (`[board.labels]`).
pub fn heading(line: &str) -> Option<Vec<String>> {
    let mut table: Table = line.parse().ok()?;
    let mut path = Vec::new();
    while let Some(key) = table.keys().next().cloned() {
        let inner = table.remove(&key)?;
        path.push(key);
        match inner {
            Value::Table(inner) => table = inner,
            _ => return None,
        }
    }
    Some(path)
}

/// Parses the setting at the start of `lines`. Also returns its line count, which is at most
/// `max_lines`.
fn entry(lines: &[&str], max_lines: usize) -> Result<(Table, usize), String> {
    let first = lines[0];
    let message = match first.parse::<Table>() {
        Ok(table) => return Ok((table, 1)),
        Err(error) => redact(error.message()),
    };
    let value = first.split_once('=').map_or("", |(_, value)| value.trim_start());
    if ["[", "{", "\"\"\"", "'''"].iter().any(|opening| value.starts_with(opening)) {
        for line_count in 2..=lines.len().min(max_lines) {
            if let Ok(table) = lines[..line_count].join("\n").parse::<Table>() {
                return Ok((table, line_count));
            }
        }
    }
    Err(message)
}

/// The error message for an invalid line.
fn advice(line: &str, message: String) -> String {
    match line.contains('=') {
        true => message,
        false => "invalid syntax: expected name = \"value\"".to_owned(),
    }
}

fn path_table(path: &[String], inner: Table) -> Table {
    let names: Vec<&str> = path.iter().map(String::as_str).collect();
    nested(&names, inner.into())
}

/// Merges `from` into `into`, keeping existing values.
fn merge(into: &mut Table, from: Table, is_repeated: &mut bool) {
    for (key, value) in from {
        match (into.get_mut(&key), value) {
            (Some(Value::Table(into)), Value::Table(from)) => merge(into, from, is_repeated),
            (Some(_), _) => *is_repeated = true,
            (None, value) => {
                into.insert(key, value);
            }
        }
    }
}

fn limit_problems(mut problems: Vec<Problem>) -> Vec<Problem> {
    if problems.len() > PROBLEMS_MAX {
        let more = problems.len() - PROBLEMS_MAX;
        problems.truncate(PROBLEMS_MAX);
        problems.push((0, format!("{more} more lines have errors")));
    }
    problems
}
