//! Finds the file and line that an error of a deployment concerns, for editors.
//!
//! The leader's refusals arrive as text, also from earlier releases, so their object is parsed.

use std::path::Path;

use bramble_api_types::stack::ErrorLocation;
use bramble_compose::{Files, stack::Stack};

use super::sources::{Directory, MISSING};
use crate::ControlError;

/// Words in a refusal of a service, and the key that they point to. The first match counts.
const KEYS: [(&str, &str); 13] = [
    ("no such image", "image"),
    ("label", "deploy.labels"),
    ("bramble.", "deploy.labels"),
    ("volume", "volumes"),
    (" was not found", "volumes"),
    (" port ", "ports"),
    ("network", "networks"),
    ("secret", "secrets"),
    ("config ", "configs"),
    ("capabilit", "cap_add"),
    ("sysctl", "sysctls"),
    ("memory", "deploy.resources"),
    ("build", "build"),
];

/// Adds or refines the location of an error. Its status and message stay the same.
pub(super) fn locate(
    error: ControlError,
    stack: Option<&Stack>,
    files: &Directory,
) -> ControlError {
    let (status, message) = (error.status(), error.to_string());
    let found = match &error {
        ControlError::Located { location, .. } => Some(ErrorLocation::clone(location)),
        _ => stack.and_then(|stack| of_refusal(&message, stack)),
    };
    let Some(mut location) = found else { return error };
    if let Some(stack) = stack {
        narrow(&mut location, stack);
    }
    if location.line == 0 {
        location.line = line_in_reason(&location.reason).unwrap_or(0);
    }
    if !location.file.is_empty() {
        location.file = files.relative(Path::new(&location.file));
    }
    if let Some(missing) = missing_file(&location.reason, files) {
        if location.line == 0 {
            files.main().clone_into(&mut location.file);
        }
        location.line = line_of(&missing, &location, files).unwrap_or(location.line);
        location.reason = format!("the file {missing} is missing");
        location.missing = Some(missing);
    }
    ControlError::Located { status, message, location: Box::new(location) }
}

/// Parses `service shop_web: reason`.
fn of_refusal(message: &str, stack: &Stack) -> Option<ErrorLocation> {
    let (object, reason) = message.split_once(": ")?;
    let (kind, name) = object.split_once(' ')?;
    let key = name.strip_prefix(&format!("{}_", stack.name)).unwrap_or(name);
    ["service", "network", "secret", "config"].contains(&kind).then(|| ErrorLocation {
        key: format!("{kind}s.{key}"),
        reason: reason.to_owned(),
        ..ErrorLocation::default()
    })
}

/// Moves from an object to the setting that the reason mentions, if the file has it.
fn narrow(location: &mut ErrorLocation, stack: &Stack) {
    let reason = format!(" {}", location.reason.to_lowercase());
    let setting = KEYS.iter().find(|(word, _)| reason.contains(word)).map_or("", |(_, key)| *key);
    if let Some((file, line)) = stack.line_of(&format!("{}.{setting}", location.key)) {
        (location.file, location.line) = (file, line);
    }
}

/// Errors about variables and encodings name their line in the text.
fn line_in_reason(reason: &str) -> Option<usize> {
    let rest = reason.trim_start_matches("failed to read the file: ").strip_prefix("line ")?;
    rest.split([':', ' ']).next()?.parse().ok()
}

fn missing_file(reason: &str, files: &Directory) -> Option<String> {
    if reason.ends_with(MISSING) {
        return files.last_missing();
    }
    let (path, _) = reason.split_once(" was not found: provide it")?;
    Some(files.relative(Path::new(path)))
}

/// The first line at or after a location that mentions a path.
fn line_of(path: &str, from: &ErrorLocation, files: &Directory) -> Option<usize> {
    let content = files.read(&files.root().join(&from.file)).ok()?;
    let text = String::from_utf8_lossy(&content);
    let mut lines = text.lines().enumerate().skip(from.line.saturating_sub(1));
    let found = lines.find(|(_, line)| !line.trim_start().starts_with('#') && line.contains(path));
    found.map(|(index, _)| index + 1)
}
