//! Splits lines into keywords, flags and words.

/// Returns the first word in upper case, and the rest of the line.
pub(super) fn split_keyword(line: &str) -> (String, &str) {
    let line = line.trim();
    let (keyword, rest) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
    (keyword.to_ascii_uppercase(), rest.trim_start())
}

/// The options before an instruction's arguments (`--chown=web`), without their dashes.
pub(super) fn options(mut rest: &str, escape: char) -> (Vec<(String, String)>, &str) {
    let mut options = Vec::new();
    while let Some(option) = rest.strip_prefix("--") {
        let length = word_length(option, escape);
        let (option, after) = option.split_at(length);
        rest = after.trim_start();
        if option.is_empty() {
            break;
        }
        let option = unquoted(option, escape);
        let (name, value) = option.split_once('=').unwrap_or((&option, ""));
        options.push((name.to_owned(), value.to_owned()));
    }
    (options, rest)
}

/// Splits a line into words. Quotes are kept for variable expansion.
pub(super) fn quoted(mut rest: &str, escape: char) -> Vec<String> {
    let mut words = Vec::new();
    loop {
        rest = rest.trim_start();
        if rest.is_empty() {
            return words;
        }
        let (word, after) = rest.split_at(word_length(rest, escape));
        words.push(word.to_owned());
        rest = after;
    }
}

/// The length in bytes of the first word of `text`. Quoted and escaped spaces do not end it.
fn word_length(text: &str, escape: char) -> usize {
    let mut quote = None;
    let mut characters = text.char_indices();
    while let Some((index, character)) = characters.next() {
        match quote {
            None if character.is_whitespace() => return index,
            None if matches!(character, '"' | '\'') => quote = Some(character),
            Some(open) if character == open => quote = None,
            // Nothing is escaped between single quotes.
            _ if character == escape && quote != Some('\'') => drop(characters.next()),
            _ => {}
        }
    }
    text.len()
}

fn unquoted(word: &str, escape: char) -> String {
    let mut plain = String::new();
    let mut characters = word.chars();
    while let Some(character) = characters.next() {
        match character {
            '"' | '\'' => {}
            _ if character == escape => plain.extend(characters.next()),
            _ => plain.push(character),
        }
    }
    plain
}
