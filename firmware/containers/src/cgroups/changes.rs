//! Freezes running containers and updates their resource limits.

use std::{fs, io, path::Path};

use bramble_cluster::ResourceLimits;

use super::{Hierarchies, cgroup_path, has_memory_controller};
use crate::Share;

/// The CPU quota period, in microseconds.
const CPU_PERIOD: u64 = 100_000;

impl Hierarchies {
    /// Freezes or thaws a cgroup.
    pub(crate) fn freeze(&self, cgroup: &Path, is_frozen: bool) -> io::Result<()> {
        let (unified, legacy) = if is_frozen { ("1", "FROZEN") } else { ("0", "THAWED") };
        self.write(cgroup, &[("cgroup.freeze", unified), ("freezer.state", legacy)])
    }

    pub(crate) fn is_frozen(&self, cgroup: &Path) -> bool {
        self.any_file(cgroup, "cgroup.freeze", |text| text.trim() == "1")
            || self.any_file(cgroup, "freezer.state", |text| text.trim() == "FROZEN")
    }

    /// Whether freezing is complete. Each process stops only when it is next scheduled.
    pub(crate) fn is_freeze_complete(&self, cgroup: &Path) -> bool {
        self.any_file(cgroup, "cgroup.events", |text| text.lines().any(|line| line == "frozen 1"))
            || self.any_file(cgroup, "freezer.state", |text| text.trim() == "FROZEN")
    }

    /// Updates a cgroup's limits. Zero leaves a limit unchanged.
    pub(crate) fn limit(
        &self,
        cgroup: &Path,
        limits: &ResourceLimits,
        share: &Share,
    ) -> io::Result<()> {
        if limits.limit_memory_bytes != 0 && has_memory_controller() {
            let memory = limits.limit_memory_bytes.to_string();
            let files = [("memory.max", &*memory), ("memory.limit_in_bytes", &*memory)];
            self.write(cgroup, &files)?;
        }
        if limits.limit_nano_cpus != 0 {
            let quota = limits.limit_nano_cpus / (1_000_000_000 / CPU_PERIOD);
            let (unified, legacy) = (format!("{quota} {CPU_PERIOD}"), quota.to_string());
            self.write(cgroup, &[("cpu.max", &unified), ("cpu.cfs_quota_us", &legacy)])?;
        }
        if limits.limit_pids != 0 {
            self.write(cgroup, &[("pids.max", &limits.limit_pids.to_string())])?;
        }
        if share.cpu_weight != 0 {
            // Maps v1 shares (2 to 262,144) to v2 weights (1 to 10,000).
            let weight = 1 + share.cpu_weight.clamp(2, 262_144).saturating_sub(2) * 9_999 / 262_142;
            let (unified, legacy) = (weight.to_string(), share.cpu_weight.to_string());
            self.write(cgroup, &[("cpu.weight", &unified), ("cpu.shares", &legacy)])?;
        }
        for (file, value) in [("cpuset.cpus", &share.cpus), ("cpuset.mems", &share.memory_nodes)] {
            if !value.is_empty() {
                self.write(cgroup, &[(file, value)])?;
            }
        }
        if share.memory_reservation_bytes > 0 && has_memory_controller() {
            let memory = share.memory_reservation_bytes.to_string();
            let files = [("memory.low", &*memory), ("memory.soft_limit_in_bytes", &*memory)];
            self.write(cgroup, &files)?;
        }
        Ok(())
    }

    /// Whether a control file satisfies `test` in any hierarchy.
    fn any_file(&self, cgroup: &Path, name: &str, test: fn(&str) -> bool) -> bool {
        self.directories(cgroup)
            .iter()
            .any(|it| fs::read_to_string(it.join(name)).is_ok_and(|text| test(&text)))
    }

    /// Writes the first of `files` that exists, since v1 and v2 use different names.
    fn write(&self, cgroup: &Path, files: &[(&str, &str)]) -> io::Result<()> {
        let directories = self.mounts.iter().map(|mount| cgroup_path(mount, cgroup));
        let candidates = directories
            .flat_map(|directory| files.iter().map(move |it| (directory.join(it.0), it.1)));
        for (path, value) in candidates {
            if path.exists() {
                return fs::write(path, value);
            }
        }
        Err(io::Error::new(io::ErrorKind::NotFound, "the container's cgroup does not exist"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freezing_works_on_v1_and_v2() {
        for (file, frozen) in [("cgroup.freeze", "1"), ("freezer.state", "FROZEN")] {
            let mount = tempfile::tempdir().unwrap();
            let directory = mount.path().join("one");
            fs::create_dir(&directory).unwrap();
            fs::write(directory.join(file), "").unwrap();
            let hierarchies = Hierarchies { mounts: vec![mount.path().into()] };
            hierarchies.freeze(Path::new("/one"), true).unwrap();
            assert_eq!(fs::read_to_string(directory.join(file)).unwrap(), frozen);
            assert!(hierarchies.is_frozen(Path::new("/one")));
            hierarchies.freeze(Path::new("/one"), false).unwrap();
            assert!(!hierarchies.is_frozen(Path::new("/one")));
            assert!(hierarchies.freeze(Path::new("/two"), true).is_err());
        }
    }
}
