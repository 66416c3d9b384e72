//! The image of the built-in service.

use std::{fs::File, io::BufWriter, path::Path};

use anyhow::{Context, Result};
use bramble_cluster::ImageName;
use bramble_images::{FileContent, ImageBuilder};

/// Writes the image `whoami` as an OCI archive: this very binary, which is static, and nothing else.
///
/// # Errors
/// If this binary cannot be read or the archive not written.
pub fn write(archive: &Path) -> Result<()> {
    let binary = std::env::current_exe().context("cannot locate the bramble executable")?;
    let name: ImageName = "whoami".parse().context("`whoami` is an image's name")?;
    let file =
        File::create(archive).with_context(|| format!("cannot write {}", archive.display()))?;
    ImageBuilder::new()
        .file("/bramble", FileContent::Copy(binary), 0o755)
        .entrypoint(["/bramble"])
        .command(["whoami"])
        .expose("8000/tcp")
        .write_archive(&name, BufWriter::new(file))
        .with_context(|| format!("cannot write {}", archive.display()))?;
    Ok(())
}
