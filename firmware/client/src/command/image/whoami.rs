//! The image of the built-in service.

use std::{fs::File, io::BufWriter, path::Path, process::Command};

use anyhow::{Context, Result, ensure};
use bramble_cluster::ImageName;
use bramble_images::{FileContent, ImageBuilder};

/// Where the image holds shared libraries.
const LIBRARIES: &str = "/libraries";

/// Writes the image `whoami` as an OCI archive. It holds this executable and, unless that is static,
/// its dynamic loader and shared libraries.
///
/// # Errors
/// If one of these files cannot be read, or the archive cannot be written.
pub fn write(archive: &Path) -> Result<()> {
    let executable = std::env::current_exe().context("cannot locate the bramble executable")?;
    let name: ImageName = "whoami".parse().context("invalid image name")?;
    let mut image = ImageBuilder::new();
    if !cfg!(target_feature = "crt-static") {
        for (path, source) in shared_libraries(&list_shared_libraries(&executable)?) {
            image = image.file(&path, FileContent::Copy(source.into()), 0o755);
        }
        image = image.env(&format!("LD_LIBRARY_PATH={LIBRARIES}"));
    }
    let failed = || format!("cannot write {}", archive.display());
    image
        .file("/bramble", FileContent::Copy(executable), 0o755)
        .entrypoint(["/bramble"])
        .command(["whoami"])
        .expose("8000/tcp")
        .write_archive(&name, BufWriter::new(File::create(archive).with_context(failed)?))
        .with_context(failed)?;
    Ok(())
}

/// The output of `ldd`: with this variable, glibc's loader lists the libraries and exits.
fn list_shared_libraries(executable: &Path) -> Result<String> {
    let failed = || format!("cannot list the shared libraries of {}", executable.display());
    let output = Command::new(executable).env("LD_TRACE_LOADED_OBJECTS", "1").output();
    let output = output.with_context(failed)?;
    ensure!(output.status.success(), failed());
    String::from_utf8(output.stdout).with_context(failed)
}

/// The path in the image and on this host of each file in the output of `ldd`.
fn shared_libraries(listing: &str) -> impl Iterator<Item = (String, &str)> {
    listing.lines().filter_map(|line| {
        let (entry, _address) = line.trim().rsplit_once(" (")?;
        let (name, source) = entry.split_once(" => ").unwrap_or((entry, entry));
        // The loader has an absolute name, which replaces the directory. The vDSO has no file.
        let path = Path::new(LIBRARIES).join(name).display().to_string();
        source.starts_with('/').then_some((path, source))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loader_keeps_its_path_and_libraries_get_their_sonames() {
        let listing = "\tlinux-vdso.so.1 (0x7ffd)\n\tlibc.so.6 => /my libs/libc-2.31.so (0x7f01)\n\
                       \t/lib64/ld-linux-x86-64.so.2 (0x7f02)\n";
        let loader = "/lib64/ld-linux-x86-64.so.2";
        let expected = [("/libraries/libc.so.6", "/my libs/libc-2.31.so"), (loader, loader)];
        let expected = expected.map(|(path, source)| (path.to_owned(), source));
        assert_eq!(shared_libraries(listing).collect::<Vec<_>>(), expected);
    }
}
