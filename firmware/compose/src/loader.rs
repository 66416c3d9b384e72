//! State shared while loading Compose files.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use serde_json::Value;

use crate::{
    budget::Budget,
    error::ComposeError,
    files::{Environment, Files, text},
    lines::Origins,
    template,
    yaml::{self, Document},
};

/// Maximum total input size. A file counts each time it is read.
const BYTES_MAX: usize = 4 << 20;

/// Reads one file and merges it into the model.
pub(crate) type Read = fn(&mut Loader<'_>, &Path, &Path, Value) -> Result<Value, ComposeError>;

/// The loader's state.
pub(crate) struct Loader<'a> {
    pub(crate) files: &'a dyn Files,
    pub(crate) environment: Environment,
    pub(crate) budget: Budget,
    pub(crate) warnings: Vec<String>,
    /// Variables that are not set.
    pub(crate) missing: BTreeSet<String>,
    /// The files being loaded, for cycle detection.
    pub(crate) open: Vec<PathBuf>,
    /// Source locations in the files read so far.
    pub(crate) origins: Origins,
    /// The remaining size budget in bytes.
    remaining: usize,
}

impl<'a> Loader<'a> {
    pub(crate) fn new(files: &'a dyn Files, environment: Environment, budget: Budget) -> Self {
        let (warnings, missing, open) = (Vec::new(), BTreeSet::new(), Vec::new());
        let origins = Origins::default();
        Self { files, environment, budget, warnings, missing, open, origins, remaining: BYTES_MAX }
    }

    /// Charges input or expansion to the size budget, because a small file can expand enormously.
    pub(crate) fn spend(&mut self, bytes: usize) -> Result<(), ComposeError> {
        let remaining = self.remaining.checked_sub(bytes);
        self.remaining = remaining.ok_or_else(|| {
            ComposeError::new(
                "`include` and `extends` expand to too much data: reduce the repetition",
            )
        })?;
        Ok(())
    }

    /// The YAML documents of a file, after interpolation.
    pub(crate) fn documents(
        &mut self,
        directory: &Path,
        file: &Path,
    ) -> Result<Vec<Document>, ComposeError> {
        let name = file.display().to_string();
        let text = text(self.files, &directory.join(file)).map_err(|error| {
            ComposeError::unreadable(&directory.join(file), &error).in_file(&name)
        })?;
        self.spend(text.len()).map_err(|error| error.in_file(&name))?;
        let mut documents = yaml::read(&text).map_err(|error| error.in_file(&name))?;
        documents.retain(|document| !document.root.is_null());
        for document in &mut documents {
            if !document.root.is_object() {
                return Err(ComposeError::new("the top level of a Compose file must be a mapping")
                    .in_file(&name));
            }
            template::interpolate(
                &mut document.root,
                &self.environment,
                &mut self.missing,
                &mut self.budget,
            )
            .map_err(|error| {
                let line = document.line(&error.key_path);
                ComposeError { line, ..error }.in_file(&name)
            })?;
        }
        Ok(documents)
    }
}
