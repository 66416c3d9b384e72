//! Text and names from untyped, untrusted values.

use ring::digest::{SHA256, digest};
use serde_json::Value;

const LINE_CHARACTERS: usize = 400;
const PARAGRAPH_CHARACTERS: usize = 16_000;

/// A string, or the empty one for any other value.
pub(crate) fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// A string or number as text.
pub(crate) fn scalar(value: &Value) -> String {
    value.as_number().map_or_else(|| string(value).to_owned(), ToString::to_string)
}

pub(crate) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(crate) fn fields(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

/// Adds an item to a list unless it is there. Creates a missing list.
pub(crate) fn add(list: &mut Value, item: impl Into<Value>) {
    let item = item.into();
    match list {
        Value::Array(list) if list.contains(&item) => {}
        Value::Array(list) => list.push(item),
        other => *other = Value::Array(vec![item]),
    }
}

/// Rewrites every string value.
pub(crate) fn map_strings(value: &mut Value, rewrite: &mut impl FnMut(&str) -> String) {
    match value {
        Value::String(text) => *text = rewrite(text),
        Value::Array(list) => list.iter_mut().for_each(|it| map_strings(it, rewrite)),
        Value::Object(mapping) => mapping.values_mut().for_each(|it| map_strings(it, rewrite)),
        _ => {}
    }
}

/// Whether a character can control a terminal or reorder the text around it.
pub(crate) fn is_control(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
        || matches!(character, '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// One bounded line that is safe to print.
pub(crate) fn line(text: &str) -> String {
    let characters = text.trim().chars().map(|it| if it.is_whitespace() { ' ' } else { it });
    characters.filter(|it| !is_control(*it)).take(LINE_CHARACTERS).collect()
}

/// Bounded lines that are safe to print.
pub(crate) fn paragraphs(text: &str) -> String {
    let characters = text.trim().chars().filter(|it| *it == '\n' || !is_control(*it));
    characters.take(PARAGRAPH_CHARACTERS).collect()
}

/// Whether a text is not empty, and has only ASCII letters, digits and `symbols`.
pub(crate) fn is_word(text: &str, symbols: &str) -> bool {
    !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || symbols.contains(it))
}

/// A DNS label of at most `bytes` that resembles a text.
pub(crate) fn slug(text: &str, bytes: usize) -> String {
    let words = text.split(|it: char| !it.is_ascii_alphanumeric()).filter(|it| !it.is_empty());
    let mut slug = Vec::from_iter(words).join("-").to_ascii_lowercase();
    slug.truncate(bytes);
    if slug.is_empty() { "app".to_owned() } else { slug.trim_end_matches('-').to_owned() }
}

/// The first free one of `name`, `name-2`, `name-3` and so on.
pub(crate) fn numbered(name: &str, separator: char, is_taken: impl Fn(&str) -> bool) -> String {
    let (mut candidate, mut number) = (name.to_owned(), 1_u32);
    while is_taken(&candidate) {
        number += 1;
        candidate = format!("{name}{separator}{number}");
    }
    candidate
}

pub(crate) fn sha256(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(digest(&SHA256, bytes.as_ref()))
}

/// The key of a network, volume, secret or config. It has no underscore, because `b_data` of the
/// stack `a` would be `data` of the stack `a_b`.
pub(crate) fn private_key(key: &str) -> String {
    let plain = slug(key, 16);
    if plain == key { plain } else { format!("{plain}-{}", &sha256(key)[..4]) }
}
