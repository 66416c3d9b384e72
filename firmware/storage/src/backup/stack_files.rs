//! Stores, lists and expires the manifests and images of stack backups in this node's targets.

use std::{collections::BTreeMap, io::Read};

use bramble_cluster::{BackupTarget, Retention};
use serde::de::DeserializeOwned;

use super::{
    context::{Backups, on_thread},
    error::{Result, cannot},
    repository::{Inventory, Repository, StackFile},
};

impl Backups {
    /// The contents of the repositories that [`Self::list`] covers.
    pub async fn inventories<T: DeserializeOwned + Send + 'static>(
        &self,
        targets: &[BackupTarget],
    ) -> BTreeMap<String, Result<Inventory<T>>> {
        self.list_with(targets, Repository::inventory).await
    }

    /// Opens a target for writing, and returns its contents.
    pub async fn prepared_inventory<T: DeserializeOwned + Send + 'static>(
        &self,
        target: &BackupTarget,
    ) -> Result<Inventory<T>> {
        let repository = self.prepare(target).await?;
        let failed = cannot(format!("list {target}"));
        on_thread(move || repository.inventory().map_err(failed)).await
    }

    /// Stores a manifest or an image.
    pub async fn store_stack_file(
        &self,
        target: &BackupTarget,
        file: StackFile,
        data: impl Read + Send + 'static,
    ) -> Result<()> {
        let repository = self.prepare(target).await?;
        let failed = cannot(format!("write {file} to {target}"));
        on_thread(move || repository.store_stack_file(&file, data).map_err(failed)).await
    }

    /// Replaces a manifest atomically with the result of `convert`.
    pub async fn convert_manifest(
        &self,
        target: &BackupTarget,
        file: StackFile,
        convert: impl FnOnce(&[u8]) -> std::io::Result<Vec<u8>> + Send + 'static,
    ) -> Result<()> {
        let repository = self.prepare(target).await?;
        let failed = cannot(format!("replace {file} in {target}"));
        on_thread(move || repository.convert_manifest(&file, convert).map_err(failed)).await
    }

    /// Opens a manifest or an image. Reads block.
    pub async fn open_stack_file(
        &self,
        target: &BackupTarget,
        file: &StackFile,
    ) -> Result<Box<dyn Read + Send>> {
        self.open_named(target, file.to_string()).await
    }

    /// Applies a stack's retention.
    pub async fn expire_stack(
        &self,
        target: &BackupTarget,
        stack: String,
        keep: Retention,
    ) -> Result<()> {
        let repository = self.prepare(target).await?;
        let failed = cannot(format!("delete old backups from {target}"));
        on_thread(move || repository.expire_stack(&stack, keep).map_err(failed)).await
    }
}
