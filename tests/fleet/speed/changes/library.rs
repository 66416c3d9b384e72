//! The benchmarks' data: incompressible files of one size.

use std::{
    fs::{self, File},
    io::Read,
    ops::Range,
    path::{Path, PathBuf},
    process::Command,
};

use crate::lab::all_output;

const FILES_PER_DIRECTORY: usize = 100;

pub(super) struct Library {
    pub(super) root: PathBuf,
    directories: usize,
    file_bytes: usize,
}

impl Library {
    /// Creates the files in a subdirectory of `volume`.
    pub(super) fn create(volume: &Path, files: usize, total_bytes: usize) -> Self {
        let library = Self {
            root: volume.join("library"),
            directories: files / FILES_PER_DIRECTORY,
            file_bytes: total_bytes / files,
        };
        library.rewrite(0..FILES_PER_DIRECTORY);
        library
    }

    /// Gives the files with these numbers new contents in every directory. Each number is 1%.
    pub(super) fn rewrite(&self, numbers: Range<usize>) {
        let mut random = File::open("/dev/urandom").unwrap();
        let mut contents = vec![0; self.file_bytes];
        for album in 0..self.directories {
            let directory = self.root.join(format!("album-{album:04}"));
            fs::create_dir_all(&directory).unwrap();
            for number in numbers.clone() {
                random.read_exact(&mut contents).unwrap();
                fs::write(directory.join(format!("photo-{number:02}.jpg")), &contents).unwrap();
            }
        }
    }

    /// A number of bytes relative to the size of all files.
    pub(super) fn share(&self, bytes: f64) -> f64 {
        bytes / (self.directories * FILES_PER_DIRECTORY * self.file_bytes) as f64
    }

    /// A digest of every file's path, size and checksum.
    pub(super) fn digest(&self) -> String {
        let script = "set -o pipefail; find . -type f | sort | xargs cksum | sha256sum";
        let output = Command::new("bash").args(["-c", script]).current_dir(&self.root).output();
        let output = output.expect("the library exists");
        assert!(output.status.success(), "{}", all_output(&output));
        all_output(&output)
    }
}
