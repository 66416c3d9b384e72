//! Changes to the text of `bramble.toml` that leave everything else in it as it was.
//!
//! `toml_edit` locates and formats values, which are then spliced into the text. Printing its
//! document instead would convert CRLF line endings and drop the comments above a removed key.

use bramble_config::{SyntaxError, heading, parse_file};
use toml::{Table, Value};
use toml_edit::Document;
use toml_writer::{ToTomlValue, TomlStringBuilder};

/// A setting cannot be changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EditError {
    /// The file is not TOML.
    #[error("bramble.toml, {0}; fix the file, or use --reset to recreate it")]
    Syntax(SyntaxError),
    /// The editor does not support the file's formatting.
    #[error(
        "cannot edit [{section}] {key} in bramble.toml because of its formatting: edit the file \
         manually"
    )]
    UnsupportedLayout {
        /// The section.
        section: String,
        /// The setting.
        key: String,
    },
}

/// The text of a `bramble.toml`, always valid TOML.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Settings {
    text: String,
    table: Table,
}

impl Settings {
    /// The settings in a file, converted to UTF-8 and without its padding.
    pub(crate) fn parse(content: &[u8]) -> Result<Self, EditError> {
        let (text, table) = parse_file(content).map_err(EditError::Syntax)?;
        Ok(Self { text, table })
    }

    /// The text, with a trailing newline.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Every setting.
    pub(crate) fn table(&self) -> &Table {
        &self.table
    }

    /// Returns a setting's value.
    pub(crate) fn get(&self, section: &str, key: &str) -> Option<&Value> {
        self.table.get(section)?.get(key)
    }

    /// Replaces a setting or its commented example, or inserts it below its section header.
    pub(crate) fn set(&mut self, section: &str, key: &str, value: Value) -> Result<(), EditError> {
        let formatted = convert(&value).to_string();
        let text = match self.span(section, key) {
            Some(span) => replaced(&self.text, span, &formatted),
            None => self.with_line(section, key, &format!("{key} = {formatted}")),
        };
        let mut table = self.table.clone();
        let content = table.entry(section).or_insert_with(|| Table::new().into());
        if let Value::Table(content) = content {
            content.insert(key.to_owned(), value);
        }
        self.commit(text, table, section, key)
    }

    /// Removes a setting, with the rest of its lines.
    pub(crate) fn unset(&mut self, section: &str, key: &str) -> Result<(), EditError> {
        let Some(span) = self.span(section, key) else { return Ok(()) };
        let start = self.text[..span.start].rfind('\n').map_or(0, |end| end + 1);
        let end =
            self.text[span.end..].find('\n').map_or(self.text.len(), |end| span.end + end + 1);
        let text = replaced(&self.text, start..end, "");
        let mut table = self.table.clone();
        if let Some(Value::Table(content)) = table.get_mut(section) {
            content.remove(key);
        }
        self.commit(text, table, section, key)
    }

    /// Accepts the new text only if it parses to `table`.
    fn commit(
        &mut self,
        text: String,
        table: Table,
        section: &str,
        key: &str,
    ) -> Result<(), EditError> {
        match text.parse::<Table>() {
            Ok(parsed) if parsed == table => {
                *self = Self { text, table };
                Ok(())
            }
            _ => Err(EditError::UnsupportedLayout {
                section: section.to_owned(),
                key: key.to_owned(),
            }),
        }
    }

    /// The byte range of a setting's value in the text.
    fn span(&self, section: &str, key: &str) -> Option<std::ops::Range<usize>> {
        Document::parse(self.text.as_str()).ok()?.get(section)?.get(key)?.span()
    }

    fn with_line(&self, section: &str, key: &str, formatted: &str) -> String {
        let line_end = if self.text.contains("\r\n") { "\r\n" } else { "\n" };
        let mut lines: Vec<String> = self.text.lines().map(str::to_owned).collect();
        let is_heading = |line: &String| line.trim_start().starts_with('[');
        let starts_section = |line: &String| {
            is_heading(line) && heading(line.trim()).is_some_and(|path| path == [section])
        };
        match lines.iter().position(starts_section) {
            None => lines.extend([String::new(), format!("[{section}]"), formatted.to_owned()]),
            Some(at) => {
                let body = at + 1;
                let next = lines[body..].iter().position(is_heading);
                let end = next.map_or(lines.len(), |end| body + end);
                match lines[body..end].iter().position(|line| is_example(line, key)) {
                    Some(example) => lines[body + example] = formatted.to_owned(),
                    None => lines.insert(body, formatted.to_owned()),
                }
            }
        }
        lines.join(line_end) + line_end
    }
}

/// Whether a line is a setting that is commented out.
fn is_example(line: &str, key: &str) -> bool {
    let rest = line.trim_start().strip_prefix('#').map(str::trim_start);
    let rest = rest.and_then(|rest| rest.strip_prefix(key));
    rest.is_some_and(|rest| rest.trim_start().starts_with('='))
}

fn replaced(text: &str, range: std::ops::Range<usize>, with: &str) -> String {
    let before = text.get(..range.start).unwrap_or_default();
    let after = text.get(range.end..).unwrap_or_default();
    format!("{before}{with}{after}")
}

/// Converts a value to one that prints on a single line.
fn convert(value: &Value) -> toml_edit::Value {
    match value {
        Value::String(text) => {
            let escaped = TomlStringBuilder::new(text).as_basic().to_toml_value();
            escaped.parse().unwrap_or_else(|_| text.into())
        }
        Value::Array(elements) => elements.iter().map(convert).collect(),
        Value::Table(table) => table.iter().map(|(key, value)| (key, convert(value))).collect(),
        Value::Integer(number) => (*number).into(),
        Value::Boolean(flag) => (*flag).into(),
        Value::Float(number) => (*number).into(),
        Value::Datetime(instant) => (*instant).into(),
    }
}

#[cfg(test)]
mod tests;
