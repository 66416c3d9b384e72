//! Writes YAML, and changes a file without losing its comments and layout.

use bramble_compose::read_yaml;
use serde_json::Value;

use crate::text::{fields, is_control, is_word};

/// Keys that come first, in the order that people write them. Others follow alphabetically.
const ORDER: [&str; 9] = [
    "include",
    "origin",
    "services",
    "image",
    "entrypoint",
    "command",
    "environment",
    "ports",
    "volumes",
];
/// Words that some version of YAML does not read as strings.
const KEYWORDS: [&str; 9] = ["true", "false", "null", "yes", "no", "on", "off", "y", "n"];

/// Writes a mapping.
pub(crate) fn write(document: &Value) -> String {
    mapping(document, 0)
}

/// Rewrites only the keys that differ. `None` if anchors or an unusual layout prevent that.
pub(crate) fn patch(text: &str, old: &Value, new: &Value) -> Option<String> {
    let patched = patch_mapping(&Vec::from_iter(text.lines()), old, new)?;
    let patched = if text.contains("\r\n") { patched.replace('\n', "\r\n") } else { patched };
    (read_yaml(&patched).ok()? == *new).then_some(patched)
}

/// A number of bytes as people write it in a Compose file.
pub(crate) fn size(bytes: u64) -> Value {
    if bytes.is_multiple_of(1 << 20) { format!("{}M", bytes >> 20).into() } else { bytes.into() }
}

fn mapping(value: &Value, indent: usize) -> String {
    let mut all = Vec::from_iter(fields(value));
    all.sort_by_key(|(key, _)| ORDER.iter().position(|it| it == key).unwrap_or(ORDER.len()));
    all.into_iter().map(|(key, value)| field(key, value, indent)).collect()
}

fn field(key: &str, value: &Value, indent: usize) -> String {
    format!("{:indent$}{}:{}", "", quoted(key), node(value, indent + 2))
}

/// The text after a key's colon or a list's dash.
fn node(value: &Value, indent: usize) -> String {
    match value {
        Value::Object(all) if !all.is_empty() => format!("\n{}", mapping(value, indent)),
        Value::Array(all) if !all.is_empty() => {
            let item = |it| format!("{:indent$}- {}", "", node(it, indent + 2).trim_start());
            format!("\n{}", all.iter().map(item).collect::<String>())
        }
        Value::String(text) if is_block(text) => {
            let pad = |it: &str| " ".repeat(if it.is_empty() { 0 } else { indent }) + it + "\n";
            let chomping = if text.ends_with('\n') { "" } else { "-" };
            format!(" |{chomping}\n{}", text.lines().map(pad).collect::<String>())
        }
        Value::String(text) => format!(" {}\n", quoted(text)),
        other => format!(" {other}\n"),
    }
}

fn is_block(text: &str) -> bool {
    text.contains('\n')
        && !text.starts_with(char::is_whitespace)
        && !text.ends_with("\n\n")
        && text
            .split('\n')
            .all(|it| !it.contains(is_control) && (it.is_empty() || !it.trim().is_empty()))
}

fn quoted(text: &str) -> String {
    let starts_plainly = text.starts_with(|it: char| it.is_ascii_alphabetic() || "/$".contains(it))
        || text.starts_with("./");
    let is_keyword = KEYWORDS.iter().any(|it| it.eq_ignore_ascii_case(text));
    if starts_plainly && is_word(text, "_-./:@=${}") && !text.ends_with(':') && !is_keyword {
        return text.to_owned();
    }
    let mut quoted = String::from('"');
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            '\n' => quoted.push_str("\\n"),
            _ if is_control(character) => {
                quoted.push_str(&format!("\\u{:04x}", u32::from(character)))
            }
            _ => quoted.push(character),
        }
    }
    quoted + "\""
}

fn patch_mapping(lines: &[&str], old: &Value, new: &Value) -> Option<String> {
    let depth = |line: &str| line.len() - line.trim_start_matches(' ').len();
    let is_code = |line: &str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    let is_key = |line: &str| is_code(line) && !line.trim_start().starts_with('-');
    let copy = |lines: &[&str]| lines.iter().flat_map(|it| [*it, "\n"]).collect::<String>();
    let first = lines.iter().position(|it| is_key(it))?;
    let (indent, mut text, mut seen) = (depth(lines[first]), copy(&lines[..first]), Vec::new());
    for block in lines[first..].chunk_by(|_, next| !is_key(next) || depth(next) > indent) {
        // A deeper line that starts with `#` may be the end of a block scalar.
        let last = block.iter().rposition(|it| is_code(it) || depth(it) > indent)?;
        let (block, after) = block.split_at(last + 1);
        let (key, inline) = block[0].split_once(':')?;
        let key = key.trim().trim_matches(['"', '\'']);
        seen.push(key);
        let (before, wanted) = (old.get(key), new.get(key));
        if before == wanted {
            text += &copy(block);
        } else if let Some(wanted) = wanted {
            let is_nested = !is_code(inline) && fields(wanted).next().is_some();
            text += &match before.filter(|it| it.is_object() && is_nested) {
                Some(before) => copy(&block[..1]) + &patch_mapping(&block[1..], before, wanted)?,
                None => comments(block, &old[key], indent) + &field(key, wanted, indent),
            };
        }
        text += &copy(after);
    }
    let added =
        fields(new).filter(|(key, it)| !seen.contains(&key.as_str()) && old.get(key) != Some(it));
    text.extend(added.map(|(key, value)| field(key, value, indent)));
    Some(text)
}

/// The comments in the lines of a value, each on a line of its own.
fn comments(lines: &[&str], value: &Value, indent: usize) -> String {
    let content = value.to_string();
    let is_content = |it: &str| {
        content
            .contains(Value::from(it.trim_end_matches(['"', '\''])).to_string().trim_matches('"'))
    };
    let all = lines.iter().filter_map(|line| {
        if line.starts_with('#') { Some(*line) } else { line.find(" #").map(|at| &line[at + 1..]) }
    });
    all.filter(|it| !is_content(it)).map(|it| " ".repeat(indent) + it + "\n").collect()
}
