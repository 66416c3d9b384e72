//! Kills a process at each system call with which its restores change or flush a directory.

use std::{fs, io, path::Path};

use bramble_cluster::{
    VolumeId,
    operation::{RestorePart, RestoreSource},
};
use bramble_containers::{Layout, Replacement};

use super::{STAGED, clean_up, exchange::Exchange};
use crate::{backup::kills::kill_at_every_step, trash::Trash};

const FILES: [&str; 2] = ["row", "photos/cat"];

/// The operation `first` restores a backup, and the others restore its entry.
const JOBS: &[Job] = &[
    Job::Stage("first"),
    Job::Switch("first"),
    Job::Commit("first"),
    Job::Expect(&["backup", "original"]),
    Job::Stage("cancelled"),
    Job::Abort("cancelled"),
    Job::StageLate("cancelled"),
    Job::Expect(&["backup", "original"]),
    Job::Stage("failed"),
    Job::Switch("failed"),
    Job::Undo("failed"),
    Job::Abort("failed"),
    Job::StageLate("failed"),
    Job::Expect(&["backup", "original"]),
    Job::Stage("last"),
    Job::Switch("last"),
    Job::Commit("last"),
    Job::Expect(&["original", "backup"]),
    Job::Empty,
    Job::Expect(&["original"]),
];

#[derive(Debug, Clone, Copy)]
enum Job {
    Stage(&'static str),
    StageLate(&'static str),
    Switch(&'static str),
    Undo(&'static str),
    Commit(&'static str),
    Abort(&'static str),
    Empty,
    /// Checks the result of [`versions`].
    Expect(&'static [&'static str]),
}

impl Job {
    fn run(self, layout: &Layout) -> io::Result<()> {
        let of = |operation: &str| exchange(layout, Some(operation));
        match self {
            Self::Stage(operation) => stage(&of(operation))?,
            Self::StageLate(operation) => assert!(stage(&of(operation)).is_err()),
            Self::Switch(operation) => of(operation).staging.switch()?,
            Self::Undo(operation) => of(operation).staging.undo()?,
            Self::Commit(operation) => assert!(clean_up(&of(operation), true, &[])?.is_some()),
            Self::Abort(operation) => assert!(clean_up(&of(operation), false, &[])?.is_none()),
            Self::Empty => {
                // This also reads every listed item, so a partly deleted one must not be listed.
                assert_eq!(versions(layout)[0], "original");
                for item in Trash::new(layout).items()? {
                    item?.delete()?;
                }
            }
            Self::Expect(expected) => assert_eq!(versions(layout), expected),
        }
        Ok(())
    }
}

fn exchange(layout: &Layout, operation: Option<&str>) -> Exchange {
    let existing = Some(VolumeId::from_random(1));
    let mut part = RestorePart { name: "db".to_owned(), existing, ..RestorePart::default() };
    if operation.is_some_and(|operation| operation != "first") {
        part.source = RestoreSource::Trash { key: "first-0".to_owned(), holder: part.node };
    }
    let key = operation.map(|operation| format!("{operation}-0"));
    let staging = Replacement::of_volume(layout, "db", key.as_deref()).unwrap();
    Exchange { layout: layout.clone(), part, key, staging }
}

fn stage(exchange: &Exchange) -> io::Result<()> {
    if exchange.staging.has(STAGED)? {
        return Ok(());
    }
    exchange.begin(|| false)?;
    if !matches!(exchange.part.source, RestoreSource::Trash { .. }) {
        fill(&exchange.staging.files(), "backup");
    }
    exchange.staging.mark(STAGED)
}

fn fill(directory: &Path, version: &str) {
    fs::create_dir_all(directory.join("photos")).unwrap();
    for file in FILES {
        fs::write(directory.join(file), version).unwrap();
    }
}

/// The version of the live files, and then that of each listed item. All must be complete.
fn versions(layout: &Layout) -> Vec<String> {
    let items = Trash::new(layout).items().unwrap().into_iter().map(Result::unwrap);
    let mut directories = vec![layout.volumes().join("db/data")];
    directories
        .extend(items.filter(|item| item.is_listed(false)).map(|item| item.files().unwrap()));
    Vec::from_iter(directories.iter().map(|directory| {
        let contents = FILES.map(|file| fs::read_to_string(directory.join(file)).unwrap());
        assert_eq!(contents[0], contents[1]);
        contents[0].clone()
    }))
}

/// Runs the jobs that have not reported their success, as the leader does.
fn resume(layout: &Layout) {
    for (index, job) in JOBS.iter().enumerate() {
        let report = layout.data_dir().join(format!("done-{index}"));
        if !report.exists() {
            job.run(layout).unwrap_or_else(|error| panic!("{job:?}: {error}"));
            fs::write(report, "").unwrap();
        }
    }
}

fn prepare(layout: &Layout) {
    fill(&layout.volumes().join("db/data"), "original");
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn the_trash_survives_a_kill_at_every_step() {
    kill_at_every_step("the_trash_survives_a_kill_at_every_step", prepare, resume, resume);
}

#[test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs external programs")]
fn a_killed_local_restore_lists_only_displaced_files() {
    let restore = |layout: &Layout| {
        let mut exchange = exchange(layout, None);
        stage(&exchange).unwrap();
        let mut staged = exchange.stage_in_trash().unwrap();
        exchange.staging = exchange.staging.with_files(staged.item.data());
        exchange.staging.switch().unwrap();
        staged.item.confirm_switch().unwrap();
        clean_up(&exchange, true, &[]).unwrap();
        assert_eq!(versions(layout), ["backup", "original"]);
    };
    // Nothing repeats such a restore.
    kill_at_every_step(
        "a_killed_local_restore_lists_only_displaced_files",
        prepare,
        restore,
        |layout| {
            let found = versions(layout);
            assert!(found == ["original"] || found == ["backup", "original"], "{found:?}");
        },
    );
}
