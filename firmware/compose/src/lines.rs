//! Maps model keys to source lines for error messages.

use std::collections::BTreeMap;

use crate::error::ComposeError;

/// The source line of a value and of its nested keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Lines {
    line: usize,
    inner: BTreeMap<String, Lines>,
}

impl Lines {
    pub(crate) fn insert(&mut self, key_path: &[String], line: usize) {
        match key_path {
            [] => self.line = line,
            [key, rest @ ..] => self.inner.entry(key.clone()).or_default().insert(rest, line),
        }
    }

    /// Returns the line of a key path or its nearest parent, and the number of keys matched.
    pub(crate) fn find(&self, key_path: &str) -> (usize, usize) {
        let (mut lines, mut line, mut depth) = (self, 0, 0);
        for key in key_path.split('.') {
            let Some(inner) = lines.inner.get(key) else { break };
            lines = inner;
            depth += 1;
            line = if lines.line > 0 { lines.line } else { line };
        }
        (line, depth)
    }
}

/// The source lines of all files that were merged into a model.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Origins(Vec<(String, Lines)>);

impl Origins {
    pub(crate) fn add(&mut self, file: &str, lines: Lines) {
        self.0.push((file.to_owned(), lines));
    }

    /// Adds the file and line to an error that has only a key path. If several files set the key,
    /// the last one wins.
    pub(crate) fn locate(&self, error: ComposeError) -> ComposeError {
        if !error.file.is_empty() || error.key_path.is_empty() {
            return error;
        }
        let found = self.0.iter().map(|(file, lines)| (file, lines.find(&error.key_path)));
        match found.max_by_key(|(_, (_, depth))| *depth) {
            Some((file, (line, depth))) if depth > 0 => {
                ComposeError { file: file.clone(), line, ..error }
            }
            _ => error,
        }
    }
}
