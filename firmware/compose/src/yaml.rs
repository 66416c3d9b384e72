//! Parses YAML, resolving anchors, merge keys and tags.

use std::collections::{BTreeMap, BTreeSet};

use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Span, StrInput, Tag};
use serde_json::{Map, Value};

use crate::{
    error::ComposeError,
    key_path::{ELEMENT, KeyPath, next},
    lines::Lines,
    scalar,
};

/// Maximum file size.
const BYTES_MAX: usize = 1 << 20;
/// Maximum number of values in a file, after alias expansion.
const VALUES_MAX: usize = 100_000;
/// Maximum bytes of text in a file, after alias expansion.
const TEXT_BYTES_MAX: usize = 4 << 20;
/// Maximum nesting depth.
const DEPTH_MAX: usize = 64;
/// Maximum length of a key path in bytes.
const KEY_PATH_BYTES_MAX: usize = 1_024;
/// Maximum number of `!reset` and `!override` tags.
const RESETS_MAX: usize = 1_000;

/// One document of a file.
#[derive(Debug, Default)]
pub(crate) struct Document {
    /// The parsed content.
    pub(crate) root: Value,
    /// Source lines.
    pub(crate) lines: Lines,
    /// Keys whose values from earlier files are discarded (`!reset`, `!override`).
    pub(crate) resets: BTreeSet<KeyPath>,
}

impl Document {
    /// The line of a key path or its nearest parent.
    pub(crate) fn line(&self, key_path: &str) -> usize {
        self.lines.find(key_path).0
    }
}

/// Reads all documents of a file.
pub(crate) fn read(text: &str) -> Result<Vec<Document>, ComposeError> {
    if text.len() > BYTES_MAX {
        return Err(ComposeError::new(format!("the file is larger than {BYTES_MAX} bytes")));
    }
    parse(&crate::indentation::repaired(text), text)
}

/// Reads a file with one document, without interpolating or normalizing it.
pub fn read_yaml(text: &str) -> Result<Value, ComposeError> {
    let mut roots = read(text)?.into_iter().map(|it| it.root).filter(|root| !root.is_null());
    match (roots.next(), roots.next()) {
        (Some(root @ Value::Object(_)), None) => Ok(root),
        _ => Err(ComposeError::new("expected one YAML document with a mapping at the top level")),
    }
}

/// Names what text copied from a web page often contains, which the parser reports obscurely.
fn with_paste_hint(mut error: ComposeError, text: &str) -> ComposeError {
    let hint = |(line, number): (&str, usize)| {
        if line.starts_with("```") {
            return Some(format!("; line {number} is a Markdown code fence: remove it"));
        }
        let hint = "has a non-breaking space: replace it with a plain one";
        line.contains('\u{a0}').then(|| format!("; line {number} {hint}"))
    };
    error.reason.extend(text.lines().zip(1..=error.line).filter_map(hint).last());
    error
}

fn parse(text: &str, original: &str) -> Result<Vec<Document>, ComposeError> {
    let parser = Parser::new_from_str(text);
    let mut reader = Reader {
        parser,
        original,
        anchors: BTreeMap::new(),
        size: Size::default(),
        copies: Size::default(),
        document: Document::default(),
    };
    let mut documents = Vec::new();
    loop {
        let (event, span) = reader.event()?;
        match event {
            Event::StreamEnd => return Ok(documents),
            Event::Nothing | Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => {}
            event => {
                reader.document = Document::default();
                let root = reader.value(event, span, &KeyPath::new())?.unwrap_or_default();
                documents.push(Document { root, ..std::mem::take(&mut reader.document) });
                reader.anchors.clear();
            }
        }
    }
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The text before its indentation was repaired.
    original: &'a str,
    /// Anchored values and their sizes; `None` while still being parsed.
    anchors: BTreeMap<usize, Option<(Value, Size)>>,
    size: Size,
    /// The size of the copies kept for aliases.
    copies: Size,
    document: Document,
}

