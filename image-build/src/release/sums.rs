//! `SHA256SUMS`: the list of a release's files, as `sha256sum -c` reads it.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use minisign::SecretKey;

use crate::{output, packages::sha256};

const NAME: &str = "SHA256SUMS";

/// Writes the list, signed if there is a key.
pub(super) fn write(out: &Path, mut names: Vec<String>, key: Option<&SecretKey>) -> Result<()> {
    names.sort();
    let line = |name: &String| Ok(format!("{}  {name}\n", sha256(&output::read(&out.join(name))?)));
    let checksums = names.iter().map(line).collect::<Result<String>>()?;
    let path = out.join(NAME);
    output::write(&path, &checksums)?;
    output::sign(&path, checksums.as_bytes(), key)?;
    print!("{}:\n{checksums}", path.display());
    Ok(())
}

/// Verifies the listed files and returns their names.
pub(super) fn verify(out: &Path) -> Result<Vec<String>> {
    let verify = |line: &str| {
        let (checksum, name) =
            line.split_once("  ").with_context(|| format!("{NAME} is corrupt"))?;
        ensure!(
            sha256(&output::read(&out.join(name))?) == checksum,
            "{name} does not match {NAME}"
        );
        Ok(name.to_owned())
    };
    String::from_utf8_lossy(&output::read(&out.join(NAME))?).lines().map(verify).collect()
}
