//! The supervisor's cgroup operations: listing processes, detecting OOM kills, and removal.
//!
//! libcontainer creates and populates the cgroups. The supervisor inspects and removes them without
//! blocking.

mod changes;
mod join_method;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    sys::{
        signal::{Signal, kill},
        statfs::{CGROUP2_SUPER_MAGIC, statfs},
    },
    unistd::Pid,
};

pub(crate) use self::join_method::JoinMethod;
use crate::mount_table::MountTable;

/// Where the hierarchies are mounted.
const ROOT: &str = "/sys/fs/cgroup";
/// The cgroup for processes that must leave a root cgroup.
const LEAF: &str = "init";
/// The maximum number of hierarchies taken from the mount table.
const MAX_HIERARCHIES: usize = 32;
/// The maximum depth of the nested cgroups that a container may have created.
const MAX_DEPTH: usize = 64;

/// Whether this node uses cgroup v2 rather than v1.
pub(crate) fn is_unified() -> bool {
    statfs(ROOT).is_ok_and(|stat| stat.filesystem_type() == CGROUP2_SUPER_MAGIC)
}

/// Whether the kernel can limit memory. Raspberry Pi OS disables this by default.
pub fn has_memory_controller() -> bool {
    has_memory_controller_in(Path::new(ROOT))
}

fn has_memory_controller_in(root: &Path) -> bool {
    match fs::read_to_string(root.join("cgroup.controllers")) {
        Ok(names) => names.split_whitespace().any(|name| name == "memory"),
        Err(_) => root.join("memory/memory.limit_in_bytes").exists(),
    }
}

/// Moves this process to a leaf of the cgroup that the service manager delegated to it, and returns
/// the parent cgroup for containers. Returns `None` on cgroup v1.
///
/// # Errors
/// If the cgroup is not writable.
pub fn enter_delegated_cgroup() -> io::Result<Option<PathBuf>> {
    let memberships = fs::read_to_string("/proc/self/cgroup")?;
    let own = memberships.lines().find_map(|line| line.strip_prefix("0::"));
    let Some(own) = own.filter(|_| is_unified()).map(Path::new) else { return Ok(None) };
    move_processes_to_leaf(&cgroup_path(Path::new(ROOT), own))?;
    Ok(Some(own.join("containers")))
}

/// Prepares `parent` to hold the containers' cgroups.
pub(crate) fn prepare_parent(parent: &Path) -> io::Result<()> {
    if is_unified() { prepare_parent_in(Path::new(ROOT), parent) } else { Ok(()) }
}

/// Creates the parent in advance. If two containers start at once and both try to create it,
/// libcontainer fails the second.
fn prepare_parent_in(root: &Path, parent: &Path) -> io::Result<()> {
    fs::create_dir_all(cgroup_path(root, parent))?;
    move_processes_to_leaf(root)
}

/// Moves all processes of `root` to a leaf, unless it is the real root cgroup. Any other cgroup,
/// such as a container's, cannot both hold processes and enable controllers for its children
/// (cgroups(7), "no internal processes").
fn move_processes_to_leaf(root: &Path) -> io::Result<()> {
    // Only the real root cgroup, which is exempt from the rule, lacks this file.
    if !root.join("cgroup.type").exists() {
        return Ok(());
    }
    let leaf = root.join(LEAF);
    match fs::create_dir(&leaf) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        created => created?,
    }
    for process in fs::read_to_string(root.join("cgroup.procs"))?.lines() {
        match fs::write(leaf.join("cgroup.procs"), process) {
            // The process has exited.
            Err(error) if error.raw_os_error() == Some(Errno::ESRCH as i32) => {}
            moved => moved?,
        }
    }
    Ok(())
}

/// All hierarchies of this node.
#[derive(Debug, Clone)]
pub(crate) struct Hierarchies {
    mounts: Vec<PathBuf>,
}

impl Hierarchies {
    /// Finds the mounted hierarchies.
    pub(crate) fn find() -> io::Result<Self> {
        let mounts = MountTable::read()?.mount_points(&["cgroup", "cgroup2"]);
        Ok(Self {
            mounts: mounts.filter(|mount| mount.starts_with(ROOT)).take(MAX_HIERARCHIES).collect(),
        })
    }

    /// The number of OOM kills in a cgroup.
    pub(crate) fn oom_kills(&self, cgroup: &Path) -> u64 {
        let count = |file: PathBuf| {
            let text = fs::read_to_string(file).ok()?;
            let line = text.lines().find_map(|line| line.strip_prefix("oom_kill "))?;
            line.trim().parse::<u64>().ok()
        };
        self.directories(cgroup)
            .iter()
            .find_map(|path| {
                count(path.join("memory.events")).or_else(|| count(path.join("memory.oom_control")))
            })
            .unwrap_or(0)
    }

    /// The PIDs in a cgroup and its descendants, possibly with duplicates.
    pub(crate) fn processes(&self, cgroup: &Path) -> Vec<i32> {
        let mut found = Vec::new();
        self.visit_processes(cgroup, |pid| found.push(pid));
        found
    }

    /// A cgroup's directories in all hierarchies.
    pub(crate) fn directories(&self, cgroup: &Path) -> Vec<PathBuf> {
        self.mounts.iter().map(|mount| cgroup_path(mount, cgroup)).collect()
    }

