//! Update signing keys: `cargo update-keys`.
//!
//! The current key signs every update. The recovery key stays offline until the current one is lost
//! or stolen. Nodes trust both.

use std::{
    fs::{self, OpenOptions},
    io::{self, Cursor, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use clap::Args;
use minisign::{KeyPair, SecretKey, SecretKeyBox};

/// The file stems of the key pairs.
const NAMES: [&str; 2] = ["current", "recovery"];

/// Generate signing keys for OS updates
#[derive(Debug, Args)]
pub(crate) struct UpdateKeys {
    /// Output directory; existing keys are kept
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
}

impl UpdateKeys {
    /// Generates the missing key pairs.
    pub(crate) fn run(&self) -> Result<()> {
        fs::create_dir_all(&self.out)
            .with_context(|| format!("cannot create {}", self.out.display()))?;
        for name in NAMES {
            let secret = self.out.join(format!("{name}.key"));
            let public = self.out.join(format!("{name}.pub"));
            if secret.exists() {
                println!("keeping the existing {}", secret.display());
                continue;
            }
            let pair = KeyPair::generate_unencrypted_keypair().context("cannot generate a key")?;
            let comment = format!("Bramble updates, {name} key");
            let box_of = pair.sk.to_box(Some(&comment)).context("cannot write a key")?;
            write(&secret, &box_of.into_string(), 0o600)?;
            let box_of = pair.pk.to_box().context("cannot write a key")?;
            write(&public, &box_of.into_string(), 0o644)?;
            println!(
                "public key for images: {}, signing key: {}",
                public.display(),
                secret.display()
            );
        }
        println!("store recovery.key separately: you need it if current.key is lost or stolen");
        Ok(())
    }
}

/// A private key, as [`UpdateKeys`] or `minisign -G -W` wrote it.
pub(crate) fn read_secret(path: &Path) -> Result<SecretKey> {
    let text =
        fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    let key = SecretKeyBox::from_string(&text).and_then(SecretKeyBox::into_unencrypted_secret_key);
    key.with_context(|| format!("{} is not an unencrypted minisign private key", path.display()))
}

fn write(path: &Path, text: &str, mode: u32) -> Result<()> {
    let write = || -> std::io::Result<()> {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    write().with_context(|| format!("cannot write {}", path.display()))
}

/// Creates a signature in minisign's file format. `comment` is signed too.
pub(crate) fn sign(key: &SecretKey, bytes: &[u8], comment: &str) -> io::Result<String> {
    let comment = Some(comment);
    let signed = minisign::sign(None, key, Cursor::new(bytes), comment, comment);
    signed.map(|signature| signature.into_string()).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn private_keys_are_private_and_never_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let keys = UpdateKeys { out: folder.path().join("keys") };
        keys.run().unwrap();
        let secret = keys.out.join("current.key");
        assert_eq!(fs::metadata(&secret).unwrap().permissions().mode() & 0o777, 0o600);
        let before = fs::read(&secret).unwrap();
        read_secret(&secret).unwrap();
        keys.run().unwrap();
        assert_eq!(fs::read(&secret).unwrap(), before);
        assert!(read_secret(&keys.out.join("current.pub")).is_err());
    }
}
