//! Access to a container's file system from the host.

use std::path::{Path, PathBuf};

use bramble_cluster::chain;
use bramble_containers::{Bind, ContainerRoot, host_path};
use bramble_threads::blocking;

use crate::{
    container::{Container, MountType},
    engine::Engine,
    error::EngineError,
    id::Id,
};

impl Engine {
    /// The root of a running or stopped container, including its volumes.
    ///
    /// # Errors
    /// If it cannot be mounted or opened.
    pub async fn root(&self, id: Id) -> Result<ContainerRoot, EngineError> {
        let container = self.get(id)?;
        if container.is_running()
            && let Ok(root) = self.supervisor().root(container.state.run).await
        {
            return Ok(root);
        }
        let rootfs = self.rootfs(id).await?;
        let binds = self.binds(&container, &rootfs).await?;
        let path = rootfs.clone();
        let root = blocking(move || ContainerRoot::of_stopped(rootfs, binds)).await;
        root.map_err(|source| EngineError::File { path, source })
    }

    /// The bind mounts and volumes that a container would have at start.
    async fn binds(&self, container: &Container, rootfs: &Path) -> Result<Vec<Bind>, EngineError> {
        self.require_volumes(container).await?;
        let mut binds = Vec::new();
        for mount in &container.mounts {
            let source = match mount.kind {
                MountType::Tmpfs => continue,
                MountType::Bind => {
                    let source = PathBuf::from(&mount.source);
                    host_path(self.supervisor().layout(), &source).unwrap_or(source)
                }
                MountType::Volume => match self.volumes().find(&mount.source).await {
                    Some(volume) => volume.path,
                    // Create the volume now, so that files copied in before the first start are
                    // kept.
                    None if !mount.options.is_empty() => {
                        let (labels, options) = (mount.volume_labels(), mount.options.clone());
                        let created = self.volumes().create(&mount.source, labels, options).await;
                        created.map_err(|error| EngineError::Invalid(chain(&error)))?.path
                    }
                    None => {
                        let target = (!mount.no_copy).then(|| mount.target.clone().into());
                        let (labels, rootfs) = (mount.volume_labels(), rootfs.to_owned());
                        let volumes = self.volumes();
                        let created =
                            volumes.create_populated(&mount.source, labels, rootfs, target).await;
                        created.map_err(|error| EngineError::Invalid(chain(&error)))?.path
                    }
                },
            };
            let (target, is_read_only) = (mount.target.clone(), mount.is_read_only);
            let source = mount.mounted_part(source)?;
            binds.push(Bind { source, target, is_read_only });
        }
        Ok(binds)
    }
}
