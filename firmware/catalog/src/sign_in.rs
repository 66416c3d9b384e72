//! What a person needs to sign in: user names, and the store's advice with the real passwords.

use std::collections::BTreeMap;

use bramble_api_types::{apps::Login, stack::StackSources};
use serde_json::Value;

use crate::{
    entry::Entry,
    installed::{load, passwords},
    passwords::{Role, is_backend, is_for_backend},
    text::{fields, scalar},
};

/// The endings of a password's variable. What precedes them also precedes the user's variable.
const PASSWORD_ENDINGS: &[&str] = &["PASSWORD", "PASSWD", "PASS", "PWD", "PW"];
/// The endings of that variable, in the order of preference.
const USER_ENDINGS: &[&str] = &["USERNAME", "USER_NAME", "USER", "LOGIN", "EMAIL", "MAIL"];
const PASSWORD: &str = "password";

/// The passwords of a stack that a person enters, each with its user name.
pub fn logins(sources: &StackSources) -> Vec<Login> {
    let Ok(model) = load(sources) else { return Vec::new() };
    let services = &model.json["services"];
    let mut logins = Vec::new();
    for (id, password) in passwords(sources) {
        let mut is_login = false;
        let mut user = None;
        for (_, service) in fields(services).filter(|(name, _)| !is_backend(services, name)) {
            let environment = &service["environment"];
            for (key, _) in fields(environment).filter(|(_, value)| **value == password) {
                if Role::of(key) == Role::Login && !is_for_backend(key) {
                    is_login = true;
                    user = user.or_else(|| user_beside(environment, key));
                }
            }
        }
        logins.extend(is_login.then_some(Login { id, user }));
    }
    logins
}

fn user_beside(environment: &Value, password_key: &str) -> Option<String> {
    let password_key = password_key.to_ascii_uppercase();
    let prefix = PASSWORD_ENDINGS.iter().find_map(|ending| password_key.strip_suffix(ending))?;
    USER_ENDINGS.iter().find_map(|ending| {
        let wanted = format!("{prefix}{ending}");
        let (_, value) = fields(environment).find(|(key, _)| key.eq_ignore_ascii_case(&wanted))?;
        Some(scalar(value)).filter(|user| !user.is_empty())
    })
}

impl Entry {
    /// The store's advice, with `show(id, password)` in place of each default password that differs
    /// from the one in `passwords`. A default such as `admin` is often the user name too, so it is
    /// replaced only where the advice calls it a password.
    pub fn correct_tips(
        &self,
        tips: &str,
        passwords: &BTreeMap<String, String>,
        show: impl Fn(&str, &str) -> String,
    ) -> String {
        let mut replacements = BTreeMap::new();
        for variable in self.variables.iter().filter(|variable| !variable.original.is_empty()) {
            let changed = passwords.get(&variable.id).filter(|value| **value != variable.original);
            if let Some(password) = changed {
                replacements.insert(variable.original.as_str(), show(&variable.id, password));
            }
        }
        let mut column: Option<usize> = None;
        let mut lines = Vec::new();
        for line in tips.lines() {
            let mut cells = Vec::from_iter(line.split('|').map(str::to_owned));
            column = column.filter(|index| cells.len() > 1 && *index < cells.len());
            if let Some(index) = column {
                cells[index] = replace_once(&cells[index], 0, &replacements);
                lines.push(cells.join("|"));
                continue;
            }
            column = cells.iter().position(|cell| cell.trim().eq_ignore_ascii_case(PASSWORD));
            lines.push(match line.to_ascii_lowercase().find(PASSWORD) {
                Some(start) => replace_once(line, start + PASSWORD.len(), &replacements),
                None => line.to_owned(),
            });
        }
        lines.join("\n")
    }
}

/// Replaces a default that stands as a word after `start`, unless several do.
fn replace_once(text: &str, start: usize, replacements: &BTreeMap<&str, String>) -> String {
    let joins_words = |character: char| character.is_alphanumeric() || "-/_@".contains(character);
    let mut candidates = Vec::new();
    for (default, replacement) in replacements {
        for (offset, _) in text[start..].match_indices(default) {
            let before = &text[..start + offset];
            let after = &text[start + offset + default.len()..];
            if !before.ends_with(joins_words) && !after.starts_with(joins_words) {
                candidates.push([before, replacement.as_str(), after]);
            }
        }
    }
    match candidates[..] {
        [parts] => parts.concat(),
        _ => text.to_owned(),
    }
}
