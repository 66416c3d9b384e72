//! Places an exec process in the cgroup of a running container.

use std::{
    fs::{self, File},
    io,
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
};

use super::{Hierarchies, ROOT, cgroup_path, is_unified};

/// How to join the cgroup. Both methods avoid migrating a whole process, which takes a global
/// kernel lock for several milliseconds.
#[derive(Debug)]
pub(crate) enum JoinMethod {
    /// v2: the process is cloned into this cgroup directory.
    Unified(File),
    /// v1: the process moves its only thread by writing to each of these files.
    Legacy(Vec<PathBuf>),
}

impl JoinMethod {
    /// Opens a container's cgroup. `init_pidfd` is a pidfd of its PID 1.
    pub(crate) fn open(cgroup: &Path, init_pidfd: &OwnedFd) -> io::Result<Self> {
        if !is_unified() {
            let directories = Hierarchies::find()?.directories(cgroup).into_iter();
            let tasks: Vec<PathBuf> = directories
                .map(|directory| directory.join("tasks"))
                .filter(|tasks| tasks.exists())
                .collect();
            return match tasks.is_empty() {
                true => Err(io::ErrorKind::NotFound.into()),
                false => Ok(Self::Legacy(tasks)),
            };
        }
        let directory = cgroup_path(Path::new(ROOT), cgroup);
        // A cgroup with controllers enabled for its children cannot hold processes. Init systems
        // and nested container runtimes enable them.
        let has_subtree_controllers =
            !fs::read_to_string(directory.join("cgroup.subtree_control"))?.trim().is_empty();
        let directory = match has_subtree_controllers {
            true => cgroup_path(Path::new(ROOT), &cgroup_of(init_pidfd, cgroup)?),
            false => directory,
        };
        Ok(Self::Unified(File::open(directory)?))
    }

    /// The cgroup directory to clone into.
    pub(crate) fn directory(&self) -> Option<&File> {
        match self {
            Self::Unified(directory) => Some(directory),
            Self::Legacy(_) => None,
        }
    }

    /// Moves this single-threaded process into the cgroup, unless it was cloned into it.
    pub(crate) fn enter(&self) -> io::Result<()> {
        match self {
            Self::Unified(_) => Ok(()),
            // 0 means the writing thread.
            Self::Legacy(tasks) => tasks.iter().try_for_each(|tasks| fs::write(tasks, "0")),
        }
    }
}

/// The cgroup of a process, which must be `within` or one of its descendants.
fn cgroup_of(process: &OwnedFd, within: &Path) -> io::Result<PathBuf> {
    let fdinfo = fs::read_to_string(format!("/proc/self/fdinfo/{}", process.as_raw_fd()))?;
    let number = fdinfo.lines().find_map(|line| line.strip_prefix("Pid:")).unwrap_or_default();
    let text = fs::read_to_string(format!("/proc/{}/cgroup", number.trim()))?;
    let cgroup = text.lines().find_map(|line| line.strip_prefix("0::")).map(PathBuf::from);
    let is_within = |cgroup: &PathBuf| cgroup.starts_with(within);
    cgroup
        .filter(is_within)
        .ok_or_else(|| io::Error::other("PID 1 has left the container's cgroup"))
}
