//! `lost+found`, where a repair puts the files and directories that have lost their names.
//!
//! The repair's own record goes there too. It is all moved to the trash before the daemon starts.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use bramble_durable::if_exists;

use super::transcript::Transcript;
use crate::SystemPaths;

const REPORT: &str = "e2fsck-report.txt";
const DAMAGED_INODES: &str = "damaged-inodes.txt";

/// The directory on the data partition.
pub fn directory(paths: &SystemPaths) -> PathBuf {
    paths.data.join("lost+found")
}

/// The inodes that have lost content in the repairs whose record is in `directory`.
///
/// # Errors
/// If the record is unreadable.
pub fn damaged_inodes(directory: &Path) -> io::Result<BTreeSet<u64>> {
    let text = if_exists(fs::read_to_string(directory.join(DAMAGED_INODES)))?;
    Ok(text.unwrap_or_default().lines().filter_map(|line| line.parse().ok()).collect())
}

/// Stores the record of a repair, in addition to that of an earlier one.
pub(super) fn record(directory: &Path, transcript: &Transcript) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    let mut inodes = damaged_inodes(directory)?;
    inodes.extend(&transcript.damaged_inodes);
    let lines: String = inodes.iter().map(|inode| format!("{inode}\n")).collect();
    bramble_durable::write(&directory.join(DAMAGED_INODES), lines.as_bytes())?;
    let mut report = if_exists(fs::read(directory.join(REPORT)))?.unwrap_or_default();
    report.extend(transcript.text.bytes());
    bramble_durable::write(&directory.join(REPORT), &report)
}

/// Moves Bramble's own directories and files back if only their names were lost. Returns those names.
pub(super) fn reattach(paths: &SystemPaths) -> io::Result<Vec<&'static str>> {
    let lost_found = directory(paths);
    let data_dir = paths.data_dir();
    let orphans = entries(&lost_found)?;
    let find = |is_match: &dyn Fn(&Path) -> bool| {
        let mut matches = orphans.iter().filter(|orphan| is_match(orphan));
        matches.next().filter(|_| matches.next().is_none())
    };
    if !data_dir.try_exists()?
        && let Some(orphan) = find(&|orphan| has_all(orphan, &["peering", "images"]))
    {
        bramble_durable::rename(orphan, &data_dir)?;
        return Ok(vec!["bramble"]);
    }
    let damaged = damaged_inodes(&lost_found)?;
    let is_intact =
        |path: &Path| path.metadata().is_ok_and(|found| !damaged.contains(&found.ino()));
    let peering = find(&|orphan| has_all(orphan, &["identity", "membership"]));
    let consensus = find(&|orphan| {
        is_intact(orphan) && ["log", "snapshot"].iter().all(|name| is_intact(&orphan.join(name)))
    });
    // The Raft log is encrypted for one identity, and a manager that has forgotten its log could
    // vote twice. So each of the two returns only if the other one is there.
    let has_peering = peering.is_some() || data_dir.join("peering").exists();
    let has_consensus = consensus.is_some() || data_dir.join("consensus").exists();
    // Some of these read every orphan, so only what is missing is searched for.
    let find_missing = |name: &'static str, is_match: &dyn Fn(&Path) -> bool| {
        let is_missing = data_dir.join(name).symlink_metadata().is_err();
        (name, is_missing.then(|| find(is_match)).flatten())
    };
    let candidates = [
        ("consensus", consensus.filter(|_| has_peering)),
        ("peering", peering.filter(|_| has_consensus)),
        find_missing("images", &|orphan| has_all(orphan, &["index", "layers", "unpacking"])),
        find_missing("containers", &holds_containers),
        find_missing("replicas", &holds_replicas),
        find_missing("networks.json", &|orphan| {
            has_fields(orphan, &["/0/spec/is_ingress", "/0/subnets"])
        }),
        find_missing("data-disk.json", &|orphan| {
            has_fields(orphan, &["/current/uuid", "/leftover"])
        }),
    ];
    let mut returned = Vec::new();
    for (name, orphan) in candidates {
        let target = data_dir.join(name);
        if let Some(orphan) = orphan.filter(|_| target.symlink_metadata().is_err()) {
            fs::create_dir_all(&data_dir)?;
            bramble_durable::rename(orphan, &target)?;
            returned.push(name);
        }
    }
    Ok(returned)
}

