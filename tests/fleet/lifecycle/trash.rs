//! What the trash must hold after a command has overwritten volumes.
//!
//! Photos are checked by browsing. Rows cannot be browsed, so only an undo checks them.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
    time::Duration,
};

use serde_json::Value;

use super::{
    model::{Data, Outcome, UPLOADS, Volume},
    stack::{Revision, Stack, VOLUMES},
    world::{Effect, Placed, World, text},
};
use crate::http::request;

/// The state before a command that overwrites volumes.
pub(super) struct Overwrite {
    /// The entry that the command restores, if it is an undo.
    pub(super) source: Option<Entry>,
    /// Those of its volumes that existed.
    volumes: Vec<Volume>,
    stack: Stack,
    /// The IDs of the entries that were already listed.
    earlier: BTreeSet<String>,
}

/// An entry that returns the stack to a revision with both volumes.
#[derive(Clone)]
pub(super) struct Entry {
    pub(super) id: String,
    /// The step that created it.
    pub(super) step: usize,
    pub(super) revision: Revision,
    /// Its volumes, and where they were.
    pub(super) volumes: BTreeMap<Volume, Placed>,
    /// The states that it can hold.
    pub(super) states: BTreeSet<Data>,
}

impl World {
    /// [`Self::perform`] for a command that must put the data of these volumes in the trash.
    pub(super) fn overwrite(&mut self, line: &str, volumes: &[Volume]) -> Effect {
        let mut volumes = volumes.to_vec();
        volumes.retain(|&volume| self.volume(volume).is_some());
        let overwrite =
            Overwrite { source: None, volumes, stack: self.stack, earlier: self.trash_ids() };
        Effect { overwrite: Some(overwrite), ..self.perform(line) }
    }

    /// Checks the trash after an overwrite has taken effect. A node that was down adds its items
    /// after the operation has ended.
    pub(super) fn check_displaced(
        &mut self,
        overwrite: &Overwrite,
        outcome: &Outcome,
        switch: &RangeInclusive<usize>,
    ) {
        let mut states = outcome.displaced(&overwrite.volumes, switch);
        let mut entries = Vec::new();
        for &volume in &overwrite.volumes {
            let name = VOLUMES[volume];
            let is_wanted = |entry: &Value| {
                !overwrite.earlier.contains(&text(&entry["ID"]))
                    && entry["Items"].as_array().unwrap().iter().any(|item| item["Volume"] == name)
            };
            let what = format!("the trash lists the previous data of {name}");
            let entry = self.until(&what, || self.trash().into_iter().find(is_wanted));
            states = self.browse(&text(&entry["ID"]), volume, &states);
            entries.push(entry);
        }
        if let Some(source) = &overwrite.source {
            let is_gone = || !self.trash_ids().contains(&source.id);
            self.lab().wait("the restored entry leaves the trash", is_gone);
        }
        let Some(revision) = overwrite.stack.complete() else { return };
        let Some(entry) = entries.first() else { return };
        let is_whole = entries.iter().all(|other| other["ID"] == entry["ID"]);
        assert!(is_whole, "the application is split over several entries: {entries:?}");
        // A node restores a volume that no task has used yet without recording a definition.
        // Shared data belongs to no single definition.
        if entry["Stack"] != "shop" {
            assert!(
                overwrite.stack.is_stopped() || self.gallery.is_some(),
                "the entry has no definition: {entry}"
            );
            return;
        }
        let place = |&volume: &Volume| (volume, self.volume(volume).unwrap());
        let volumes = overwrite.volumes.iter().map(place).collect();
        self.undoable = Some(Entry {
            id: text(&entry["ID"]),
            step: self.step_number(),
            revision,
            volumes,
            states,
        });
    }

    /// Checks that an entry has survived a failed undo.
    pub(super) fn check_kept(&self, entry: &Entry) {
        for &volume in entry.volumes.keys() {
            self.browse(&entry.id, volume, &entry.states);
        }
    }

    /// Lists a volume of an entry, and returns the expected states that match. One of them must.
    fn browse(&self, id: &str, volume: Volume, expected: &BTreeSet<Data>) -> BTreeSet<Data> {
        let format = "--format '{{.Size}}/{{.Name}}'";
        let line = format!("bramble trash files {id} --volume {} {format}", VOLUMES[volume]);
        let listing = self.until(&format!("`{line}` succeeds"), || {
            let output = self.site.project.shell(&line);
            output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
        });
        // A backup can capture a photo that is still empty.
        let written = listing.lines().filter(|file| !file.starts_with('0'));
        let names = written.filter_map(|file| file.rsplit('/').next()?.strip_suffix(".photo"));
        let photos = self.client.uploads(names);
        let mut states = expected.clone();
        states.retain(|data| volume != UPLOADS || data[UPLOADS] == photos);
        assert!(
            !states.is_empty(),
            "entry {id} has the files {photos:?}, expected one of these [rows, files]: {expected:?}"
        );
        states
    }

    fn trash_ids(&self) -> BTreeSet<String> {
        self.trash().iter().map(|entry| text(&entry["ID"])).collect()
    }

    /// The entries of all nodes, newest first.
    pub(super) fn trash(&self) -> Vec<Value> {
        let socket = self.lab().socket(self.site.project.node);
        self.until("every node lists its trash", || {
            let response =
                request(&socket, "GET", "/bramble/trash", None, Duration::from_secs(20))?;
            // `--binary` can name a release without a trash.
            if response.status == 404 {
                return Some(Vec::new());
            }
            let listing = response.body;
            listing["Entries"].as_array().filter(|_| listing["Warnings"][0].is_null()).cloned()
        })
    }
}
