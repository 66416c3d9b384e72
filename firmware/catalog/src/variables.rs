//! Gives values to an entry's passwords and settings, and keeps those that a stack already has.

use std::collections::BTreeMap;

use bramble_api_types::stack::StackSources;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ring::hmac;
use serde_json::Value;

use crate::{
    error::ConvertError,
    installed::{self, Installed},
    markers::{self, IN_URL, PREFIX, marker, sites},
    passwords::{Role, VALUE_BYTES, Variable},
    questions::Facts,
    record::{BoundVariable, Record},
    text::{is_control, is_word, line, map_strings, numbered, sha256},
};

const RESERVED_IN_URL: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
/// 32 characters, so that a random byte selects one without bias.
const ALPHABET: &[u8] = b"abcdefghkmnpqrstABCDEFGH23456789";
const PASSWORD_BYTES: usize = 24;
const KEY_BYTES: usize = 32;

/// The variables that the stack does not have yet.
pub(crate) fn added(variables: &[Variable], record: &Record) -> Vec<Variable> {
    let added = variables.iter().filter(|it| existing(it, variables, "", record).is_none());
    let adjust = |variable: &Variable| {
        // The entry may only spell out a default that the existing data depends on.
        let may_be_in_use = variable.role != Role::Login
            && !variable.original.is_empty()
            && variable.services.iter().all(|it| record.services.contains_key(it));
        Variable { is_generated: variable.is_generated && !may_be_in_use, ..variable.clone() }
    };
    added.map(adjust).collect()
}

/// The value of a new variable.
pub(crate) fn choose(
    variable: &Variable,
    answer: &str,
    facts: &Facts,
) -> Result<String, ConvertError> {
    let id = &variable.id;
    match answer {
        "" if variable.is_generated => Ok(generate(variable, &facts.seed)),
        "" if variable.is_required => Err(ConvertError::MissingAnswer { id: id.clone() }),
        "" => Ok(variable.original.clone()),
        _ if answer.len() > VALUE_BYTES || answer.contains(is_control) => Err(
            ConvertError::answer(id, format!("expected one line of at most {VALUE_BYTES} bytes")),
        ),
        _ if variable.is_embedded && variable.role != Role::Plain && !is_word(answer, "._-") => {
            let reason = "expected only letters, digits, ., _ and -, because it becomes part of a command or file";
            Err(ConvertError::answer(id, reason))
        }
        _ => Ok(answer.to_owned()),
    }
}

/// Points each marker at a variable of the stack, and returns these. Adds URL-encoded forms to the
/// new `values`.
pub(crate) fn bind(
    document: &mut Value,
    variables: &[Variable],
    values: &mut BTreeMap<String, String>,
    installed: &Installed,
    zone: &str,
) -> BTreeMap<String, BoundVariable> {
    let mut bound: BTreeMap<String, BoundVariable> = BTreeMap::new();
    for site in sites(document) {
        let site_name = line(&site.name());
        let mut resolved = BTreeMap::new();
        let mut resolve = |name: &str| {
            let Some(variable) = variables.iter().find(|it| it.id == name.trim_end_matches(IN_URL))
            else {
                return zone.to_owned();
            };
            let id = existing(variable, variables, &site_name, &installed.record)
                .unwrap_or(&variable.id);
            let known = bound.entry(id.clone()).or_default();
            known.entry = fingerprint(variable);
            known.is_secret = variable.role != Role::Plain;
            known.uses.insert(site_name.clone());
            if name.ends_with(IN_URL) {
                marker(&for_url(id, values, installed))
            } else {
                marker(id)
            }
        };
        map_strings(site.value, &mut |text| {
            markers::replace(text, |name| {
                resolved.entry(name.to_owned()).or_insert_with(|| resolve(name)).clone()
            })
        });
    }
    installed.record.variables.clone().into_iter().chain(bound).collect()
}

/// Sets variables in the stack's last environment file.
pub(crate) fn store(sources: &mut StackSources, values: &BTreeMap<String, String>) {
    if values.is_empty() {
        return;
    }
    let path = sources.env_files.last().map_or(".env", String::as_str).to_owned();
    installed::create(sources, &path, "600");
    let is_replaced = |line: &str| {
        let id = line.strip_prefix(PREFIX).and_then(|rest| rest.split_once('='));
        id.is_some_and(|(id, _)| values.contains_key(id))
    };
    let old = installed::text(sources, &path);
    let mut text: String = old.split_inclusive('\n').filter(|line| !is_replaced(line)).collect();
    text.extend((!text.is_empty() && !text.ends_with('\n')).then_some('\n'));
    text.extend(values.iter().map(|(id, value)| assignment(id, value)));
    installed::store(sources, &path, &text);
}

