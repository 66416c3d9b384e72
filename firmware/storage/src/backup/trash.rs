//! Lists, deletes and expires the items in this node's trash.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read},
    time::{Duration, Instant},
};

use bramble_containers::{TemporaryMount, now};
use bramble_planner::problems::{About, Warning};
use bramble_planner::trash::Age;
use serde::{Deserialize, Serialize};

use super::{
    context::{Backups, on_thread},
    error::{BackupError, Result, cannot},
};
use crate::{
    free_space::is_short,
    trash::{Item, Place, Record, Trash, require_archived},
};

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// How long a listing counts the files of new items.
const LISTING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a sweep counts the files of one item.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(600);

/// The contents of one node's trash.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeTrash {
    /// The items.
    pub records: Vec<Record>,
    /// Why others cannot be read.
    pub errors: Vec<String>,
}

/// An item whose disk stays mounted while this lives.
pub(super) struct OpenItem {
    pub(super) item: Item,
    pub(super) visit: Option<TemporaryMount>,
}

impl Backups {
    /// Lists this node's trash. With `measures`, it first counts the files of new items.
    pub async fn list_trash(&self, measures: bool) -> Result<NodeTrash> {
        let uncollected = self.collect_layers().await.err().map(|error| error.to_string());
        self.on_trash("read the trash", move |trash| {
            let deadline = Instant::now() + LISTING_TIMEOUT;
            let mut listing = NodeTrash::default();
            listing.errors.extend(uncollected);
            for item in trash.items()? {
                match item {
                    Ok(mut item) if item.is_listed(trash.needs_mount(&item)) => {
                        if measures && !matches!(item.record.place, Place::Hidden(_)) {
                            item.record.bytes =
                                item.record.bytes.or_else(|| item.measure(deadline));
                        }
                        listing.records.push(item.record);
                    }
                    Ok(_) => {}
                    Err(error) => listing.errors.push(error.to_string()),
                }
            }
            Ok(listing)
        })
        .await
    }

    /// Deletes an item before it expires. Returns a warning if its files remain.
    pub async fn delete_from_trash(&self, key: &str) -> Result<Option<String>> {
        let OpenItem { mut item, visit } = self.open_item(key).await?;
        self.on_trash("delete the entry", move |_| {
            let _visit = visit;
            let _lock = item.lock()?;
            let volume = &item.record.volume;
            let warning = match &item.record.place {
                Place::Kept { name, .. } => Some(format!(
                    "the newer files of {volume} stay in {name}: remove that to free their space"
                )),
                Place::Hidden(holder) if item.is_absent() => Some(format!(
                    "{} was not found: if its disk returns, delete it by hand",
                    holder.display()
                )),
                Place::Hidden(_) | Place::Here => None,
            };
            item.delete().map(|()| warning)
        })
        .await
    }

    /// The IDs of the entries that take space on a nearly full disk of this node.
    pub async fn crowding_entries(&self) -> Result<BTreeSet<String>> {
        self.on_trash("read the trash", crowding_entries).await
    }

    /// Whether the disk of the data directory, which has the images, is nearly full.
    pub async fn is_data_disk_short(&self) -> Result<bool> {
        let directory = self.scratch();
        on_thread(move || is_short(&directory).map_err(cannot("measure the free space"))).await
    }

    /// Fails unless a backup of files is intact and has everything that an item has.
    pub async fn require_backed_up(&self, key: &str, backup: Box<dyn Read + Send>) -> Result<()> {
        let OpenItem { mut item, visit } = self.open_item(key).await?;
        self.on_trash("find the entry in the backup", move |_| {
            let _visit = visit;
            // The item is complete once its lock is free. The owner must not wait for the comparison.
            drop(item.lock()?);
            require_archived(&item.files()?, backup)
        })
        .await
    }

    /// Counts and expires items forever, and passes the current health warnings to `warn`.
    pub async fn sweep_trash(self, warn: impl Fn(Vec<Warning>) + Send + Sync) -> ! {
        // The ages also advance on a disk that is too full to store them.
        let mut ages = BTreeMap::<String, Age>::new();
        let mut shortage: Option<String> = None;
        loop {
            self.report_until_sweep(shortage.as_deref(), &warn).await;
            let items = self.on_trash("read the trash", Trash::items).await.unwrap_or_default();
            let earlier = std::mem::take(&mut ages);
            for item in items.into_iter().flatten() {
                let key = item.record.key.clone();
                let known = earlier.get(&key).copied();
                let age = known.unwrap_or(item.record.age);
                let age = age.advanced(now()).unwrap_or(age);
                // A disk that is absent or asleep is tried once a day, and not in every sweep.
                if known != Some(age)
                    && let Err(error) = self.sweep(item, age).await
                {
                    tracing::warn!(key, %error, "failed to update an item in the trash");
                }
                ages.insert(key, age);
            }
            if let Ok(warning) = self.on_trash("read the trash", space_warning).await {
                shortage = warning;
            }
        }
    }

