//! Container records: one file each, replaced atomically.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bramble_durable::corruption;
use bramble_threads::blocking;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::{container::Container, error::EngineError, id::Id};

/// The file format. A new field needs either a default or a new version number.
#[derive(Serialize, Deserialize)]
struct Record<T> {
    version: u32,
    container: T,
}

const VERSION: u32 = 1;
/// The maximum size of a record: the largest request plus some state.
const RECORD_BYTES: u64 = 8 * 1024 * 1024;

/// The directory of records.
#[derive(Debug, Clone)]
pub(crate) struct Store {
    directory: PathBuf,
    writing: Arc<Mutex<()>>,
}

/// Exclusive write access to the records. A write keeps the lock even if its caller is cancelled.
pub(crate) struct Writer<'a> {
    directory: &'a Path,
    guard: Arc<OwnedMutexGuard<()>>,
}

impl Store {
    /// Opens or creates the directory, and reads all records. Corrupt records are quarantined;
    /// unreadable ones and those of a later version are left in place.
    pub(crate) fn open(directory: PathBuf) -> Result<(Self, Vec<Container>), EngineError> {
        let fail = |source| EngineError::File { path: directory.clone(), source };
        bramble_durable::create_dir_all(&directory).map_err(fail)?;
        let mut containers = Vec::new();
        for entry in fs::read_dir(&directory).map_err(fail)?.flatten() {
            let path = entry.path();
            match path.extension().and_then(|extension| extension.to_str()) {
                Some("json") => match read(&path) {
                    Ok(container) => containers.push(container),
                    Err(error)
                        if matches!(
                            error.kind(),
                            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof
                        ) =>
                    {
                        let advice = "create the container again; its volumes are intact";
                        if let Err(error) = corruption::quarantine(&path, advice) {
                            tracing::error!(%error, "failed to quarantine a container record");
                        }
                    }
                    Err(error) => {
                        let path = path.display();
                        tracing::error!(%path, %error, "failed to read a container's state file");
                    }
                },
                Some(corruption::EXTENSION) => {}
                // Left over from an interrupted write.
                _ => drop(fs::remove_file(&path)),
            }
        }
        Ok((Self { directory, writing: Arc::default() }, containers))
    }

    /// Waits for earlier writes. Take the lock before changing a container in memory, so that its
    /// versions reach the disk in order.
    pub(crate) async fn lock(&self) -> Writer<'_> {
        let guard = Arc::new(Arc::clone(&self.writing).lock_owned().await);
        Writer { directory: &self.directory, guard }
    }
}

impl Writer<'_> {
    /// Writes a record durably. A container with `--rm` does not outlive a power cut, so its record
    /// is replaced without a sync.
    pub(crate) async fn save(&self, container: &Container) -> Result<(), EngineError> {
        let text = serde_json::to_vec(&Record { version: VERSION, container });
        let write = if container.host.auto_remove {
            bramble_durable::write_unsynced
        } else {
            bramble_durable::write
        };
        self.run(container.id, move |path| write(path, &text?)).await
    }

    /// Removes a record, if it exists.
    pub(crate) async fn remove(&self, id: Id) -> Result<(), EngineError> {
        self.run(id, bramble_durable::remove_file).await
    }

    async fn run(
        &self,
        id: Id,
        operation: impl FnOnce(&Path) -> io::Result<()> + Send + 'static,
    ) -> Result<(), EngineError> {
        let path = self.directory.join(format!("{id}.json"));
        let (target, guard) = (path.clone(), Arc::clone(&self.guard));
        let result = blocking(move || {
            let _guard = guard;
            operation(&target)
        });
        result.await.map_err(|source| EngineError::File { path, source })
    }
}

fn read(path: &Path) -> io::Result<Container> {
    if fs::metadata(path)?.len() > RECORD_BYTES {
        return Err(io::Error::other("the file is too large"));
    }
    let text = fs::read(path)?;
    let record: Record<serde_json::Value> = serde_json::from_slice(&text)?;
    if record.version != VERSION {
        return Err(io::Error::other(format!("unsupported format version {}", record.version)));
    }
    Ok(serde_json::from_value(record.container)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_record_round_trips_and_others_are_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let (store, none) = Store::open(directory.path().to_owned()).unwrap();
        assert!(none.is_empty());
        let mut container =
            Container { id: Id::generate(), name: "web".into(), ..Container::default() };
        container.config.env = vec!["A=1".to_owned()];
        container.host.memory = 1 << 30;
        container.host.rest = serde_json::from_str(r#"{"BlkioWeight":300}"#).unwrap();
        store.lock().await.save(&container).await.unwrap();
        let newer = directory.path().join("newer.json");
        fs::write(&newer, r#"{"version":2,"container":{}}"#).unwrap();
        fs::write(directory.path().join("cut.new"), "{").unwrap();
        let (store, read) = Store::open(directory.path().to_owned()).unwrap();
        assert_eq!(read, [container.clone()]);
        assert!(newer.exists() && !directory.path().join("cut.new").exists());
        store.lock().await.remove(container.id).await.unwrap();
        store.lock().await.remove(container.id).await.unwrap();
        assert!(Store::open(directory.path().to_owned()).unwrap().1.is_empty());
    }

    #[tokio::test]
    async fn concurrent_writes_to_one_record_all_succeed() {
        let directory = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(directory.path().to_owned()).unwrap();
        let id = Id::generate();
        let save = async |name: &str| {
            let container = Container { id, name: name.into(), ..Container::default() };
            for _ in 0..20 {
                store.lock().await.save(&container).await.unwrap();
            }
        };
        tokio::join!(save("short"), save("a-much-longer-name"));
        assert_eq!(Store::open(directory.path().to_owned()).unwrap().1.len(), 1);
    }
}