fn has_all(directory: &Path, names: &[&str]) -> bool {
    names.iter().all(|name| directory.join(name).exists())
}

/// Whether a directory has the record of a standalone container, which is named after its ID.
fn holds_containers(directory: &Path) -> bool {
    let is_id = |text: &str| text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    fs::read_dir(directory).into_iter().flatten().flatten().any(|entry| {
        entry.file_name().to_str().and_then(|name| name.strip_suffix(".json")).is_some_and(is_id)
    })
}

fn holds_replicas(directory: &Path) -> bool {
    let copies = entries(directory).unwrap_or_default();
    copies.iter().any(|copy| copy.join("drbd/data").is_file())
}

/// Whether a small file is a JSON document with values at these JSON pointers.
fn has_fields(file: &Path, pointers: &[&str]) -> bool {
    let is_small = file.metadata().is_ok_and(|found| found.is_file() && found.len() < 1 << 20);
    let bytes = is_small.then(|| fs::read(file).ok()).flatten().unwrap_or_default();
    let document = serde_json::from_slice::<serde_json::Value>(&bytes).unwrap_or_default();
    pointers.iter().all(|pointer| document.pointer(pointer).is_some())
}

/// The entries of a directory, without symbolic links.
fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = if_exists(fs::read_dir(directory))?.into_iter().flatten().flatten();
    Ok(entries.map(|entry| entry.path()).filter(|path| !path.is_symlink()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEERING: [&str; 2] = ["#14/identity", "#14/membership"];
    const CONSENSUS: [&str; 2] = ["#15/log/1.log", "#15/snapshot/snapshot"];

    /// A data partition with these files in `lost+found`.
    fn partition(root: &Path, files: &[&str]) -> SystemPaths {
        let paths = SystemPaths { data: root.to_owned(), ..SystemPaths::default() };
        for file in files.iter().map(|file| directory(&paths).join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "kept").unwrap();
        }
        paths
    }

    #[test]
    fn each_directory_is_recognized_by_its_contents() {
        let root = tempfile::tempdir().unwrap();
        let container = format!("#17/{}.json", "c".repeat(64));
        let others = [
            "#16/index",
            "#16/layers/a",
            "#16/unpacking/a",
            &container,
            "#18/a/drbd/data",
            "#19/a",
        ];
        let paths = partition(root.path(), &[&PEERING[..], &CONSENSUS, &others].concat());
        let networks = r#"[{"spec": {"name": "bridge", "is_ingress": false}, "subnets": []}]"#;
        fs::write(directory(&paths).join("#20"), networks).unwrap();
        let disk = r#"{"current": {"name": "ssd", "uuid": "1"}, "leftover": null}"#;
        fs::write(directory(&paths).join("#21"), disk).unwrap();
        assert_eq!(
            reattach(&paths).unwrap().join(" "),
            "consensus peering images containers replicas networks.json data-disk.json"
        );
        assert_eq!(fs::read(paths.data_dir().join("peering/identity")).unwrap(), b"kept");
        assert_eq!(entries(&directory(&paths)).unwrap(), [directory(&paths).join("#19")]);
        assert_eq!(reattach(&paths).unwrap(), Vec::<&str>::new());
    }

    #[test]
    fn an_identity_returns_only_with_its_intact_log_and_without_a_rival() {
        let rivals = [&PEERING[..], &CONSENSUS, &["#20/identity", "#20/membership"]].concat();
        for files in [&PEERING[..], &CONSENSUS, &rivals] {
            let root = tempfile::tempdir().unwrap();
            assert_eq!(reattach(&partition(root.path(), files)).unwrap(), Vec::<&str>::new());
        }
        let root = tempfile::tempdir().unwrap();
        let paths = partition(root.path(), &[PEERING, CONSENSUS].concat());
        let log = directory(&paths).join("#15/log").metadata().unwrap().ino();
        fs::write(directory(&paths).join(DAMAGED_INODES), log.to_string()).unwrap();
        assert_eq!(reattach(&paths).unwrap(), Vec::<&str>::new());
    }
}
