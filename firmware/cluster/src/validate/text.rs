//! Validation of lengths and counts.

use std::time::Duration;

use crate::{Labels, Rejection, limits};

/// Checks a string in a spec.
pub(super) fn text(field: &str, value: &str) -> Result<(), Rejection> {
    max_length(field, value, limits::TEXT_BYTES)
}

/// Checks a string's length. Rejects NUL bytes, which system calls cannot accept.
pub(super) fn max_length(field: &str, value: &str, limit: usize) -> Result<(), Rejection> {
    if value.len() > limit {
        return Err(Rejection::over_limit(format!("bytes in the {field}"), limit));
    }
    if value.contains('\0') {
        return Err(Rejection::invalid(field, "must not contain a NUL byte"));
    }
    Ok(())
}

/// Checks the length of a list.
pub(super) fn list(field: &str, length: usize, limit: usize) -> Result<(), Rejection> {
    if length > limit {
        return Err(Rejection::over_limit(field, limit));
    }
    Ok(())
}

/// Checks labels or any other key-value map.
pub(super) fn labels(field: &str, labels: &Labels) -> Result<(), Rejection> {
    list(field, labels.len(), limits::LABELS)?;
    for (key, value) in labels {
        if key.is_empty() {
            return Err(Rejection::invalid(field, "keys must not be empty"));
        }
        max_length(field, key, limits::LABEL_BYTES)?;
        max_length(field, value, limits::LABEL_BYTES)?;
    }
    Ok(())
}

/// Checks a duration.
pub(super) fn duration(field: &str, duration: Duration) -> Result<(), Rejection> {
    if duration.as_secs() > limits::SECONDS {
        return Err(Rejection::invalid(field, "must not exceed one year"));
    }
    Ok(())
}

/// Checks an optional duration.
pub(super) fn optional_duration(field: &str, value: Option<Duration>) -> Result<(), Rejection> {
    value.map_or(Ok(()), |value| duration(field, value))
}
