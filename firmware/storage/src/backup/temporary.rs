//! A container that a backup or restore runs for itself. It is registered like a build step, so no
//! list shows it and the next daemon removes it after a crash.

use std::path::PathBuf;

use bramble_cluster::{ContainerId, Digest};
use bramble_containers::Owner;
use bramble_engine::Engine;
use bramble_workload::{BUILD_ROOTFS, EffectiveSpec, Workload};
use tokio::runtime::Handle;

use super::error::{BackupError, Result, cannot};

/// Dropping it kills the container and unmounts its images.
#[derive(Debug)]
pub(super) struct TemporaryContainer {
    pub(super) id: ContainerId,
    pub(super) engine: Engine,
    mounted: Vec<String>,
    runtime: Handle,
}

impl TemporaryContainer {
    pub(super) fn new(engine: Engine) -> Result<Self> {
        let mut bits = [0; 16];
        getrandom::fill(&mut bits).map_err(|error| BackupError::Failed(error.to_string()))?;
        let id = ContainerId::from_random(u128::from_le_bytes(bits));
        Ok(Self { id, engine, mounted: Vec::new(), runtime: Handle::current() })
    }

    /// Mounts a writable copy of an image.
    pub(super) async fn mount(&mut self, image: Digest) -> Result<PathBuf> {
        let name = format!("{BUILD_ROOTFS}{}.{}", self.id, self.mounted.len());
        self.mounted.push(name.clone());
        self.engine.runtime().mount(&name, image, false).await.map_err(cannot("mount an image"))
    }

    /// Connects the container to a local network, or to `none`.
    pub(super) async fn workload(
        &self,
        spec: EffectiveSpec,
        rootfs: PathBuf,
        network: &str,
    ) -> Result<Workload> {
        let network = self.engine.connect_run(self.id, network).await;
        let network = network.map_err(cannot("connect a temporary container"))?;
        Ok(Workload::new(self.id, Owner::Build, spec, rootfs, network))
    }

    /// Starts it and returns its PID. A task of its own keeps a cancelled caller's removal from
    /// overtaking the creation.
    pub(super) async fn start(self, workload: Workload) -> Result<(Self, u32)> {
        let action = "start a temporary container";
        let started = bramble_threads::spawn(async move {
            self.engine.runtime().create(workload).await.map_err(cannot(action))?;
            let pid = self.engine.supervisor().start(self.id).await.map_err(cannot(action))?;
            Ok((self, pid))
        });
        started.await.map_err(cannot(action))?
    }
}

impl Drop for TemporaryContainer {
    fn drop(&mut self) {
        let (engine, id, mounted) =
            (self.engine.clone(), self.id, std::mem::take(&mut self.mounted));
        let _context = self.runtime.enter();
        bramble_threads::spawn(async move {
            engine.release(id).await;
            engine.runtime().remove_rootfs(mounted).await;
        });
    }
}
