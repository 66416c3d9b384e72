//! Records on this computer what an import has changed, so that a later run can finish or undo it.

use std::{
    fs::{self, File, TryLockError},
    path::PathBuf,
};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The record of one project, locked against other imports.
pub(super) struct Journal {
    pub(super) record: Record,
    path: PathBuf,
    _lock: File,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Record {
    pub(super) stack: String,
    pub(super) phase: Phase,
    /// The containers to put back, in the order in which they start.
    pub(super) containers: Vec<Original>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Phase {
    /// The import has created no stack.
    #[default]
    Copying,
    /// The deployment may have been accepted.
    Deployed,
    /// The stack has converged.
    Done,
    /// The stack was stopped in favour of the source.
    Undone,
}

/// A container as it was before the first attempt.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Original {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) service: String,
    pub(super) restart_policy: Value,
    pub(super) was_running: bool,
    /// The timeout in seconds of a stop that may be in progress.
    pub(super) stopping: Option<i64>,
}

impl Journal {
    pub(super) fn open(daemon: &str, project: &str) -> Result<Self> {
        let state =
            std::env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|it| it.is_absolute());
        let state = state.or_else(|| Some(std::env::home_dir()?.join(".local/state")));
        let directory = state.context("set HOME or XDG_STATE_HOME")?.join("bramble/imports");
        let key = bramble_images::digest_of(format!("{daemon}\0{project}").as_bytes());
        let path = directory.join(format!("{:.16}.json", key.hex()));
        let failed = || format!("cannot open the import's journal {}", path.display());
        bramble_durable::create_dir_all(&directory).with_context(failed)?;
        let lock = File::create(path.with_extension("lock")).with_context(failed)?;
        match lock.try_lock() {
            Err(TryLockError::WouldBlock) => bail!("another import of {project} is still running"),
            locked => locked.with_context(failed)?,
        }
        let stored = bramble_durable::if_exists(fs::read(&path)).with_context(failed)?;
        let record = stored.map(|bytes| serde_json::from_slice(&bytes)).transpose();
        Ok(Self { record: record.with_context(failed)?.unwrap_or_default(), path, _lock: lock })
    }

    /// Whether the stack may be running.
    pub(super) const fn may_have_copy(&self) -> bool {
        matches!(self.record.phase, Phase::Deployed | Phase::Done)
    }

    pub(super) fn has_service(&self, name: &str) -> bool {
        self.record.containers.iter().any(|it| it.service == name)
    }

    pub(super) fn enter(&mut self, phase: Phase) -> Result<()> {
        self.record.phase = phase;
        self.save()
    }

    pub(super) fn save(&self) -> Result<()> {
        bramble_durable::write(&self.path, &serde_json::to_vec(&self.record)?)
            .with_context(|| format!("cannot write {}", self.path.display()))
    }
}
