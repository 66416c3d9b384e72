//! Protects the helpers' executable, which is this binary, from being overwritten by containers.
//!
//! A container can reach the executable of a process that enters it (`/proc/<pid>/exe`), and its
//! root user is the host's. The helper therefore runs from a detached read-only mount that no other
//! process can see or change.

use std::{
    ffi::OsString,
    io,
    os::fd::{AsRawFd, OwnedFd},
    path::PathBuf,
};

use nix::{errno::Errno, libc};
use rustix::{
    fs::CWD,
    mount::{OpenTreeFlags, open_tree},
};

/// The helper's program and leading arguments.
#[derive(Debug)]
pub(super) struct Executable {
    path: PathBuf,
    arguments: Vec<OsString>,
    /// Kept open because `path` refers to it.
    _file: Option<OwnedFd>,
}

impl Executable {
    /// Protects the program of `command`, or uses it unprotected if the kernel lacks support.
    pub(super) fn new(command: &[OsString]) -> Self {
        let (program, arguments) = match command.split_first() {
            Some((program, arguments)) => (PathBuf::from(program), arguments.to_vec()),
            None => (PathBuf::from("/proc/self/exe"), Vec::new()),
        };
        match read_only(&program) {
            Ok(file) => {
                let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
                Self { path, arguments, _file: Some(file) }
            }
            Err(error) => {
                tracing::warn!(%error, "failed to protect the runtime helper's executable from containers");
                Self { path: program, arguments, _file: None }
            }
        }
    }

    pub(super) fn path(&self) -> &PathBuf {
        &self.path
    }

    pub(super) fn arguments(&self) -> &[OsString] {
        &self.arguments
    }
}

/// A detached read-only mount of one file.
fn read_only(path: &std::path::Path) -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let file = open_tree(CWD, std::fs::canonicalize(path)?, flags)?;
    // SAFETY: all zeros is a valid value of this plain C struct, and sets no options.
    let mut attributes: libc::mount_attr = unsafe { std::mem::zeroed() };
    attributes.attr_set = libc::MOUNT_ATTR_RDONLY;
    // SAFETY: the empty path names the descriptor, and the structure has the size that is given.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            file.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            &raw mut attributes,
            size_of::<libc::mount_attr>(),
        )
    };
    Errno::result(result)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
    fn the_executable_runs_and_cannot_be_written() {
        assert!(nix::unistd::geteuid().is_root(), "this test makes a mount and must run as root");
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("true");
        std::fs::copy("/bin/true", &program).unwrap();
        std::fs::File::options().write(true).open(&program).unwrap();
        let executable = Executable::new(&[program.into_os_string(), "first".into()]);
        assert_eq!(executable.arguments(), ["first"]);
        assert!(Command::new(executable.path()).status().unwrap().success());
        let error = std::fs::File::options().write(true).open(executable.path()).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ReadOnlyFilesystem);
    }
}
