//! Reads `--env-file`, in Docker's form or as the shell lines that restic's manual shows.
//!
//! Nothing is expanded, because passwords contain `$`. Errors quote nothing from the file.

use std::{collections::BTreeMap, path::Path};

use anyhow::{Context, Result, bail, ensure};

use crate::command::text_file;

pub(super) fn read(path: &Path) -> Result<BTreeMap<String, String>> {
    let variables = text_file::read(path).and_then(|text| parse(&text));
    variables.context("cannot read the file that --env-file names")
}

fn parse(text: &str) -> Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    for (index, line) in text.lines().enumerate() {
        let line = line.trim_start_matches('\u{feff}').trim();
        if !line.is_empty() && !line.starts_with('#') {
            variables.extend(variable(line).with_context(|| format!("line {}", index + 1))?);
        }
    }
    Ok(variables)
}

/// A name without a value takes that of this process, if there is one.
fn variable(line: &str) -> Result<Option<(String, String)>> {
    let exported = line.strip_prefix("export").filter(|rest| rest.starts_with(char::is_whitespace));
    let line = exported.unwrap_or(line);
    let (name, value) = line.split_once('=').unzip();
    let name = name.unwrap_or(line).trim();
    let is_valid = |character: char| character.is_ascii_alphanumeric() || "_-.".contains(character);
    ensure!(!name.is_empty() && name.chars().all(is_valid), "expected NAME=value");
    let value = match value.map(str::trim) {
        None => std::env::var(name).ok(),
        Some(text) if text.starts_with(['“', '”', '‘', '’', '„']) => {
            bail!("replace the typographic quotes with straight ones")
        }
        Some(text) if exported.is_some() || text.starts_with(['"', '\'']) => Some(word(text)?),
        Some(text) => Some(text.to_owned()),
    };
    Ok(value.map(|value| (name.to_owned(), value)))
}

/// One shell word, optionally followed by a comment.
fn word(text: &str) -> Result<String> {
    let (mut word, mut quote, mut characters) = (String::new(), None, text.chars());
    while let Some(character) = characters.next() {
        match (quote, character) {
            (Some(open), _) if character == open => quote = None,
            (Some('\''), _) => word.push(character),
            (None, '"' | '\'') => quote = Some(character),
            (_, '\\')
                if quote.is_none() || characters.as_str().starts_with(['"', '\\', '$', '`']) =>
            {
                word.push(characters.next().context("a value cannot continue on the next line")?);
            }
            (_, '$' | '`') => bail!("nothing is expanded: put the literal value in single quotes"),
            (None, _) if character.is_whitespace() || character == ';' => break,
            _ => word.push(character),
        }
    }
    ensure!(quote.is_none(), "unterminated quote");
    let rest = characters.as_str().trim();
    ensure!(rest.is_empty() || rest.starts_with('#'), "text follows the value: put it in quotes");
    Ok(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shell_lines_are_unquoted_and_plain_values_stay_literal() {
        for (line, value) in [
            ("export KEY=a/b+c==", "a/b+c=="),
            ("\texport  KEY=\"a \\\"b\\$\\n\" # note", "a \"b$\\n"),
            ("export KEY='$a #b';", "$a #b"),
            ("KEY = 'a' ", "a"),
            ("KEY=$a #b\\'", "$a #b\\'"),
        ] {
            let found = parse(&format!("#!/bin/sh\n\n{line}\n")).unwrap();
            assert_eq!(found, [("KEY".to_owned(), value.to_owned())].into(), "{line}");
        }
    }

    #[test]
    fn errors_name_the_line_but_not_the_secret() {
        for line in
            ["export A=$(secret)", "A='secret", "A=“secret”", "A: secret", "export A=a secret"]
        {
            let error = format!("{:#}", parse(&format!("B=1\n{line}")).unwrap_err());
            assert!(error.starts_with("line 2: ") && !error.contains("secret"), "{error}");
        }
    }
}
