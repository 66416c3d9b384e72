//! A repository's key files. Each holds the master key, encrypted with a password.

use std::{fmt, io};

use rustic_core::{
    FileType, Id,
    repofile::{KeyFile, MasterKey},
};
use serde::{Deserialize, Serialize};

use crate::{
    cipher::{Cipher, random},
    store::Store,
};

/// Marks the key files that Bramble manages. The owner may add others with restic.
const USER: &str = "bramble";
/// A password is either empty or has 160 random bits, so a costly derivation would gain nothing.
const SCRYPT_COST: u32 = 1_024;
/// Without a key file nothing can be read, so one bad sector must not take the only one.
const COPIES: usize = 2;

/// The passwords that a cluster knows. The empty password is always tried too.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keys {
    /// The one that protects new backups.
    pub current: Option<String>,
    /// Those that only open earlier backups.
    pub others: Vec<String>,
}

/// The key files of a repository, after the known passwords have been tried.
#[derive(Default)]
pub(crate) struct KeyFiles {
    master: Option<MasterKey>,
    /// The password of each intact file that could be opened.
    opened: Vec<OpenedFile>,
    damaged: Vec<Id>,
    is_locked: bool,
    blocks_change: bool,
}

struct OpenedFile {
    id: Id,
    password: String,
}

impl fmt::Debug for Keys {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Keys(..)")
    }
}

impl KeyFiles {
    pub(crate) fn read(store: &Store, keys: &Keys) -> io::Result<Self> {
        let mut found = Self::default();
        let mut failure = None;
        for id in store.list(FileType::Key)?.into_keys() {
            match store.read(FileType::Key, &id) {
                Ok(bytes) => found.try_passwords(id, &serde_json::from_slice(&bytes)?, keys)?,
                Err(error) if error.kind() == io::ErrorKind::InvalidData => found.damaged.push(id),
                Err(error) => failure = Some(error),
            }
        }
        // A file that could not be read may have the password that is about to be withdrawn.
        let current = keys.current.as_deref().unwrap_or_default();
        found.blocks_change =
            failure.is_some() && found.opened.iter().any(|file| file.password != current);
        failure.filter(|_| found.master.is_none()).map_or(Ok(found), Err)
    }

    fn try_passwords(&mut self, id: Id, file: &KeyFile, keys: &Keys) -> io::Result<()> {
        let is_own = file.username.as_deref() == Some(USER) && file.n == SCRYPT_COST;
        let passwords = keys.current.iter().chain(&keys.others).map(String::as_str).chain([""]);
        for password in passwords.filter(|_| is_own) {
            if let Ok(master) = derive(file, password)?.decrypt_json(&file.data) {
                self.master = Some(master);
                self.opened.push(OpenedFile { id, password: password.to_owned() });
                return Ok(());
            }
        }
        self.is_locked = true;
        Ok(())
    }

    /// Chooses a master key if the repository has neither a key nor data.
    pub(crate) fn initialize(&mut self, store: &Store) -> io::Result<()> {
        if self.master.is_none() && !self.is_locked && store.list(FileType::Pack)?.is_empty() {
            self.master = Some(MasterKey::new());
        }
        Ok(())
    }

    pub(crate) fn master(&self, store: &Store) -> io::Result<MasterKey> {
        self.master.clone().ok_or_else(|| match self.is_locked {
            true => io::Error::new(
                io::ErrorKind::PermissionDenied,
                "the repository is encrypted with a recovery key that this cluster does not have: \
                 run `bramble protection unlock --key-file FILE`",
            ),
            false => io::Error::other(format!(
                "the key files of {} are missing or damaged: move that directory out of the \
                 target, so that the next backup starts a new repository",
                store.repository
            )),
        })
    }

    /// Leaves intact files for only one password. `None` keeps the passwords as they are.
    pub(crate) fn renew(&self, store: &Store, password: Option<&str>) -> io::Result<()> {
        if self.blocks_change && password.is_some() {
            return Err(io::Error::other(
                "cannot change the key, because a key file is unreadable: check the disk",
            ));
        }
        let existing = self.opened.iter().map(|file| file.password.as_str()).max();
        let chosen = password.or(existing).unwrap_or_default();
        let present = self.opened.iter().filter(|file| file.password == chosen).count();
        for _ in present..COPIES {
            let mut file = KeyFile {
                hostname: None,
                username: Some(USER.to_owned()),
                created: None,
                kdf: "scrypt".to_owned(),
                n: SCRYPT_COST,
                r: 8,
                p: 1,
                data: Vec::new(),
                salt: random::<64>()?.to_vec(),
            };
            file.data = derive(&file, chosen)?.encrypt_json(&self.master(store)?)?;
            store.write(FileType::Key, serde_json::to_vec(&file)?)?;
        }
        let outdated =
            self.opened.iter().filter(|file| password.is_some() && file.password != chosen);
        let mut obsolete = outdated.map(|file| &file.id).chain(&self.damaged);
        obsolete.try_for_each(|id| store.remove(FileType::Key, id))
    }
}

fn derive(file: &KeyFile, password: &str) -> io::Result<Cipher> {
    let key = file.kdf_key(&password).map_err(|_| io::Error::other("invalid key file"))?;
    Cipher::new(key.to_keys().into())
}