/// The amount of parsed data.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    values: usize,
    text: usize,
}

impl Size {
    fn grow(&mut self, by: Self) -> Result<(), String> {
        self.values += by.values;
        self.text += by.text;
        if self.values > VALUES_MAX {
            return Err(format!("the file has more than {VALUES_MAX} values"));
        }
        if self.text > TEXT_BYTES_MAX {
            return Err(format!("the file has more than {TEXT_BYTES_MAX} bytes of text"));
        }
        Ok(())
    }
}

impl<'a> Reader<'a> {
    fn event(&mut self) -> Result<(Event<'a>, Span), ComposeError> {
        let syntax_error = |error: &ScanError| {
            let line = error.marker().line();
            ComposeError { line, ..ComposeError::new(format!("invalid YAML: {}", error.info())) }
        };
        match self.parser.next_event() {
            Some(event) => {
                event.map_err(|error| with_paste_hint(syntax_error(&error), self.original))
            }
            None => Ok((Event::StreamEnd, Span::default())),
        }
    }

    /// Parses one value; `None` if a `!reset` tag removes it.
    fn value(
        &mut self,
        event: Event<'a>,
        span: Span,
        key_path: &KeyPath,
    ) -> Result<Option<Value>, ComposeError> {
        let line = span.start.line();
        let invalid = |reason: &str| ComposeError { line, ..ComposeError::at(key_path, reason) };
        if key_path.len() > DEPTH_MAX
            || key_path.iter().map(String::len).sum::<usize>() > KEY_PATH_BYTES_MAX
        {
            return Err(invalid("the YAML is nested too deeply"));
        }
        let before = self.size;
        self.size.grow(Size { values: 1, text: 0 }).map_err(|reason| invalid(&reason))?;
        let (anchor, tag, value) = match event {
            Event::Alias(anchor) => {
                let Some(Some((value, size))) = self.anchors.get(&anchor) else {
                    return Err(invalid("the alias refers to a value that contains it"));
                };
                self.size.grow(*size).map_err(|reason| invalid(&reason))?;
                return Ok(Some(value.clone()));
            }
            Event::Scalar(text, style, anchor, tag) => {
                let size = Size { values: 0, text: text.len() };
                self.size.grow(size).map_err(|reason| invalid(&reason))?;
                let value = match tag.as_deref() {
                    Some(Tag { suffix, .. }) if suffix == "str" => Value::String(text.into_owned()),
                    _ if style == ScalarStyle::Plain => scalar::resolve(&text),
                    _ => Value::String(text.into_owned()),
                };
                (anchor, tag, value)
            }
            Event::SequenceStart(anchor, tag) => {
                self.anchors.insert(anchor, None);
                (anchor, tag, self.list(key_path)?)
            }
            Event::MappingStart(anchor, tag) => {
                self.anchors.insert(anchor, None);
                (anchor, tag, self.mapping(key_path)?)
            }
            _ => return Err(invalid("expected a value")),
        };
        if anchor > 0 {
            let size = Size {
                values: self.size.values - before.values,
                text: self.size.text - before.text,
            };
            self.copies.grow(size).map_err(|reason| invalid(&reason))?;
            self.anchors.insert(anchor, Some((value.clone(), size)));
        }
        Ok(match tag.as_deref().filter(|tag| tag.handle == "!").map(|tag| tag.suffix.as_str()) {
            Some(tag @ ("reset" | "override")) => {
                if self.document.resets.len() >= RESETS_MAX {
                    return Err(invalid(&format!(
                        "more than {RESETS_MAX} `!reset` or `!override` tags"
                    )));
                }
                self.document.resets.insert(key_path.clone());
                (tag == "override").then_some(value)
            }
            _ => Some(value),
        })
    }

    fn list(&mut self, key_path: &KeyPath) -> Result<Value, ComposeError> {
        let mut list = Vec::new();
        let element = next(key_path, ELEMENT);
        loop {
            match self.event()? {
                (Event::SequenceEnd, _) => return Ok(Value::Array(list)),
                (event, span) => list.extend(self.value(event, span, &element)?),
            }
        }
    }

