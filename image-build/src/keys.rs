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

use anyhow::{Context, Result, ensure};
use clap::Args;
use minisign::{KeyAlgorithm, KeyPair, PublicKey, SecretKey, SecretKeyBox};

/// The file stems of the key pairs.
const NAMES: [&str; 2] = ["current", "recovery"];

/// The files of the keys that images trust.
pub(crate) const PUBLIC: [&str; 2] = ["current.pub", "recovery.pub"];
/// The file of the key that signs.
pub(crate) const SIGNING: &str = "current.key";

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
        create_missing(&self.out)
    }
}

/// Generates the key pairs that `directory` lacks. A public key alone counts as a pair, because its
/// private key may be offline.
pub(crate) fn create_missing(directory: &Path) -> Result<()> {
    fs::create_dir_all(directory)
        .with_context(|| format!("cannot create {}", directory.display()))?;
    for name in NAMES {
        let secret = directory.join(format!("{name}.key"));
        let public = directory.join(format!("{name}.pub"));
        if public.exists() {
            println!("keeping the existing {name} key in {}", directory.display());
            continue;
        }
        if !secret.exists() {
            let pair = KeyPair::generate_unencrypted_keypair(KeyAlgorithm::Ed25519)
                .context("cannot generate a key")?;
            let comment = format!("Bramble updates, {name} key");
            write(&secret, &pair.sk.to_box(Some(&comment))?.into_string(), 0o600)?;
        }
        let key = PublicKey::from_secret_key(&read_secret(&secret)?)?;
        write(&public, &key.to_box()?.into_string(), 0o644)?;
        println!("public key for images: {}, signing key: {}", public.display(), secret.display());
    }
    if directory.join("recovery.key").exists() {
        println!("store recovery.key separately: you need it if current.key is lost or stolen");
    }
    Ok(())
}

/// The public keys in `directory`.
pub(crate) fn read_public(directory: &Path) -> Result<Vec<PublicKey>> {
    let read = |name| {
        let path = directory.join(name);
        let key = PublicKey::from_file(&path)
            .with_context(|| format!("cannot read the minisign public key {}", path.display()))?;
        require_ed25519(key.algorithm(), &path)?;
        Ok(key)
    };
    PUBLIC.into_iter().map(read).collect()
}

/// Reads a private key, and checks that it belongs to one of the public keys in `directory`.
pub(crate) fn read_trusted_secret(path: &Path, directory: &Path) -> Result<SecretKey> {
    let secret = read_secret(path)?;
    let public_key = PublicKey::from_secret_key(&secret)?.to_bytes();
    ensure!(
        read_public(directory)?.iter().any(|key| key.to_bytes() == public_key),
        "{} matches no public key in {}: nodes would reject its updates",
        path.display(),
        directory.display()
    );
    Ok(secret)
}

/// A private key, as [`UpdateKeys`] or `minisign -G -W` wrote it.
pub(crate) fn read_secret(path: &Path) -> Result<SecretKey> {
    let text =
        fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    let key = SecretKeyBox::from_string(&text).and_then(SecretKeyBox::into_unencrypted_secret_key);
    let key = key.with_context(|| {
        format!("{} is not an unencrypted minisign private key", path.display())
    })?;
    require_ed25519(key.algorithm(), path)?;
    Ok(key)
}

/// minisign 2 generates SLH-DSA keys by default, whose signatures earlier releases cannot verify.
fn require_ed25519(algorithm: KeyAlgorithm, path: &Path) -> Result<()> {
    ensure!(
        algorithm == KeyAlgorithm::Ed25519,
        "the key {} uses {algorithm}, but Bramble needs Ed25519: generate keys with `cargo update-keys`",
        path.display()
    );
    Ok(())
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
    fn half_of_a_pair_is_never_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name| directory.path().join(name);
        let public = || PUBLIC.map(|name| fs::read(path(name)).unwrap());
        create_missing(directory.path()).unwrap();
        let before = public();
        fs::remove_file(path("recovery.key")).unwrap();
        fs::remove_file(path("current.pub")).unwrap();
        create_missing(directory.path()).unwrap();
        assert_eq!(public(), before);
        assert!(!path("recovery.key").exists());
    }

    #[test]
    fn a_key_of_another_algorithm_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        create_missing(directory.path()).unwrap();
        let pair = KeyPair::generate_unencrypted_keypair(KeyAlgorithm::SlhDsa).unwrap();
        let secret = directory.path().join("current.key");
        fs::write(&secret, pair.sk.to_box(None).unwrap().into_string()).unwrap();
        let public = directory.path().join("current.pub");
        fs::write(public, pair.pk.to_box().unwrap().into_string()).unwrap();
        for error in [read_secret(&secret).err(), read_public(directory.path()).err()] {
            assert!(error.unwrap().to_string().contains("uses SLH-DSA, but Bramble needs Ed25519"));
        }
    }

    #[test]
    fn private_keys_are_private_and_never_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let keys = UpdateKeys { out: directory.path().join("keys") };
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
