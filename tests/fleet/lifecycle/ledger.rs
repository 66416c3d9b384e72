//! The main invariant: every acknowledged write is live, or a listed trash entry or volume returns
//! it, unless the owner has deleted it or its only disk was destroyed.
//!
//! The ledger knows nothing about the effects of commands. Each write is a file with a name of its
//! own, and the ledger searches for it wherever an owner could. Backups do not count.

use std::{
    collections::{BTreeMap, BTreeSet},
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use super::{
    stack::VOLUMES,
    world::{World, text},
};

/// A file that is edited in place. Each version has another size.
pub(super) const SETTINGS: &str = "settings.txt";
/// How long a restarted node may take to list its part of an operation that has ended without it.
const RECOVERY: Duration = Duration::from_secs(20);

/// A volume, or its earlier data in the trash.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) entry: Option<String>,
    pub(super) volume: String,
    pub(super) hostname: String,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The writes by the owner's commands and by the host.
    pub(super) own: BTreeSet<String>,
    /// The writes that the owner has deleted, or whose only disk was destroyed.
    excused: BTreeSet<String>,
    /// The files of each place at the last audit.
    contents: BTreeMap<Place, BTreeSet<String>>,
}

impl Place {
    fn is_uploads(&self) -> bool {
        self.entry.is_none() && self.volume == VOLUMES[super::model::UPLOADS]
    }
}

impl Ledger {
    fn has(&self, write: &str) -> bool {
        self.contents.values().any(|files| files.contains(write))
    }
}

impl World {
    /// Checks the invariant. The entries of the trash do not change, so they are read again only
    /// after a fault and at every tenth step.
    pub(super) fn audit(&mut self) {
        let mut missing = self.acknowledged_writes();
        let started = Instant::now();
        loop {
            self.read_places(self.was_interrupted() || self.step_number().is_multiple_of(10));
            missing.retain(|write| !self.ledger.has(write));
            if missing.is_empty() {
                return;
            }
            assert!(
                self.was_interrupted() && started.elapsed() < RECOVERY,
                "{} acknowledged writes are lost: {missing:?} are in none of {:?}",
                missing.len(),
                self.ledger.contents.keys()
            );
            thread::sleep(Duration::from_millis(500));
        }
    }

    /// Excuses the writes that were only in places which the owner has deleted or destroyed. Those
    /// since the last audit went to the live uploads.
    pub(super) fn write_off(&mut self, is_gone: impl Fn(&Place) -> bool) {
        let mut writes = self.acknowledged_writes();
        let ledger = &mut self.ledger;
        if !ledger.contents.keys().any(|place| place.is_uploads() && is_gone(place)) {
            writes.retain(|write| ledger.has(write));
        }
        ledger.contents.retain(|place, _| !is_gone(place));
        writes.retain(|write| !ledger.has(write));
        ledger.excused.extend(writes);
    }

    fn acknowledged_writes(&self) -> Vec<String> {
        let mut writes = self.client.files();
        writes.extend(self.mailbox.files());
        writes.extend(self.ledger.own.iter().cloned());
        writes.retain(|write| !self.ledger.excused.contains(write));
        writes
    }

    fn read_places(&mut self, rereads_trash: bool) {
        let read = |place: Place| {
            let known = self.ledger.contents.get(&place);
            let known = known.filter(|_| place.entry.is_some() && !rereads_trash);
            let files = known.cloned().or_else(|| self.files_in(&place))?;
            Some((place, files))
        };
        self.ledger.contents = self.until("every listed volume and entry can be browsed", || {
            self.places().into_iter().map(read).collect()
        });
    }

    fn places(&self) -> Vec<Place> {
        let place = |entry: Option<String>, volume: &Value, node: &Value| Place {
            entry,
            volume: text(volume),
            hostname: text(&node["Hostname"]),
        };
        let mut volumes = self.list("/bramble/volumes?all=1");
        volumes.retain(|volume| {
            !["lost", "superseded"].contains(&text(&volume["Status"]).as_str())
                && volume["Name"] != "backups"
        });
        let mut places =
            Vec::from_iter(volumes.iter().map(|volume| place(None, &volume["Name"], volume)));
        for entry in self.trash() {
            for item in entry["Items"].as_array().unwrap() {
                places.push(place(Some(text(&entry["ID"])), &item["Volume"], item));
            }
        }
        places
    }

    /// The files with content in the root directory of a place.
    fn files_in(&self, place: &Place) -> Option<BTreeSet<String>> {
        let Place { entry, volume, hostname } = place;
        let line = match entry {
            Some(entry) => format!("trash files {entry} --volume {volume}"),
            None => format!("volume files ls {volume}: --node {hostname}"),
        };
        let mut command = self.site.project.command("bramble");
        command.args(line.split(' ')).args(["--format", "{{.Size}} {{.Name}}"]);
        let output = command.output().unwrap();
        if !output.status.success() {
            println!("`{line}` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
            thread::sleep(Duration::from_secs(1));
            return None;
        }
        let listing = String::from_utf8(output.stdout).unwrap();
        let name = |line: &str| match line.split_once(' ')? {
            ("0B", _) => None,
            (_, SETTINGS) => Some(line.to_owned()),
            (_, name) => Some(name.to_owned()),
        };
        Some(listing.lines().filter_map(name).collect())
    }
}
