//! Compose file errors.

use std::{io, path::Path};

use bramble_api_types::ErrorDetail;

/// An error in a Compose file, with its location.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}{reason}", location(.file, *.line, .key_path))]
pub struct ComposeError {
    /// The file; empty if the error is not specific to one.
    pub file: String,
    /// The line, from 1; 0 if it is not known.
    pub line: usize,
    /// The key path, such as `services.web.ports`; may be empty.
    pub key_path: String,
    /// The error message.
    pub reason: String,
    /// Structured details for an editor to highlight.
    pub detail: ErrorDetail,
}

impl ComposeError {
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self {
            file: String::new(),
            line: 0,
            key_path: String::new(),
            reason: reason.into(),
            detail: ErrorDetail::Whole,
        }
    }

    pub(crate) fn at(key_path: &[String], reason: impl Into<String>) -> Self {
        Self { key_path: key_path.join("."), ..Self::new(reason) }
    }

    /// Sets the details for an editor.
    #[must_use]
    pub fn with_detail(self, detail: ErrorDetail) -> Self {
        Self { detail, ..self }
    }

    pub(crate) fn unreadable(path: &Path, error: &io::Error) -> Self {
        Self::new(format!("failed to read the file: {error}")).caused_by(path, error)
    }

    /// Takes the detail from a failed read.
    pub(crate) fn caused_by(self, path: &Path, error: &io::Error) -> Self {
        if error.kind() == io::ErrorKind::NotFound {
            return self.with_detail(ErrorDetail::MissingFile(path.display().to_string()));
        }
        let inner = error.get_ref().and_then(|it| it.downcast_ref::<Self>());
        self.with_detail(inner.map(|it| it.detail.clone()).unwrap_or_default())
    }

    /// Sets the file unless one is already set.
    pub(crate) fn in_file(self, file: &str) -> Self {
        if self.file.is_empty() { Self { file: file.to_owned(), ..self } } else { self }
    }
}

fn location(file: &str, line: usize, key_path: &str) -> String {
    let mut text = String::new();
    if !file.is_empty() {
        text.push_str(file);
        if line > 0 {
            text.push_str(&format!(":{line}"));
        }
        text.push_str(": ");
    }
    if !key_path.is_empty() {
        text.push_str(key_path);
        text.push_str(": ");
    }
    text
}
