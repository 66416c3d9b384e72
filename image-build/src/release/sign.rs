//! `cargo sign-release`: the only step of a release that needs the private key. It starts no other
//! program and needs neither the source nor a network.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use bramble_update::Index;
use clap::{Args, ValueEnum};

use super::{stem, sums};
use crate::{index, keys, kind::Kind, output, update::UpdateFile};

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Sign the output of `cargo release --public-keys` and create its OS updates
#[derive(Debug, Args)]
pub(crate) struct SignRelease {
    /// Release directory
    #[arg(long, value_name = "DIR", default_value = "dist")]
    out: PathBuf,
    /// Private signing key
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
}

impl SignRelease {
    /// Signs the files that `SHA256SUMS` lists, if they are intact.
    pub(crate) fn run(&self) -> Result<()> {
        sign(&self.out, sums::verify(&self.out)?, &self.key)
    }
}

/// Replaces slot images with OS updates and their index, and signs the images and `SHA256SUMS`.
pub(super) fn sign(out: &Path, mut names: Vec<String>, key: &Path) -> Result<()> {
    let secret = keys::read_trusted_secret(key, out)?;
    let mut obsolete = Vec::new();
    for name in &mut names {
        let path = out.join(&name);
        if let Some(cargo_version) = name.strip_suffix(".slot") {
            let board =
                Kind::value_variants().iter().find(|board| stem(VERSION, **board) == cargo_version);
            let board = board.with_context(|| format!("{name} is not from version {VERSION}"))?;
            obsolete.extend([path.clone(), out.join(format!("{name}.sha256"))]);
            *name = format!("{cargo_version}.bup");
            UpdateFile::of_slot(path, *board, VERSION, key.to_owned(), out.join(name))?.run()?;
        } else if name.contains(".img.") {
            output::sign(&path, &output::read(&path)?, Some(&secret))?;
        }
    }
    let updates =
        Vec::from_iter(names.iter().filter(|it| it.ends_with(".bup")).map(|it| out.join(it)));
    if !updates.is_empty() {
        let notes = names.iter().find(|name| *name == index::NOTES).map(|name| out.join(name));
        index::write(&updates, &index::read_notes(notes.as_deref())?, key)?;
        names.retain(|name| name != Index::NAME);
        names.push(Index::NAME.to_owned());
    }
    sums::write(out, names, Some(&secret))?;
    // Last, so that an interrupted run can be repeated.
    obsolete.iter().try_for_each(|path| {
        fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))
    })
}

#[cfg(test)]
mod tests {
    use bramble_host::update::{Trust, read_head};

    use super::*;

    #[test]
    fn only_an_intact_release_is_signed_and_only_with_a_trusted_key() {
        let directory = tempfile::tempdir().unwrap();
        let (out, other) = (directory.path().join("dist"), directory.path().join("other"));
        keys::create_missing(&out).unwrap();
        keys::create_missing(&other).unwrap();
        let [slot, image, update] =
            ["slot", "img.xz", "bup"].map(|end| format!("{}.{end}", stem(VERSION, Kind::Rpi)));
        output::plain(&out.join(&slot), &[0x55, 0xaa].repeat(256), None).unwrap();
        fs::write(out.join(&image), "image").unwrap();
        sums::write(&out, vec![slot.clone(), image.clone()], None).unwrap();
        let run =
            |from: &Path| SignRelease { out: out.clone(), key: from.join(keys::SIGNING) }.run();

        assert!(run(&other).unwrap_err().to_string().contains("matches no public key"));
        fs::write(out.join(&image), "damaged").unwrap();
        assert!(run(&out).unwrap_err().to_string().contains("does not match SHA256SUMS"));
        assert!(!out.join(&update).exists());

        fs::write(out.join(&image), "image").unwrap();
        run(&out).unwrap();
        let mut file = fs::File::open(out.join(&update)).unwrap();
        assert_eq!(read_head(&mut file, &Trust::read(&out).unwrap()).unwrap().board, "rpi");
        assert!(out.join(format!("{image}.minisig")).exists() && !out.join(slot).exists());
        let index = fs::read(out.join(Index::NAME)).unwrap();
        assert!(Index::read(&index, &Trust::read(&other).unwrap()).is_err());
        let entry = &Index::read(&index, &Trust::read(&out).unwrap()).unwrap().boards["rpi"];
        assert_eq!(
            entry.content,
            crate::update::content(&fs::read(out.join(&entry.file)).unwrap())
        );
        assert_eq!(sums::verify(&out).unwrap(), [update, image, Index::NAME.to_owned()]);
    }
}