    /// Kills every process in a cgroup and its descendants. Returns whether there were any.
    pub(crate) fn kill_all(&self, cgroup: &Path) -> bool {
        let mut found = false;
        self.visit_processes(cgroup, |pid| {
            // A process in another PID namespace is listed as 0; `kill(0)` would signal our own
            // group.
            if pid > 0 {
                found = true;
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        });
        found
    }

    /// Calls `action` with each PID in a cgroup and its descendants, in every hierarchy.
    fn visit_processes(&self, cgroup: &Path, mut action: impl FnMut(i32)) {
        for directory in self.directories(cgroup) {
            visit(&directory, MAX_DEPTH, &mut |path| {
                let text = fs::read_to_string(path.join("cgroup.procs")).unwrap_or_default();
                text.lines().filter_map(|line| line.parse().ok()).for_each(&mut action);
            });
        }
    }

    /// Removes a cgroup and its descendants from every hierarchy. Returns whether all are gone. A
    /// cgroup whose last process has just exited may need a retry.
    pub(crate) fn remove(&self, cgroup: &Path) -> bool {
        let mut is_removed = true;
        for mount in &self.mounts {
            let path = cgroup_path(mount, cgroup);
            match fs::remove_dir(&path) {
                Ok(()) => continue,
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(_) => {}
            }
            visit(&path, MAX_DEPTH, &mut |path| drop(fs::remove_dir(path)));
            is_removed &= !path.exists();
        }
        is_removed
    }

    /// The direct children of a cgroup.
    pub(crate) fn children(&self, cgroup: &Path) -> Vec<PathBuf> {
        let mut names: Vec<PathBuf> = self
            .mounts
            .iter()
            .filter_map(|mount| fs::read_dir(cgroup_path(mount, cgroup)).ok())
            .flatten()
            .flatten()
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
            .map(|entry| cgroup.join(entry.file_name()))
            .collect();
        names.sort();
        names.dedup();
        names
    }
}

/// A cgroup's directory in a hierarchy. The cgroup is absolute within it.
fn cgroup_path(mount: &Path, cgroup: &Path) -> PathBuf {
    mount.join(cgroup.strip_prefix("/").unwrap_or(cgroup))
}

/// Calls `action` for every directory below `path`, then for `path` itself.
fn visit(path: &Path, depth: usize, action: &mut impl FnMut(&Path)) {
    if depth == 0 {
        return;
    }
    let Ok(entries) = fs::read_dir(path) else { return };
    for entry in entries.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            visit(&entry.path(), depth - 1, action);
        }
    }
    action(path);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hierarchy(file: &str, text: &str) -> (tempfile::TempDir, Hierarchies) {
        let mount = tempfile::tempdir().unwrap();
        fs::create_dir_all(mount.path().join("bramble/one")).unwrap();
        fs::write(mount.path().join("bramble/one").join(file), text).unwrap();
        let hierarchies =
            Hierarchies { mounts: vec!["/proc/self/missing".into(), mount.path().into()] };
        (mount, hierarchies)
    }

    #[test]
    fn oom_kills_are_counted_on_v1_and_v2() {
        let unified = "low 0\nhigh 0\nmax 7\noom 2\noom_kill 3\noom_group_kill 0\n";
        let (_mount, hierarchies) = hierarchy("memory.events", unified);
        assert_eq!(hierarchies.oom_kills(Path::new("/bramble/one")), 3);
        let legacy = "oom_kill_disable 0\nunder_oom 0\noom_kill 4\n";
        let (_mount, hierarchies) = hierarchy("memory.oom_control", legacy);
        assert_eq!(hierarchies.oom_kills(Path::new("/bramble/one")), 4);
        assert_eq!(hierarchies.oom_kills(Path::new("/bramble/two")), 0);
    }

    #[test]
    fn the_parent_cgroup_is_created_idempotently() {
        let root = tempfile::tempdir().unwrap();
        for _ in 0..2 {
            prepare_parent_in(root.path(), Path::new("/deep/bramble")).unwrap();
            assert!(root.path().join("deep/bramble").is_dir());
        }
    }

    #[test]
    fn processes_are_moved_out_of_a_nested_root() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        fs::write(root.join("cgroup.procs"), "1\n").unwrap();
        move_processes_to_leaf(root).unwrap();
        assert!(
            !root.join(LEAF).exists(),
            "the real root cgroup may have both processes and controllers"
        );
        fs::write(root.join("cgroup.type"), "domain\n").unwrap();
        for _ in 0..2 {
            move_processes_to_leaf(root).unwrap();
            assert_eq!(fs::read_to_string(root.join(LEAF).join("cgroup.procs")).unwrap(), "1");
        }
    }

    #[test]
    fn a_missing_memory_controller_is_detected() {
        for (file, text, expected) in [
            ("cgroup.controllers", "cpu memory pids\n", true),
            ("cgroup.controllers", "cpuset cpu io pids\n", false),
            ("memory/memory.limit_in_bytes", "1", true),
            ("cpu", "", false),
        ] {
            let root = tempfile::tempdir().unwrap();
            fs::create_dir(root.path().join("memory")).unwrap();
            fs::write(root.path().join(file), text).unwrap();
            assert_eq!(has_memory_controller_in(root.path()), expected, "{file}: {text}");
        }
    }

    #[test]
    fn a_failed_removal_is_reported() {
        let (_mount, hierarchies) = hierarchy("busy", "");
        assert_eq!(hierarchies.children(Path::new("/bramble")), [Path::new("/bramble/one")]);
        assert!(!hierarchies.remove(Path::new("/bramble/one")));
        assert!(hierarchies.remove(Path::new("/bramble/two")));
    }
}