    pub(super) fn trash(&self) -> Trash {
        Trash::new(self.engine.supervisor().layout())
    }

    pub(super) async fn open_item(&self, key: &str) -> Result<OpenItem> {
        let wanted = key.to_owned();
        let found = self.on_trash("read the trash", move |trash| trash.find(&wanted)).await?;
        let missing = || BackupError::NotFound(format!("this node's trash has no item {key}"));
        Ok(self.mount_item(found.ok_or_else(missing)?).await)
    }

    /// Collects the retired layers and reports the warnings: at once, and after each new layer.
    async fn report_until_sweep(
        &self,
        shortage: Option<&str>,
        warn: &(impl Fn(Vec<Warning>) + Sync),
    ) {
        let images = self.engine.runtime().images.clone();
        let deadline = tokio::time::Instant::now() + SWEEP_INTERVAL;
        loop {
            if let Err(error) = self.collect_layers().await {
                tracing::warn!(%error, "failed to put a writable layer in the trash");
            }
            if let Ok(layers) = self.on_trash("read the trash", Trash::layer_warnings).await {
                let mut warnings = Warning::plain(Vec::from_iter(shortage.map(str::to_owned)));
                warnings.extend(layers);
                let repairs = self.on_trash("read the trash", Trash::repair_warning).await;
                warnings
                    .extend(repairs.ok().flatten().map(|text| About::RepairedFiles.warning(text)));
                warn(warnings);
            }
            tokio::select! {
                () = tokio::time::sleep_until(deadline) => return,
                () = images.await_retired_layer() => {}
            }
        }
    }

    async fn collect_layers(&self) -> Result<()> {
        let images = self.engine.runtime().images.clone();
        self.on_trash("create an entry", move |trash| trash.collect_layers(&images)).await
    }

    /// If the mount fails, the item's files count as missing.
    async fn mount_item(&self, item: Item) -> OpenItem {
        let visit = match self.trash().needs_mount(&item) {
            true => self.engine.supervisor().mount_volume(&item.record.volume).await.ok(),
            false => None,
        };
        OpenItem { item, visit }
    }

    async fn sweep(&self, item: Item, new_age: Age) -> Result<()> {
        let OpenItem { mut item, visit } = self.mount_item(item).await;
        self.on_trash("sweep the trash", move |_| {
            let _visit = visit;
            let _lock = item.lock()?;
            let Record { age, bytes, .. } = item.record;
            item.record.age = new_age;
            let is_deletable = item.record.expires_at().is_some()
                && (!item.is_absent() || item.record.age.is_abandoned());
            if item.is_deleted()
                || item.holds_staged_files()
                || (item.record.place == Place::Here && item.lacks_awaited_file())
                || (item.record.age.has_expired() && is_deletable)
            {
                return item.delete();
            }
            item.confirm_switch()?;
            item.record.bytes = bytes.or_else(|| item.measure(Instant::now() + MEASURE_TIMEOUT));
            if item.record.age == age && item.record.bytes == bytes { Ok(()) } else { item.save() }
        })
        .await
    }

    async fn on_trash<T: Send + 'static>(
        &self,
        action: &'static str,
        work: impl FnOnce(&Trash) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let trash = self.trash();
        on_thread(move || work(&trash).map_err(cannot(action))).await
    }
}

fn crowding_entries(trash: &Trash) -> io::Result<BTreeSet<String>> {
    let mut entries = BTreeSet::new();
    for item in trash.items()?.into_iter().flatten() {
        let takes_space = !matches!(item.record.place, Place::Kept { .. });
        if takes_space && is_short(&item.data()).unwrap_or(false) {
            entries.insert(item.record.entry().to_owned());
        }
    }
    Ok(entries)
}

/// Asks the owner to decide about the entries on a nearly full disk.
fn space_warning(trash: &Trash) -> io::Result<Option<String>> {
    let entries = Vec::from_iter(crowding_entries(trash)?.into_iter().take(10)).join(", ");
    Ok((!entries.is_empty()).then(|| {
        format!(
            "the trash has entries on a disk that is almost full ({entries}): check them with \
             `bramble trash`, and delete those that you do not need with `bramble trash rm ID`"
        )
    }))
}
