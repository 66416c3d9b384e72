//! Splits a Dockerfile into logical lines: drops comments and blank lines, joins continuations, and
//! attaches here-documents to their instruction.

use super::{DockerfileError, words};

/// The parser directives.
const DIRECTIVES: [&str; 3] = ["check", "escape", "syntax"];

/// A file's logical lines and its escape character.
#[derive(Debug)]
pub(super) struct Lines {
    pub(super) escape: char,
    pub(super) lines: Vec<Line>,
}

/// An instruction's line.
#[derive(Debug, Default)]
pub(super) struct Line {
    /// The number of its first physical line, from 1.
    pub(super) number: usize,
    pub(super) text: String,
    pub(super) heredocs: Vec<Heredoc>,
}

/// A here-document: the lines after `<<NAME`, up to a line that is `NAME`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Heredoc {
    /// The delimiter.
    pub name: String,
    /// The content, including line endings.
    pub content: String,
    /// Whether variables are expanded, because the delimiter is unquoted.
    pub is_expanded: bool,
}

/// Reads the lines of a file.
pub(super) fn read(text: &str) -> Result<Lines, DockerfileError> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut raw = text.lines().enumerate().map(|(index, line)| (index + 1, line)).peekable();
    let escape = directives(&mut raw)?;
    let mut lines = Vec::new();
    while let Some((number, first)) = raw.next() {
        let first = first.trim_start();
        if first.is_empty() || first.starts_with('#') {
            continue;
        }
        let mut line = Line { number, ..Line::default() };
        let mut part = first;
        while let Some(start) = continued(part, escape) {
            line.text.push_str(start);
            // Skip comments and blank lines within a continuation.
            let is_content =
                |line: &str| !matches!(line.trim_start().chars().next(), None | Some('#'));
            part = raw.by_ref().map(|(_, line)| line).find(|line| is_content(line)).unwrap_or("");
        }
        line.text.push_str(part);
        line.text.truncate(line.text.trim_end().len());
        if line.text.is_empty() {
            continue;
        }
        for (name, strips_tabs, is_expanded) in heredocs(&line.text, escape) {
            let content = heredoc(&mut raw, &name, strips_tabs).ok_or_else(|| {
                let reason = format!(
                    "unterminated heredoc <<{name}: expected a line containing only {name}"
                );
                DockerfileError { line: number, reason }
            })?;
            line.heredocs.push(Heredoc { name, content, is_expanded });
        }
        lines.push(line);
    }
    if lines.is_empty() {
        return Err(DockerfileError { line: 1, reason: "file with no instructions".to_owned() });
    }
    Ok(Lines { escape, lines })
}

/// Parses the directives at the top of the file, and returns the escape character.
fn directives<'a>(
    raw: &mut std::iter::Peekable<impl Iterator<Item = (usize, &'a str)>>,
) -> Result<char, DockerfileError> {
    let mut escape = '\\';
    let mut seen = Vec::new();
    while let Some((line, text)) = raw.peek().copied() {
        let Some((name, value)) = directive(text) else { break };
        let failed = |reason| Err(DockerfileError { line, reason });
        if seen.contains(&name) {
            return failed(format!("only one {name} parser directive can be used"));
        }
        if name == "escape" {
            escape = match value {
                "\\" => '\\',
                "`" => '`',
                _ => return failed(format!("invalid escape token '{value}': expected \\ or `")),
            };
        }
        seen.push(name);
        raw.next();
    }
    Ok(escape)
}

fn directive(line: &str) -> Option<(String, &str)> {
    let (name, value) = line.trim_start().strip_prefix('#')?.split_once('=')?;
    let name = name.trim().to_ascii_lowercase();
    let value = value.trim();
    (DIRECTIVES.contains(&name.as_str()) && !value.is_empty()).then_some((name, value))
}

/// Strips the continuation character from a line; `None` if it has none.
fn continued(line: &str, escape: char) -> Option<&str> {
    let start = line.trim_end_matches([' ', '\t', '\r']).strip_suffix(escape)?;
    (!start.ends_with(escape)).then_some(start)
}

/// The here-documents that a line opens: delimiter, whether leading tabs are stripped, and whether
/// variables are expanded.
fn heredocs(line: &str, escape: char) -> Vec<(String, bool, bool)> {
    let (mut keyword, mut rest) = words::split_keyword(line);
    if keyword == "ONBUILD" {
        (keyword, rest) = words::split_keyword(rest);
    }
    if !matches!(keyword.as_str(), "RUN" | "COPY" | "ADD") || !rest.contains("<<") {
        return Vec::new();
    }
    words::quoted(rest, escape).iter().filter_map(|word| heredoc_name(word)).collect()
}

/// Reads `<<NAME`, `<<-NAME`, `3<<"NAME"`.
pub(super) fn heredoc_name(word: &str) -> Option<(String, bool, bool)> {
    let name = word.trim_start_matches(|digit: char| digit.is_ascii_digit()).strip_prefix("<<")?;
    let (name, strips_tabs) = name.strip_prefix('-').map_or((name, false), |name| (name, true));
    let is_quote = |character| matches!(character, '"' | '\'');
    let is_expanded = !name.contains(is_quote);
    let name = name.replace(is_quote, "");
    // `<<` before a number is a shift, and `<<<` is a here-string.
    let is_name = name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|it| it.is_alphanumeric() || matches!(it, '_' | '-' | '.'));
    is_name.then_some((name, strips_tabs, is_expanded))
}

fn heredoc<'a>(
    raw: &mut impl Iterator<Item = (usize, &'a str)>,
    name: &str,
    strips_tabs: bool,
) -> Option<String> {
    let mut content = String::new();
    loop {
        let (_, line) = raw.next()?;
        let line = if strips_tabs { line.trim_start_matches('\t') } else { line };
        if line == name {
            return Some(content);
        }
        content.push_str(line);
        content.push('\n');
    }
}
