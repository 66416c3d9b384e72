//! Optional programs in the initramfs, which occupy memory even if they never run.
//!
//! For each one, the image lists the files that nothing else needs in `programs/NAME`.

use std::{fs, io};

use bramble_durable::if_exists;

use crate::SystemPaths;

/// Frees the memory of a program that is not needed until the next boot.
///
/// # Errors
/// If a listed file cannot be removed. An image without such a list keeps the program.
pub fn discard(paths: &SystemPaths, name: &str) -> io::Result<()> {
    let list = if_exists(fs::read_to_string(paths.image.join("programs").join(name)))?;
    list.unwrap_or_default().lines().try_for_each(|path| if_exists(fs::remove_file(path)).map(drop))
}

#[cfg(test)]
mod tests {
    use super::{SystemPaths, discard, fs};

    #[test]
    fn only_the_listed_files_are_removed() {
        let root = tempfile::tempdir().unwrap();
        let paths = SystemPaths { image: root.path().to_owned(), ..SystemPaths::default() };
        let (own, shared) = (root.path().join("tool"), root.path().join("libc.so.6"));
        fs::write(&own, "").unwrap();
        fs::write(&shared, "").unwrap();
        discard(&paths, "tool").unwrap();
        assert!(own.exists(), "there is no list yet");
        fs::create_dir(root.path().join("programs")).unwrap();
        fs::write(root.path().join("programs/tool"), format!("{}\n", own.display())).unwrap();
        // A restarted daemon discards it again.
        for _ in 0..2 {
            discard(&paths, "tool").unwrap();
            assert!(!own.exists() && shared.exists());
        }
    }
}
