//! References to variables inside literal text.
//!
//! An entry is interpolated once, before it is checked. Its remaining variables become markers,
//! which are accepted only in text for the application. Every other dollar sign is escaped in the
//! stack's file, so a deployment cannot read that file differently.

use serde_json::Value;

use crate::text::map_strings;

/// A Unicode noncharacter, on both sides of the name. Entries that contain it are refused.
pub(crate) const MARK: char = '\u{fdd0}';
/// Follows the name if the value is part of a URL.
pub(crate) const IN_URL: char = '%';
/// Keeps an entry from naming `COMPOSE_FILE`, or a variable of the administrator's shell.
pub(crate) const PREFIX: &str = "STACK_";
/// The name of the marker for the cluster's time zone.
pub(crate) const TIME_ZONE: &str = "TZ";

/// A part of a document that only the application reads.
pub(crate) struct Site<'a> {
    /// The service, or `configs` or `secrets`.
    pub(crate) owner: &'a str,
    pub(crate) key: &'a str,
    pub(crate) is_variable: bool,
    /// A string, or a list of arguments.
    pub(crate) value: &'a mut Value,
}

impl Site<'_> {
    pub(crate) fn name(&self) -> String {
        format!("{}.{}", self.owner, self.key)
    }
}

pub(crate) fn marker(name: &str) -> String {
    format!("{MARK}{name}{MARK}")
}

/// Replaces each marker by a function of its name.
pub(crate) fn replace(text: &str, mut value: impl FnMut(&str) -> String) -> String {
    let parts = text.split(MARK).zip([false, true].into_iter().cycle());
    parts.map(|(part, is_name)| if is_name { value(part) } else { part.to_owned() }).collect()
}

/// Turns literal text and markers into Compose's syntax.
pub(crate) fn to_compose(document: &mut Value) {
    map_strings(document, &mut |text| {
        replace(&text.replace('$', "$$"), |name| format!("${{{PREFIX}{name}}}"))
    });
}

/// All places in which markers are allowed.
pub(crate) fn sites(document: &mut Value) -> Vec<Site<'_>> {
    let mut sites = Vec::new();
    for (section, objects) in children(document) {
        for (owner, object) in children(objects) {
            for (key, value) in children(object) {
                let site = |key, is_variable, value| Site { owner, key, is_variable, value };
                match key {
                    "environment" => sites.extend(children(value).map(|it| site(it.0, true, it.1))),
                    "command" | "entrypoint" => sites.push(site(key, false, value)),
                    "healthcheck" => {
                        sites.extend(value.get_mut("test").map(|it| site(key, false, it)))
                    }
                    "content" => sites.push(Site { owner: section, ..site(owner, false, value) }),
                    _ => {}
                }
            }
        }
    }
    sites
}

fn children(value: &mut Value) -> impl Iterator<Item = (&str, &mut Value)> {
    value.as_object_mut().into_iter().flatten().map(|(key, value)| (key.as_str(), value))
}