/// The line of `.env` that sets a variable.
fn assignment(id: &str, value: &str) -> String {
    if value.is_empty() || is_word(value, "._-:/+=%@") {
        return format!("{PREFIX}{id}={value}\n");
    }
    let escaped = value.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$");
    format!("{PREFIX}{id}=\"{escaped}\"\n")
}

/// The stack's variable for a use of an entry's variable. A new version may change fixed values,
/// and thereby join or split passwords, so the site counts most.
fn existing<'a>(
    variable: &Variable,
    all: &[Variable],
    site_name: &str,
    record: &'a Record,
) -> Option<&'a String> {
    let entry = fingerprint(variable);
    let scored = record.variables.iter().map(|(id, old)| {
        let (has_value, has_name) = (old.entry == entry, *id == variable.id);
        // One text can hold several variables, and the old one may still be among them.
        let is_vacant = |site_name: &String| {
            let mut present = all.iter().filter(|it| it.uses.contains(site_name));
            old.is_secret == (variable.role != Role::Plain)
                && !present.any(|it| it.id == *id || fingerprint(it) == old.entry)
        };
        let shared = old.uses.intersection(&variable.uses);
        let shared = shared.filter(|it| has_value || has_name || is_vacant(it)).count();
        ((shared > 0 && old.uses.contains(site_name), shared, has_value, has_name), id)
    });
    scored.filter(|(score, _)| *score > (false, 0, false, false)).max().map(|(_, id)| id)
}

fn fingerprint(variable: &Variable) -> String {
    let text = if variable.original.is_empty() { &variable.id } else { &variable.original };
    sha256(text)[..16].to_owned()
}

/// The variable that has the value of `id` in a form that is valid in a URL.
fn for_url(id: &str, values: &mut BTreeMap<String, String>, installed: &Installed) -> String {
    let value =
        |id: &str| values.get(id).or_else(|| installed.environment.get(&format!("{PREFIX}{id}")));
    let plain = value(id).map_or("", String::as_str);
    let encoded = utf8_percent_encode(plain, RESERVED_IN_URL).to_string();
    if encoded == plain {
        return id.to_owned();
    }
    let name =
        numbered(&format!("{id}_IN_URL"), '_', |it| value(it).is_some_and(|it| *it != encoded));
    if value(&name).is_none() {
        values.insert(name.clone(), encoded);
    }
    name
}

/// A random value in the format of the entry's, because programs decode their keys.
fn generate(variable: &Variable, seed: &[u8; 32]) -> String {
    let Variable { id, original, role, .. } = variable;
    let key = hmac::Key::new(hmac::HMAC_SHA256, seed);
    let block =
        |number: u32| hmac::sign(&key, format!("{id} {number}").as_bytes()).as_ref().to_vec();
    let mut bytes = (0..u32::MAX).flat_map(block);
    let mut draw = |alphabet: &[u8], length: usize| -> String {
        bytes
            .by_ref()
            .take(length)
            .map(|it| char::from(alphabet[usize::from(it) % alphabet.len()]))
            .collect()
    };
    let (length, unpadded) = (original.len(), original.trim_end_matches('=').len());
    let is_long = length >= KEY_BYTES;
    // A final `A` leaves the unused bits of base64 zero.
    if original.starts_with("base64:") {
        format!("base64:{}A=", draw(ALPHABET, 42))
    } else if is_long && (1..=2).contains(&(length - unpadded)) && *role == Role::Key {
        format!("{}A{}", draw(ALPHABET, unpadded - 1), &original[unpadded..])
    } else if *role == Role::Key && original.bytes().all(|it| it.is_ascii_hexdigit()) {
        draw(b"0123456789abcdef", if is_long { length } else { 2 * KEY_BYTES })
    } else if *role == Role::Key {
        draw(ALPHABET, length.max(KEY_BYTES))
    } else {
        // Password policies demand each class of character.
        let has_symbol =
            *role == Role::Login && original.contains(char::is_uppercase) && !is_word(original, "");
        let classes =
            draw(&ALPHABET[16..24], 1) + &draw(&ALPHABET[..16], 1) + &draw(&ALPHABET[24..], 1);
        classes
            + if has_symbol { "-" } else { "" }
            + &draw(ALPHABET, length.max(PASSWORD_BYTES) - 3)
    }
}
