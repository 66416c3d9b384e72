//! Finds the files that this node's processes have open.

use std::{
    collections::BTreeMap,
    fs::{self, Metadata},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use rustix::fs::OFlags;

use super::{
    path::VolumePath,
    root::{EntryRef, Root, identity},
};

/// The result of one scan of `/proc`.
#[derive(Debug, Default)]
pub(super) struct OpenFiles {
    /// Only a file with a matching number is examined, because another may be on a share that hangs.
    by_inode: BTreeMap<u64, Vec<OpenFile>>,
}

/// A descriptor, or a shared and writable mapping.
#[derive(Debug)]
struct OpenFile {
    /// The path in the process's container.
    target: PathBuf,
    /// A path to the file that is valid in this process.
    link: PathBuf,
    is_updated_in_place: bool,
}

impl OpenFiles {
    pub(super) fn scan() -> Self {
        let mut found = Self::default();
        for process in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let process = process.path();
            for descriptor in fs::read_dir(process.join("fd")).into_iter().flatten().flatten() {
                found.add_descriptor(&process, descriptor.path());
            }
            let maps = fs::read(process.join("maps")).unwrap_or_default();
            for line in String::from_utf8_lossy(&maps).lines() {
                found.add_mapping(&process, line);
            }
        }
        found
    }

    /// Whether a process uses a regular file as databases do: open for reading and writing, or mapped
    /// shared and writable. Appending does not count, because many programs open logs for reading too.
    pub(super) fn is_updated_in_place(&self, status: &Metadata) -> bool {
        let mut files = self.by_inode.get(&status.ino()).into_iter().flatten();
        status.is_file() && files.any(|file| file.is_updated_in_place && file.is(status))
    }

    /// Whether a wanted file is open below a directory that contains no mount's source. It searches
    /// the open files, because the tree may be huge.
    pub(super) fn has_below(
        &self,
        root: &Root,
        directory: &VolumePath,
        is_wanted: impl Fn(EntryRef<'_>) -> bool,
    ) -> bool {
        self.by_inode.values().flatten().any(|file| {
            // Only the end of a path in a container matches the path in the volume.
            let tops =
                file.target.ancestors().skip(1).filter(|top| top.ends_with(directory.name()));
            tops.filter_map(|top| file.target.strip_prefix(top).ok()).any(|rest| {
                let path = VolumePath(directory.0.join(rest));
                root.parent(&path).is_ok_and(|parent| {
                    let entry = EntryRef(&parent, path.name());
                    matches!(entry.status(), Ok(Some(status)) if file.is(&status))
                        && is_wanted(entry)
                })
            })
        })
    }

    fn add_descriptor(&mut self, process: &Path, link: PathBuf) -> Option<()> {
        let target = fs::read_link(&link).ok().filter(|target| target.is_absolute())?;
        let details = fs::read_to_string(process.join("fdinfo").join(link.file_name()?)).ok()?;
        let flags =
            OFlags::from_bits_retain(u32::from_str_radix(field(&details, "flags:")?, 8).ok()?);
        let inode: u64 = match field(&details, "ino:") {
            Some(number) => number.parse().ok()?,
            // Linux has the field since 5.14.
            None => link.metadata().ok()?.ino(),
        };
        let is_updated_in_place = flags.contains(OFlags::RDWR) && !flags.contains(OFlags::APPEND);
        self.by_inode.entry(inode).or_default().push(OpenFile {
            target,
            link,
            is_updated_in_place,
        });
        Some(())
    }

    /// A line has the addresses, permissions, offset, device, inode and path.
    fn add_mapping(&mut self, process: &Path, line: &str) -> Option<()> {
        let mut fields = line.splitn(6, ' ');
        let permissions = fields.nth(1)?;
        if !(permissions.contains('w') && permissions.ends_with('s')) {
            return None;
        }
        let inode: u64 = fields.nth(2)?.parse().ok()?;
        let target = PathBuf::from(fields.next()?.trim_start());
        let link = process.join("root").join(target.strip_prefix("/").ok()?);
        let file = OpenFile { target, link, is_updated_in_place: true };
        self.by_inode.entry(inode).or_default().push(file);
        Some(())
    }
}

impl OpenFile {
    fn is(&self, status: &Metadata) -> bool {
        self.link.metadata().is_ok_and(|found| identity(&found) == identity(status))
    }
}

fn field<'a>(details: &'a str, name: &str) -> Option<&'a str> {
    details.lines().find_map(|line| line.strip_prefix(name)).map(str::trim)
}

#[cfg(test)]
mod tests {
    use std::{
        fs::{self, File},
        os::unix::fs::MetadataExt,
        path::Path,
    };

    use super::{OpenFiles, Root, VolumePath};

    #[test]
    fn logs_and_configuration_files_are_not_updated_in_place() {
        let base = tempfile::tempdir().unwrap();
        let root = Root::open(base.path()).unwrap();
        for mode in ["r", "w", "a", "ra", "rw"] {
            let path = base.path().join(mode).join("file");
            fs::create_dir(base.path().join(mode)).unwrap();
            fs::write(&path, "").unwrap();
            let mut options = File::options();
            options.read(mode.contains('r')).write(mode.contains('w')).append(mode.contains('a'));
            let file = options.open(&path).unwrap();
            let open = OpenFiles::scan();
            assert_eq!(open.is_updated_in_place(&file.metadata().unwrap()), mode == "rw", "{mode}");
            assert!(open.has_below(&root, &VolumePath::parse(mode).unwrap(), |_| true), "{mode}");
        }
    }

    #[test]
    fn only_a_shared_writable_mapping_updates_its_file() {
        let base = tempfile::tempdir().unwrap();
        let path = base.path().join("two words");
        fs::write(&path, "").unwrap();
        let status = path.metadata().unwrap();
        for mode in ["r--s", "rw-p", "rw-s"] {
            let line =
                format!("1000-2000 {mode} 00000000 08:01 {}    {}", status.ino(), path.display());
            let mut open = OpenFiles::default();
            open.add_mapping(Path::new("/proc/self"), &line);
            assert_eq!(open.is_updated_in_place(&status), mode == "rw-s", "{mode}");
        }
    }
}
