//! The records of containers: a file each, replaced whole.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use bramble_threads::spawn_blocking;
use serde::{Deserialize, Serialize};

use crate::{container::Container, error::EngineError, id::Id};

/// What a file holds. Fields of a container that a later version adds have a default here; one that
/// could not do without them says another version.
#[derive(Serialize, Deserialize)]
struct Record<T> {
    version: u32,
    container: T,
}

const VERSION: u32 = 1;
/// Bytes of a record: a request is no longer, and there are a few things more.
const RECORD_BYTES: u64 = 8 * 1024 * 1024;

/// Where records are.
#[derive(Debug, Clone)]
pub(crate) struct Store {
    folder: PathBuf,
}

impl Store {
    /// Opens the folder, which is made if it is not there, and reads all records. What cannot be read
    /// is left as it is, and said.
    pub(crate) fn open(folder: PathBuf) -> Result<(Self, Vec<Container>), EngineError> {
        let fail = |source| EngineError::File { path: folder.clone(), source };
        fs::create_dir_all(&folder).map_err(fail)?;
        let mut containers = Vec::new();
        for entry in fs::read_dir(&folder).map_err(fail)?.flatten() {
            let path = entry.path();
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("json") => match read(&path) {
                    Ok(container) => containers.push(container),
                    Err(error) => {
                        let path = path.display();
                        tracing::error!(%path, %error, "a container's record cannot be read");
                    }
                },
                // A write that was cut short.
                _ => drop(fs::remove_file(&path)),
            }
        }
        Ok((Self { folder }, containers))
    }

    /// Writes a record. One that is `new` is on the disk when this returns; a later one replaces
    /// another, which the file system does not let a power cut undo.
    pub(crate) async fn save(
        &self,
        container: &Container,
        is_new: bool,
    ) -> Result<(), EngineError> {
        let path = self.path(container.id);
        let record = Record { version: VERSION, container };
        let text = serde_json::to_vec(&record).map_err(io::Error::other);
        let target = path.clone();
        let written = spawn_blocking(move || write(&target, &text?, is_new)).await;
        let written = written.unwrap_or_else(|error| Err(io::Error::other(error)));
        written.map_err(|source| EngineError::File { path, source })
    }

    /// Removes a record; none is fine.
    pub(crate) async fn remove(&self, id: Id) -> Result<(), EngineError> {
        let path = self.path(id);
        match tokio::fs::remove_file(&path).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(EngineError::File { path, source: error })
            }
            _ => Ok(()),
        }
    }

    fn path(&self, id: Id) -> PathBuf {
        self.folder.join(format!("{id}.json"))
    }
}

fn write(path: &Path, text: &[u8], is_new: bool) -> io::Result<()> {
    let unfinished = path.with_extension("new");
    let mut file = File::create(&unfinished)?;
    file.write_all(text)?;
    if is_new {
        file.sync_data()?;
    }
    fs::rename(&unfinished, path)
}

fn read(path: &Path) -> io::Result<Container> {
    if fs::metadata(path)?.len() > RECORD_BYTES {
        return Err(io::Error::other("it is too long"));
    }
    let text = fs::read(path)?;
    let record: Record<serde_json::Value> = serde_json::from_slice(&text)?;
    if record.version != VERSION {
        return Err(io::Error::other(format!("it is of version {}", record.version)));
    }
    Ok(serde_json::from_value(record.container)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_record_reads_back_as_itself_and_others_are_left_alone() {
        let folder = tempfile::tempdir().unwrap();
        let (store, none) = Store::open(folder.path().to_owned()).unwrap();
        assert!(none.is_empty());
        let mut container =
            Container { id: Id::draw(), name: "web".into(), ..Container::default() };
        container.config.env = vec!["A=1".to_owned()];
        container.host.memory = 1 << 30;
        container.host.rest.insert("BlkioWeight".to_owned(), 300.into());
        store.save(&container, true).await.unwrap();
        let newer = folder.path().join("newer.json");
        fs::write(&newer, r#"{"version":2,"container":{}}"#).unwrap();
        fs::write(folder.path().join("cut.new"), "{").unwrap();
        let (store, read) = Store::open(folder.path().to_owned()).unwrap();
        assert_eq!(read, [container.clone()]);
        assert!(newer.exists() && !folder.path().join("cut.new").exists());
        store.remove(container.id).await.unwrap();
        store.remove(container.id).await.unwrap();
        assert!(Store::open(folder.path().to_owned()).unwrap().1.is_empty());
    }
}
