//! The part of an appliance's boot that finds, moves and mounts its data.

use std::{
    fs, io,
    panic::resume_unwind,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use bramble_cluster::DiskSpec;
use bramble_containers::Layout;
use bramble_host::{
    SystemPaths,
    consoles::Consoles,
    modules::{Coldplug, Modules},
};
use rustix::mount::{MountFlags, mount, mount_bind};

use super::{DIRECTORIES, Location, Record, UNUSABLE, relocation};
use crate::{
    deletion::{Reason, delete_file},
    disks::{
        DiskError, failed,
        mounts::{self, Mounts},
    },
};

/// Long enough for a hard disk behind a hub to spin up.
const DISK_TIMEOUT: Duration = Duration::from_secs(45);
const PAUSE: Duration = Duration::from_millis(100);

/// Puts the data in place, and returns health warnings. Calls `pulse` meanwhile, and leaves no thread.
pub fn attach(layout: &Layout, pulse: &mut dyn FnMut()) -> Vec<String> {
    let mut warnings = Vec::new();
    let attached = match Record::read(layout) {
        Ok(Record { current, requested: None, leftover: None, .. }) if current.is_boot_disk() => {
            relocation::finish(layout.data_dir()).map_err(|error| failed(&error))
        }
        Ok(record) => with_pulse(pulse, || open(layout, record, &mut warnings)),
        Err(error) => Err(DiskError::Failed(format!("{} is unreadable: {error}", super::RECORD))),
    };
    let marked = match attached {
        Ok(()) => delete_file(&layout.diskless_marker(), Reason::Scratch),
        Err(error) => {
            warnings.push(format!(
                "the data disk is unavailable, so tasks that store data wait: {error}"
            ));
            stand_in(layout)
        }
    };
    warnings
        .extend(marked.err().map(|error| format!("failed to prepare the data directory: {error}")));
    warnings
}

fn open(layout: &Layout, mut record: Record, warnings: &mut Vec<String>) -> Result<(), DiskError> {
    let io = |error: io::Error| failed(&error);
    let mut root = root_of(layout, &record.current)?;
    if !root.is_dir() {
        return Err(DiskError::Failed(format!("{} was deleted from it", record.current.directory)));
    }
    relocation::finish(&root).map_err(io)?;
    if let Some(location) = record.requested.take() {
        // A move that crashes the node must not be repeated at every boot.
        "it was interrupted".clone_into(&mut record.error);
        record.write(layout).map_err(io)?;
        Consoles::print("moving the data; the node stays offline until that is done");
        let copied = root_of(layout, &location).and_then(|target| {
            relocation::copy(layout, &root, &target, &record.binds).map(|()| target).map_err(io)
        });
        match copied {
            Ok(target) => {
                root = target;
                record = Record {
                    current: location,
                    leftover: Some(record.current),
                    ..Record::default()
                };
            }
            Err(error) => record.error = error.to_string(),
        }
        record.write(layout).and_then(|()| relocation::finish(&root)).map_err(io)?;
        if !record.error.is_empty() {
            warnings.push(format!("the data was not moved: {}", record.error));
        }
    }
    if let Some(original) = record.leftover.take() {
        let deleted =
            root_of(layout, &original).and_then(|old| relocation::delete(&old).map_err(io));
        warnings
            .extend(deleted.err().map(|error| format!("failed to delete the moved data: {error}")));
        record.write(layout).map_err(io)?;
    }
    // The disk that the data has left can now be checked or erased.
    let disks = Mounts::of("self").0.into_iter().map(|mount| mount.point);
    let disks = disks.filter(|point| point.parent() == Some(&mount_points()));
    disks.filter(|point| !root.starts_with(point)).for_each(|point| mounts::detach(&point));
    for name in DIRECTORIES.into_iter().filter(|_| !record.current.is_boot_disk()) {
        let (source, point) = (root.join(name), layout.data_dir().join(name));
        fs::create_dir_all(&source).and_then(|()| fs::create_dir_all(&point)).map_err(io)?;
        mount_bind(&source, &point).map_err(|error| failed(&error))?;
    }
    Ok(())
}

/// Below the data partition, whose mounts are flushed at shutdown.
fn mount_points() -> PathBuf {
    SystemPaths::default().data.join("disks")
}

/// Waits for a place's disk and mounts it.
fn root_of(layout: &Layout, location: &Location) -> Result<PathBuf, DiskError> {
    if location.is_boot_disk() {
        return Ok(layout.data_dir().to_owned());
    }
    let (paths, point) = (SystemPaths::default(), mount_points().join(&location.uuid));
    if Mounts::of("self").at(&point).is_some() {
        return Ok(point.join(&location.directory));
    }
    let modules = Modules::of_this_kernel(&paths).unwrap_or_else(|_| Modules::none(&paths));
    let (started, mut coldplug) = (Instant::now(), Coldplug::default());
    let device = loop {
        match mounts::find(&location.uuid) {
            Err(DiskError::Missing(_)) if started.elapsed() < DISK_TIMEOUT => {}
            found => break found?,
        }
        coldplug.load_new(&modules);
        thread::sleep(PAUSE);
    };
    // Another reboot would not make this same device usable.
    fs::write(layout.run_dir().join(UNUSABLE), device.sequence.to_string())
        .map_err(|it| failed(&it))?;
    let (file_system, source) = ("ext4".to_owned(), location.uuid.clone());
    let disk =
        DiskSpec { file_system, source, node: Some(Default::default()), ..DiskSpec::default() };
    mounts::mount(&location.name, &disk, &point, &mut || {})?;
    Ok(point.join(&location.directory))
}

/// Covers the directories on the boot disk, so that nothing is stored there instead.
fn stand_in(layout: &Layout) -> io::Result<()> {
    let covered = DIRECTORIES.map(|name| {
        let point = layout.data_dir().join(name);
        // Tasks without data still need images and anonymous volumes.
        let is_read_only = matches!(name, "replicas" | "paths");
        let flags = if is_read_only { MountFlags::RDONLY } else { MountFlags::empty() };
        fs::create_dir_all(&point)?;
        Ok(mount("tmpfs", &point, "tmpfs", flags | MountFlags::NODEV, c"mode=0755,size=25%")?)
    });
    covered.into_iter().chain([fs::write(layout.diskless_marker(), "")]).collect()
}

fn with_pulse<T: Send>(pulse: &mut dyn FnMut(), work: impl FnOnce() -> T + Send) -> T {
    thread::scope(|scope| {
        let worker = scope.spawn(work);
        while !worker.is_finished() {
            pulse();
            thread::sleep(PAUSE);
        }
        worker.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}