    fn mapping(&mut self, key_path: &KeyPath) -> Result<Value, ComposeError> {
        let (mut mapping, mut merged) = (Map::new(), Vec::new());
        loop {
            let (event, span) = self.event()?;
            let line = span.start.line();
            let invalid =
                |reason: String| ComposeError { line, ..ComposeError::at(key_path, reason) };
            let key = match event {
                Event::MappingEnd => break,
                Event::Scalar(key, ..) => {
                    let size = Size { values: 0, text: key.len() };
                    self.size.grow(size).map_err(invalid)?;
                    key.into_owned()
                }
                _ => return Err(invalid("a key must be a scalar".to_owned())),
            };
            let inner = if key == "<<" { key_path.clone() } else { next(key_path, &key) };
            let (event, span) = self.event()?;
            let value = self.value(event, span, &inner)?;
            match (key.as_str(), value) {
                ("<<", Some(Value::Object(other))) => merged.push(other),
                ("<<", Some(Value::Array(others))) => {
                    merged.extend(others.into_iter().filter_map(|other| match other {
                        Value::Object(other) => Some(other),
                        _ => None,
                    }));
                }
                ("<<", _) => return Err(invalid("only mappings can be merged".to_owned())),
                (_, None) => {}
                (_, Some(value)) => {
                    if mapping.insert(key.clone(), value).is_some() {
                        return Err(invalid(format!("duplicate key `{key}`")));
                    }
                    self.document.lines.insert(&inner, line);
                }
            }
        }
        for (key, value) in merged.into_iter().flatten() {
            mapping.entry(key).or_insert(value);
        }
        Ok(Value::Object(mapping))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn document(text: &str) -> Document {
        read(text).expect("valid YAML").pop().expect("one document")
    }

    #[test]
    fn anchors_and_merge_keys_are_expanded() {
        let document =
            document("x-a: &a {restart: always, image: one}\nb:\n  <<: *a\n  image: two\n");
        assert_eq!(document.root["b"], json!({"restart": "always", "image": "two"}));
        assert_eq!(document.line("b.image.what"), 4);
    }

    #[test]
    fn an_alias_bomb_is_refused() {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..10 {
            let (name, below) = (format!("a{level}"), format!("*a{}", level - 1));
            text.push_str(&format!("{name}: &{name} [{}]\n", [below.as_str(); 9].join(", ")));
        }
        let error = read(&text).expect_err("alias bomb");
        assert!(error.reason.contains("more than 100000 values"), "{error}");
    }

    #[test]
    fn aliased_text_is_bounded() {
        let text = format!("a: &a {}\nb: [{}]\n", "x".repeat(100_000), "*a, ".repeat(1_000));
        let error = read(&text).expect_err("alias bomb");
        assert!(error.reason.contains("bytes of text"), "{error}");
    }

    #[test]
    fn invalid_yaml_is_rejected_with_its_line() {
        for (text, line, reason) in [
            ("a: 1\nb: 2\na: 3\n", 3, "duplicate key `a`"),
            ("a: &x\n  b: *x\n", 2, "refers to a value that contains it"),
            ("a: [1, 2\n", 2, "invalid YAML"),
            ("a:\n  b:\u{a0}1\n  c: 2\n", 3, "line 2 has a non-breaking space"),
            ("```yaml\na: 1\n```\n", 1, "line 1 is a Markdown code fence"),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.reason.contains(reason), "{error}");
            assert!(error.line >= line - 1, "{error}");
        }
        let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
        assert!(read(&deep).is_err());
    }

    #[test]
    fn resets_are_remembered() {
        let document =
            document("services:\n  web:\n    ports: !reset []\n    command: !override [a]\n");
        assert_eq!(document.resets.len(), 2);
        assert_eq!(document.root["services"]["web"], json!({"command": ["a"]}));
    }
}
