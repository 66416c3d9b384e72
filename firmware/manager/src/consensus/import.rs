//! The one-way import of a consensus directory in storage format 1.
//!
//! Each manager converts its own directory without contacting the others, so the import keeps the
//! vote and every log position. Entries known to be committed become a snapshot. Each later entry
//! becomes an entry that holds the whole state after it, which Raft then commits or discards as it
//! would have the original.
//!
//! The new directory is written beside the old one and exchanged with it atomically. After a power
//! cut the directory is entirely in one format or the other.

mod reader;

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bramble_cluster::{Entry, NodeId, format1};
use bramble_peering::DiskKey;
use rustix::fs::{CWD, RenameFlags, renameat_with};

use self::reader::{OldContent, OldLog};
use super::{
    directory::{self, CATCH_UP_FILE, LOG_DIRECTORY, SNAPSHOT_DIRECTORY},
    error::StartError,
    log::{
        LogError,
        record::{self, Body, Change, Summary},
        segment::Segment,
    },
    propose::PROPOSAL_BYTES,
    snapshot::{SnapshotContents, SnapshotDirectory, SnapshotHeader},
    types::{Content, ImportedState, Item, Position},
};

/// The extension of the directory that holds the new files before the exchange, and the old after.
const STAGING: &str = "import";

/// A directory's contents in the current format, not yet written.
#[derive(Debug, PartialEq)]
struct Converted {
    summary: Summary,
    snapshot: SnapshotContents,
    uncommitted: Vec<Item>,
}

/// The state machine of format 1.
#[derive(Debug, Default, PartialEq)]
struct Machine {
    head: SnapshotHeader,
    state: format1::State,
}

/// Whether starting on this directory would import it, which cannot be undone. Writes nothing.
///
/// # Errors
/// If the directory is unreadable, or is in format 1 and cannot be converted.
pub fn needs_import(directory: &Path, node: NodeId) -> Result<bool, StartError> {
    Ok(read(directory, node)?.is_some())
}

/// Imports the directory if it is in format 1, and cleans up after an interrupted import.
pub(super) fn run(directory: &Path, node: NodeId, key: &DiskKey) -> Result<(), StartError> {
    run_in_steps(directory, node, key, &mut || {})
}

/// Calls `after_step` after each change to the disk.
fn run_in_steps(
    directory: &Path,
    node: NodeId,
    key: &DiskKey,
    after_step: &mut dyn FnMut(),
) -> Result<(), StartError> {
    let staging = directory.with_extension(STAGING);
    directory::remove(&staging)?;
    let Some(converted) = read(directory, node)? else { return Ok(()) };
    write(&staging, converted, key, after_step)?;
    if directory::exists(&directory.join(CATCH_UP_FILE))? {
        directory::begin_catch_up(&staging)?;
        after_step();
    }
    renameat_with(CWD, &staging, CWD, directory, RenameFlags::EXCHANGE)
        .map_err(|error| failed("replace", directory)(error.into()))?;
    after_step();
    if let Some(parent) = directory.parent() {
        bramble_durable::sync_directory(parent).map_err(failed("flush", parent))?;
        after_step();
    }
    // The old files are not kept: they hold the CA's private key unencrypted.
    directory::remove(&staging)?;
    after_step();
    tracing::info!("imported the cluster state from storage format 1");
    Ok(())
}

fn read(directory: &Path, node: NodeId) -> Result<Option<Converted>, StartError> {
    let Some(log) = reader::log(&directory.join(LOG_DIRECTORY), node)? else { return Ok(None) };
    let (head, state) = match log.summary.last {
        Some(_) => reader::snapshot(&directory.join(SNAPSHOT_DIRECTORY))?,
        // A demoted manager keeps only its vote. A snapshot beside it is a leftover.
        None => Default::default(),
    };
    convert(&log, Machine { head, state }).map(Some)
}

fn convert(log: &OldLog, mut machine: Machine) -> Result<Converted, StartError> {
    if !directory::is_consistent(log.summary.purged, log.summary.last, machine.head.applied) {
        return Err(StartError::Inconsistent);
    }
    let mut entries = log.entries.range(machine.next_index()..).map(|(_, entry)| entry).peekable();
    while let Some((position, content)) = entries.next_if(|(at, _)| Some(*at) <= log.committed) {
        machine.apply(*position, content)?;
    }
    let snapshot =
        SnapshotContents { head: machine.head.clone(), state: Arc::new(machine.state.upgrade()) };
    let mut uncommitted = Vec::new();
    for (position, content) in entries {
        machine.apply(*position, content)?;
        let content = match content {
            OldContent::Blank => Content::Blank,
            OldContent::Entry(_) => Content::Imported(machine.export()?),
            OldContent::Voters(voters) => Content::Voters(voters.clone()),
        };
        uncommitted.push(Item { position: *position, content });
    }
    if machine.head.applied < log.summary.last {
        return Err(StartError::Inconsistent);
    }
    let applied = snapshot.head.applied;
    let summary = Summary { purged: applied, last: applied, ..log.summary };
    Ok(Converted { summary, snapshot, uncommitted })
}

impl Machine {
    fn next_index(&self) -> u64 {
        self.head.applied.map_or(0, |applied| applied.index + 1)
    }

    fn apply(&mut self, position: Position, content: &OldContent) -> Result<(), StartError> {
        if position.index != self.next_index() {
            return Err(StartError::Inconsistent);
        }
        self.head.applied = Some(position);
        match content {
            OldContent::Blank => {}
            OldContent::Entry(entry) => {
                self.head.at = self.head.at.max(entry.at);
                self.state.apply(&Entry { at: self.head.at, ..entry.clone() });
            }
            OldContent::Voters(voters) => {
                self.head.voters_since = Some(position);
                self.head.voters = voters.clone();
            }
        }
        Ok(())
    }

    fn export(&self) -> Result<ImportedState, StartError> {
        let state = bramble_cluster::snapshot::encode(&self.state.upgrade());
        if state.len() > PROPOSAL_BYTES {
            let reason = format!(
                "the format 1 state has {} bytes and at most {PROPOSAL_BYTES} can be imported: \
                 remove unused services with the previous release first",
                state.len()
            );
            return Err(StartError::Restore { reason });
        }
        Ok(ImportedState { at: self.head.at, state })
    }
}

fn write(
    directory: &Path,
    Converted { summary, snapshot, uncommitted }: Converted,
    key: &DiskKey,
    after_step: &mut dyn FnMut(),
) -> Result<(), StartError> {
    let (log, snapshots) = (directory.join(LOG_DIRECTORY), directory.join(SNAPSHOT_DIRECTORY));
    for path in [&log, &snapshots] {
        bramble_durable::create_dir_all(path).map_err(failed("create", path))?;
        after_step();
    }
    if snapshot.head.applied.is_some() {
        SnapshotDirectory::open(&snapshots, key)?.0.save(&snapshot)?;
        after_step();
    }
    let body = |change: Change| {
        let bytes = record::encode(&change).map_err(io::Error::other);
        let mut body = Body::default();
        body.push(&bytes.map_err(failed("write", &log))?);
        Ok::<_, LogError>(body)
    };
    let mut segment = Segment::create(&log, 1, body(Change::Opened(summary))?, key)?;
    after_step();
    for item in uncommitted {
        segment.append(body(Change::Appended(item))?)?;
        after_step();
    }
    segment.flush()?;
    after_step();
    Ok(())
}

fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> LogError {
    let path = PathBuf::from(path);
    move |source| LogError::File { action, path, source }
}

#[cfg(test)]
mod tests;
