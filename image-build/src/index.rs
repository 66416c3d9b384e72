//! The signed index from which nodes learn of OS updates: `cargo update-index`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, ensure};
use bramble_cluster::settings::is_index_url;
use bramble_update::{Index, IndexEntry, peek_head};
use clap::Args;

use crate::{keys, output, update::content};

/// The release notes in a release directory.
pub(crate) const NOTES: &str = "RELEASE-NOTES.txt";
/// Longer notes are shortened in the index.
const NOTES_BYTES: usize = 4_000;

/// Create the signed index of OS updates, in their directory
#[derive(Debug, Args)]
pub(crate) struct UpdateIndex {
    /// Update files of one version, one for each board
    #[arg(value_name = "FILE.bup", required = true)]
    updates: Vec<PathBuf>,
    /// Text file with the release notes
    #[arg(long, value_name = "FILE")]
    notes: Option<PathBuf>,
    /// Private signing key
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
}

impl UpdateIndex {
    pub(crate) fn run(self) -> Result<()> {
        write(&self.updates, &read_notes(self.notes.as_deref())?, &self.key)
    }
}

/// Writes the index beside the updates.
pub(crate) fn write(updates: &[PathBuf], notes: &str, key: &Path) -> Result<()> {
    let (mut release, mut boards) = (None, BTreeMap::new());
    for path in updates {
        let bytes = output::read(path)?;
        let header = peek_head(&mut bytes.as_slice())
            .with_context(|| format!("cannot read {}", path.display()))?;
        let own = (header.version, path.with_file_name(Index::NAME));
        ensure!(
            *release.get_or_insert_with(|| own.clone()) == own,
            "the updates must have one version and be in one directory"
        );
        let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let earlier =
            boards.insert(header.board.clone(), IndexEntry { file, content: content(&bytes) });
        ensure!(earlier.is_none(), "there are two updates for {}", header.board);
    }
    let (version, out) = release.context("there are no updates")?;
    let (index, key) =
        (Index { version, notes: shorten(notes.trim()), boards }, keys::read_secret(key)?);
    output::write(&out, &index.write(|bytes| keys::sign(&key, bytes, "Bramble update index"))?)?;
    println!("{}: {}", out.display(), index.version);
    Ok(())
}

/// The text of a file; empty without one.
pub(crate) fn read_notes(path: Option<&Path>) -> Result<String> {
    let bytes = path.map(output::read).transpose()?.unwrap_or_default();
    String::from_utf8(bytes).context("invalid release notes: expected UTF-8")
}

/// A version's section of the changelog, or else the unreleased changes.
pub(crate) fn changelog(version: &str) -> Result<String> {
    let text = read_notes(Some(&crate::root().join("CHANGELOG.md")))?;
    let section = |name: &str| {
        let section = text.split("\n## ").find(|it| it.starts_with(&format!("[{name}]")))?;
        Some(section.split_once('\n')?.1.trim())
    };
    Ok(format!("{}\n", section(version).or_else(|| section("Unreleased")).unwrap_or_default()))
}

/// Parses `--channel`.
pub(crate) fn parse_channel(url: &str) -> Result<String> {
    ensure!(is_index_url(url), "expected the HTTP or HTTPS URL of {}", Index::NAME);
    Ok(url.to_owned())
}

fn shorten(notes: &str) -> String {
    if notes.len() <= NOTES_BYTES {
        return notes.to_owned();
    }
    let start = &notes[..notes.floor_char_boundary(NOTES_BYTES)];
    format!("{}\n…", start.rsplit_once('\n').map_or(start, |(lines, _)| lines))
}
