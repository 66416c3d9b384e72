//! How a further process gets into the cgroup of a container that runs.

use std::{
    fs::{self, File},
    io,
    os::fd::{AsRawFd, OwnedFd},
    path::{Path, PathBuf},
};

use super::{Hierarchies, ROOT, below, is_unified};

/// Where it goes, and how. To move a process that has begun, the kernel would have all processes of the
/// board wait for some milliseconds; neither way here needs that.
#[derive(Debug)]
pub(crate) enum Entrance {
    /// v2: it is cloned into this folder.
    Unified(File),
    /// v1: it moves its only thread itself, into each of these.
    Each(Vec<PathBuf>),
}

impl Entrance {
    /// That of a container's cgroup; `first` is its first process.
    pub(crate) fn open(cgroup: &Path, first: &OwnedFd) -> io::Result<Self> {
        if !is_unified() {
            let folders = Hierarchies::find()?.folders(cgroup).into_iter();
            let tasks: Vec<PathBuf> =
                folders.map(|folder| folder.join("tasks")).filter(|tasks| tasks.exists()).collect();
            return match tasks.is_empty() {
                true => Err(io::ErrorKind::NotFound.into()),
                false => Ok(Self::Each(tasks)),
            };
        }
        let folder = below(Path::new(ROOT), cgroup);
        // Who divides its cgroup, as a system or a container runtime in a container does, may have no
        // process in it.
        let is_divided =
            !fs::read_to_string(folder.join("cgroup.subtree_control"))?.trim().is_empty();
        let folder = match is_divided {
            true => below(Path::new(ROOT), &cgroup_of(first, cgroup)?),
            false => folder,
        };
        Ok(Self::Unified(File::open(folder)?))
    }

    /// What the process is to be cloned into.
    pub(crate) fn folder(&self) -> Option<&File> {
        match self {
            Self::Unified(folder) => Some(folder),
            Self::Each(_) => None,
        }
    }

    /// Moves this process, which has one thread, unless it is there already.
    pub(crate) fn enter(&self) -> io::Result<()> {
        match self {
            Self::Unified(_) => Ok(()),
            // 0 is whoever writes.
            Self::Each(tasks) => tasks.iter().try_for_each(|tasks| fs::write(tasks, "0")),
        }
    }
}

/// The cgroup that a process is in, which is to be `within` another or that itself.
fn cgroup_of(process: &OwnedFd, within: &Path) -> io::Result<PathBuf> {
    let about = fs::read_to_string(format!("/proc/self/fdinfo/{}", process.as_raw_fd()))?;
    let number = about.lines().find_map(|line| line.strip_prefix("Pid:")).unwrap_or_default();
    let text = fs::read_to_string(format!("/proc/{}/cgroup", number.trim()))?;
    let cgroup = text.lines().find_map(|line| line.strip_prefix("0::")).map(PathBuf::from);
    let is_within = |cgroup: &PathBuf| cgroup.starts_with(within);
    cgroup
        .filter(is_within)
        .ok_or_else(|| io::Error::other("PID 1 has left the container's cgroup"))
}
