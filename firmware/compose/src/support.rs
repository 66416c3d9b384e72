//! What a stack does with each key of the Compose specification.
//!
//! `support/keys.txt` is the source of the warnings, the refusals and the table in the manual.

use serde_json::Value;

use crate::{
    error::ComposeError,
    key_path::{KeyPath, next},
};

/// The treatment of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    /// The key is supported. Nested keys have their own rules.
    Works,
    /// The key and its nested keys have no effect. A warning describes the actual behaviour.
    Ignored,
    /// The file is refused.
    Refused,
}

/// The treatment of some keys of one mapping.
#[derive(Debug, Clone, Copy)]
pub struct Rule {
    /// The treatment.
    pub support: Support,
    /// The path of the mapping. `*` stands for any name, and lists are transparent.
    pub parent: &'static str,
    /// The keys, separated by spaces.
    pub keys: &'static str,
    /// A limit, or what happens instead.
    pub note: &'static str,
}

/// All rules.
pub fn rules() -> impl Iterator<Item = Rule> {
    include_str!("support/keys.txt").lines().filter_map(|line| {
        let mut fields = line.split('|').map(str::trim);
        let support = match fields.next()? {
            "works" => Support::Works,
            "ignored" => Support::Ignored,
            "refused" => Support::Refused,
            _ => return None,
        };
        Some(Rule { support, parent: fields.next()?, keys: fields.next()?, note: fields.next()? })
    })
}

/// Fails for a refused key, and returns the warnings for ignored ones.
pub(crate) fn check(model: &Value) -> Result<Vec<String>, ComposeError> {
    let mut warnings = Vec::new();
    for Rule { support, parent, keys, note } in rules().filter(|it| it.support != Support::Works) {
        for (key_path, mapping) in mappings(model, parent) {
            for key in keys.split(' ').filter(|key| mapping.get(key).is_some()) {
                let key_path = next(&key_path, key);
                if support == Support::Refused {
                    return Err(ComposeError::at(&key_path, format!("not supported: {note}")));
                }
                warnings.push(format!("{} is ignored: {note}", key_path.join(".")));
            }
        }
    }
    warnings.dedup();
    Ok(warnings)
}

fn mappings<'a>(model: &'a Value, path: &str) -> Vec<(KeyPath, &'a Value)> {
    let mut found = vec![(KeyPath::new(), model)];
    for step in path.split_terminator('.') {
        for (key_path, parent) in std::mem::take(&mut found) {
            let children = parent.as_object().into_iter().flatten();
            for (key, child) in children.filter(|(key, _)| step == "*" || *key == step) {
                let elements =
                    child.as_array().map_or_else(|| std::slice::from_ref(child), Vec::as_slice);
                found.extend(elements.iter().map(|element| (next(&key_path, key), element)));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests;
