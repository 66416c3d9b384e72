//! Finds the file and line that an error of a deployment concerns, for editors.

use std::path::Path;

use bramble_api_types::{ErrorDetail, stack::ErrorLocation};
use bramble_cluster::{Kind, Rejection};
use bramble_compose::{Files, stack::Stack};
use hyper::StatusCode;

use super::sources::Directory;
use crate::ControlError;

/// Adds or refines the location of an error. Its status and message stay the same.
pub(super) fn locate(
    error: ControlError,
    stack: Option<&Stack>,
    files: &Directory,
) -> ControlError {
    let (status, message) = (error.status(), error.to_string());
    let found = match &error {
        ControlError::Located { location, .. } => Some(ErrorLocation::clone(location)),
        ControlError::Refused { .. } => decode_legacy(&message),
        _ => None,
    };
    let Some(mut location) = found else { return error };
    if let Some(stack) = stack {
        narrow(&mut location, stack);
    }
    if let ErrorDetail::Line(line) = location.detail {
        location.line = line;
    }
    if !location.file.is_empty() {
        location.file = files.relative(Path::new(&location.file));
    }
    if let ErrorDetail::MissingFile(path) = std::mem::take(&mut location.detail) {
        let missing = files.relative(Path::new(&path));
        if location.line == 0 {
            files.main().clone_into(&mut location.file);
        }
        location.line = line_of(&missing, &location, files).unwrap_or(location.line);
        location.reason = format!("the file {missing} is missing");
        location.missing = Some(missing);
    }
    ControlError::Located { status, message, location: Box::new(location) }
}

/// Names the object in an error.
pub(super) fn about(kind: Kind, name: &str, error: &ControlError) -> ControlError {
    let detail = match error {
        ControlError::NoSuchImage { .. } => ErrorDetail::key("image"),
        ControlError::NotFound { kind, .. } => ErrorDetail::Key(format!("{kind}s")),
        ControlError::Field(invalid) => ErrorDetail::of_field(&invalid.field),
        _ => ErrorDetail::Whole,
    };
    located(kind, name, error, detail)
}

/// Names the object in a rejection.
pub(super) fn rejected(kind: Kind, name: &str, rejection: Rejection) -> ControlError {
    let detail = match &rejection {
        Rejection::PortTaken { .. } => ErrorDetail::key("ports"),
        Rejection::AddressTaken { .. } => ErrorDetail::key("networks"),
        Rejection::NotFound { kind, .. } => ErrorDetail::Key(format!("{kind}s")),
        Rejection::Invalid { field, .. } => ErrorDetail::of_field(field),
        _ => ErrorDetail::Whole,
    };
    located(kind, name, &rejection.into(), detail)
}

/// Status 404 is reserved for a leader that lacks the route.
fn located(kind: Kind, name: &str, error: &ControlError, detail: ErrorDetail) -> ControlError {
    let status = Some(error.status()).filter(|status| *status != StatusCode::NOT_FOUND);
    let (key, reason) = (format!("{kind}s.{name}"), error.to_string());
    ControlError::Located {
        status: status.unwrap_or(StatusCode::BAD_REQUEST),
        message: format!("{kind} {name}: {error}"),
        location: Box::new(ErrorLocation { key, reason, detail, ..ErrorLocation::default() }),
    }
}

/// Parses `service shop_web: reason` from a leader whose release sends no location.
fn decode_legacy(message: &str) -> Option<ErrorLocation> {
    let (object, reason) = message.split_once(": ")?;
    let (kind, name) = object.split_once(' ')?;
    ["service", "network", "secret", "config"].contains(&kind).then(|| ErrorLocation {
        key: format!("{kind}s.{name}"),
        reason: reason.to_owned(),
        detail: ErrorDetail::decode_legacy(reason),
        ..ErrorLocation::default()
    })
}

/// Moves from an object to the setting concerned, if the file has it.
fn narrow(location: &mut ErrorLocation, stack: &Stack) {
    // The leader knows no files, and uses the objects' full names.
    if location.file.is_empty() {
        location.key = location.key.replacen(&format!(".{}_", stack.name), ".", 1);
    }
    let setting = match &location.detail {
        ErrorDetail::Key(key) => key.as_str(),
        ErrorDetail::Whole | ErrorDetail::Line(_) | ErrorDetail::MissingFile(_) => "",
    };
    if let Some((file, line)) = stack.line_of(&format!("{}.{setting}", location.key)) {
        (location.file, location.line) = (file, line);
    }
}

/// The first line at or after a location that mentions a path.
fn line_of(path: &str, from: &ErrorLocation, files: &Directory) -> Option<usize> {
    let content = files.read(&files.root().join(&from.file)).ok()?;
    let text = String::from_utf8_lossy(&content);
    let mut lines = text.lines().enumerate().skip(from.line.saturating_sub(1));
    let found = lines.find(|(_, line)| !line.trim_start().starts_with('#') && line.contains(path));
    found.map(|(index, _)| index + 1)
}
