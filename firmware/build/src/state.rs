//! The state that all stages of a running build share.

use std::{
    collections::BTreeMap,
    io,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bramble_cluster::{ContainerId, Digest, Platform};
use bramble_engine::Engine;
use bramble_images::{BuildWorkspace, DocumentError, Draft, ImageConfig, native_platform};
use bramble_workload::BUILD_ROOTFS;
use futures_util::future::BoxFuture;

use crate::{
    dependencies::position, dockerfile::Stage, error::BuildError, output::Output,
    request::BuildRequest,
};

/// Fetches an image by name and returns its digest. The flag forces a pull.
pub type FindImage =
    Arc<dyn Fn(String, bool, Output) -> BoxFuture<'static, Result<Digest, String>> + Send + Sync>;

/// A running build.
pub(crate) struct BuildState {
    pub(crate) bench: Arc<BuildWorkspace>,
    pub(crate) request: BuildRequest,
    pub(crate) engine: Engine,
    pub(crate) output: Output,
    /// The `--cache-from` images.
    pub(crate) cache_images: Vec<Draft>,
    pub(crate) find: FindImage,
    pub(crate) context: PathBuf,
    /// The stages up to and including the target.
    pub(crate) stages: Vec<Stage>,
    pub(crate) progress: Mutex<Progress>,
    /// The results of finished steps, by cache key.
    pub(crate) finished_steps: Mutex<Vec<(Digest, Draft)>>,
}

/// The current stage and the results of finished ones, by position in the Dockerfile.
#[derive(Default)]
pub(crate) struct Progress {
    pub(crate) current: usize,
    pub(crate) built: BTreeMap<usize, Draft>,
}

impl BuildState {
    pub(crate) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The result of a step that this build has already run.
    pub(crate) fn result_of(&self, step: Digest) -> Option<Draft> {
        self.finished_steps().iter().find(|(key, _)| *key == step).map(|(_, draft)| draft.clone())
    }

    pub(crate) fn finished_steps(&self) -> MutexGuard<'_, Vec<(Digest, Draft)>> {
        self.finished_steps.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a step's result.
    pub(crate) fn record_step(&self, step: Digest, draft: &Draft) {
        self.finished_steps().push((step, draft.clone()));
    }

    pub(crate) async fn image(&self, name: &str) -> Result<Draft, BuildError> {
        let found = (self.find)(name.to_owned(), self.request.is_pulled, self.output.clone());
        let digest = found.await.map_err(BuildError::NoImage)?;
        Ok(self.bench.open(digest).await?)
    }

    /// The result of an earlier stage, by name or, with `allow_index`, by index.
    pub(crate) fn stage(&self, name: &str, allow_index: bool) -> Result<Option<Draft>, BuildError> {
        let progress = self.progress();
        let Some(index) = position(&self.stages[..progress.current], name, allow_index) else {
            return Ok(None);
        };
        progress.built.get(&index).cloned().map(Some).ok_or(BuildError::SkippedStage(index))
    }

    /// The source directory for `--from`: the build context, or a mounted stage or image. `names`
    /// receives root file systems to unmount.
    pub(crate) async fn source(
        &self,
        from: &str,
        names: &mut Vec<String>,
    ) -> Result<PathBuf, BuildError> {
        if from.is_empty() {
            return Ok(self.context.clone());
        }
        let draft = match self.stage(from, true)? {
            Some(draft) => draft,
            None => self.image(from).await?,
        };
        let name = rootfs_name(generate_id()?);
        let rootfs = self.bench.mount(&name, &draft).await?;
        names.push(name);
        Ok(rootfs)
    }

    /// Checks that this node can run the draft's binaries.
    pub(crate) fn check_platform(&self, draft: &Draft) -> Result<(), BuildError> {
        let (image, host) = (platform_of(draft)?, native_platform());
        let is_arm_on_arm64 = image.architecture == "arm" && host.architecture == "arm64";
        if image == host || is_arm_on_arm64 {
            return Ok(());
        }
        let (image, host) = (format_platform(&image), format_platform(&host));
        Err(BuildError::Platform { subject: "the image used by RUN".to_owned(), image, host })
    }
}

pub(crate) fn platform_of(draft: &Draft) -> Result<Platform, BuildError> {
    let config = ImageConfig::parse(draft.document().as_bytes()).map_err(DocumentError::Json)?;
    Ok(config.platform)
}

pub(crate) fn format_platform(platform: &Platform) -> String {
    format!("{}/{}", platform.os, platform.architecture)
}

/// The short image ID, for display.
pub(crate) fn short_id(draft: &Draft) -> String {
    draft.image().hex()[..12].to_owned()
}

/// Generates a container ID.
pub(crate) fn generate_id() -> Result<ContainerId, BuildError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes)
        .map_err(|error| BuildError::Copy(io::Error::other(error.to_string())))?;
    Ok(ContainerId::from_random(u128::from_le_bytes(bytes)))
}

/// The name of a build's root file system in the store. The prefix marks it as this crate's.
pub(crate) fn rootfs_name(id: ContainerId) -> String {
    format!("{BUILD_ROOTFS}{id}")
}
