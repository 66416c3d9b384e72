//! Moves an installed application from directories of its own to the shared folders.
//!
//! The application stops, its files are copied, and one deployment switches its mounts. Nothing is
//! deleted, so a move that fails or is interrupted can be repeated.

use std::{collections::BTreeSet, path::Path, sync::Arc, time::Duration};

use bramble_api_types::{
    shared_folders::PrivateFiles,
    stack::{Base, ResolveImage, StackSources},
};
use bramble_catalog::{Facts, ID_LABEL, PrivateDirectory, private_directories, share_directories};
use bramble_cluster::{
    ClusterState, NodeId, SUBPATH_LABEL,
    shared_folder::{SharedFolder, SharedPath},
};
use bramble_planner::data;
use futures_util::FutureExt;
use tokio::time::timeout;

use super::{find, jobs::Job};
use crate::{
    Control, ControlError,
    peer::NodeRequest,
    shared_moves::SharedMove,
    stacks::{self, DeployOptions, stored},
    volumes::files::VolumeFile,
};

const STOP_TIMEOUT: Duration = Duration::from_secs(300);

/// A checked move.
struct Move {
    stack: String,
    /// The revision that `sources` derive from.
    revision: u64,
    sources: StackSources,
    copies: Vec<Copy>,
    was_stopped: bool,
}

/// One directory to copy.
struct Copy {
    node: NodeId,
    from: VolumeFile,
    /// The alias of the destination.
    to: String,
}

/// Checks a move, and starts it. [`super::list`] reports its progress.
pub async fn start(control: &Arc<Control>, stack: String) -> Result<(), ControlError> {
    let planner = Arc::clone(control);
    let planned = bramble_threads::blocking(move || Move::plan(&planner, stack)).await?;
    let stack = planned.stack.clone();
    let is_first = control.shared_moves.send_if_modified(|moves| {
        moves.insert(stack.clone(), SharedMove::Running) != Some(SharedMove::Running)
    });
    if !is_first {
        return Err(ControlError::Conflict(format!(
            "the files of {stack} are already being moved"
        )));
    }
    let control = Arc::clone(control);
    bramble_threads::spawn(async move {
        let result = planned.run(&control).boxed().await;
        control.shared_moves.send_modify(|moves| match result {
            Ok(()) => drop(moves.remove(&stack)),
            Err(error) => drop(moves.insert(stack, SharedMove::Failed(error.to_string()))),
        });
    });
    Ok(())
}

/// The applications that could move. Blocks.
pub(super) fn offers(control: &Control) -> Vec<PrivateFiles> {
    let state = control.cluster.state();
    let moves = control.shared_moves.borrow().clone();
    let installed =
        state.services().values().filter(|service| service.spec.labels.contains_key(ID_LABEL));
    let stacks = BTreeSet::from_iter(installed.filter_map(|service| service.spec.stack()));
    let offer = |stack: &str| {
        let sources = stored::export(control, stack, None).ok()?;
        let directories = private_directories(&sources, &facts(&state));
        let names = directories.iter().flat_map(|directory| directory.shared.names.clone());
        let progress = moves.get(stack);
        (!directories.is_empty() || progress == Some(&SharedMove::Running)).then(|| PrivateFiles {
            stack: stack.to_owned(),
            targets: directories.iter().map(|directory| directory.target.clone()).collect(),
            shared_folders: BTreeSet::from_iter(names).into_iter().collect(),
            is_moving: progress == Some(&SharedMove::Running),
            error: match progress {
                Some(SharedMove::Failed(error)) => error.clone(),
                _ => String::new(),
            },
        })
    };
    stacks.into_iter().filter_map(offer).collect()
}

impl Move {
    fn plan(control: &Control, stack: String) -> Result<Self, ControlError> {
        let state = control.cluster.state();
        state.check_stack_unlocked(&stack)?;
        let revision = stored::current_number(&state, &stack)?;
        let current = stored::export(control, &stack, Some(revision))?;
        let directories = private_directories(&current, &facts(&state));
        if directories.is_empty() {
            return Err(ControlError::Conflict(format!(
                "{stack} has no directory of its own that corresponds to a shared folder"
            )));
        }
        let mut copies = Vec::new();
        for directory in &directories {
            copies.extend(Copy::plan(&state, &stack, directory)?);
        }
        copies.sort_by_key(|copy| copy.from.path.len());
        let mut outermost: Vec<Copy> = Vec::new();
        for copy in copies {
            if !outermost.iter().any(|outer| outer.contains(&copy)) {
                outermost.push(copy);
            }
        }
        let sources = share_directories(&current, &directories)?;
        let was_stopped = state.services_of(&stack).all(|service| service.is_stopped);
        Ok(Self { stack, revision, sources, copies: outermost, was_stopped })
    }

    async fn run(self, control: &Arc<Control>) -> Result<(), ControlError> {
        stored::set_stopped(control, self.stack.clone(), true).await?;
        let moved = self.copy_and_deploy(control).await;
        let resumed = stored::set_stopped(control, self.stack, self.was_stopped).await;
        moved.and(resumed)
    }

    async fn copy_and_deploy(&self, control: &Arc<Control>) -> Result<(), ControlError> {
        let stack = &self.stack;
        let has_stopped = |state: &ClusterState| {
            let mut services = state.services_of(stack);
            services.all(|service| {
                let mut placed = state.tasks_of(service.id).filter(|task| task.node.is_some());
                service.is_stopped && placed.all(|task| task.status.state.is_terminal())
            })
        };
        let mut states = control.cluster.states.clone();
        let waited = timeout(STOP_TIMEOUT, states.wait_for(|state| has_stopped(state))).await;
        drop(waited.map_err(|_| ControlError::Conflict(format!("{stack} did not stop")))??);
        for copy in &self.copies {
            copy.run(control).await?;
        }
        if !has_stopped(&control.cluster.state()) {
            let reason = format!("{stack} was started while its files were copied: try again");
            return Err(ControlError::Conflict(reason));
        }
        let options = DeployOptions {
            resolve_image: Some(ResolveImage::Changed),
            base: Some(Base::Revision(self.revision)),
            ..DeployOptions::default()
        };
        stacks::deploy(control, stack.clone(), self.sources.clone(), options).await.map(drop)
    }
}

impl Copy {
    /// Returns `None` if the directory's volume has not been created.
    fn plan(
        state: &ClusterState,
        stack: &str,
        directory: &PrivateDirectory,
    ) -> Result<Option<Self>, ControlError> {
        let service = state.service_by_name(&format!("{stack}_{}", directory.service));
        let mounts = service.map(|service| data::of_service(state, service)).unwrap_or_default();
        for name in &directory.shared.names {
            let shared = find(state, name)?;
            let volumes =
                mounts.iter().filter(|data| !data.is_borrowed()).filter_map(|data| data.volume());
            for volume in volumes {
                if let Some(outage) = state.volume_outage(volume) {
                    return Err(ControlError::Conflict(format!("{stack} {outage}")));
                }
                if let Some(home) = shared.volume.filter(|home| home.node != volume.node) {
                    return Err(ControlError::Conflict(format!(
                        "{stack} must run on {host}, which has the shared folder {name}: run \
                         `bramble volume move {} {host}` first",
                        volume.copy.name,
                        host = home.hostname
                    )));
                }
            }
        }
        let own = mounts.iter().find(|data| data.mount.target == directory.target);
        Ok(own.and_then(|data| {
            let volume = data.volume()?;
            let path = data.mount.label(SUBPATH_LABEL).unwrap_or_default();
            let from = VolumeFile { volume: volume.copy.name.clone(), path: format!("/{path}") };
            Some(Self { node: volume.node, from, to: directory.shared.alias.clone() })
        }))
    }

    /// Whether this copy brings the files of another to their destination too.
    fn contains(&self, other: &Self) -> bool {
        let inside = Path::new(&other.from.path).strip_prefix(&self.from.path);
        self.from.volume == other.from.volume
            && inside.is_ok_and(|inside| Path::new(&self.to).join(inside) == Path::new(&other.to))
    }

    async fn run(&self, control: &Arc<Control>) -> Result<(), ControlError> {
        let state = control.cluster.state();
        let alias = SharedPath::parse(&self.to);
        let mut jobs = Vec::new();
        if let Some(SharedPath { name: Some(name), inside, .. }) = alias {
            let to = format!("{}/{inside}", find(&state, name)?.path);
            jobs.push(Job::Copy { from: self.from.clone(), to });
        } else {
            for name in Job::List(self.from.clone()).run_on(control, self.node).await? {
                let path = format!("{}/{name}", self.from.path.trim_end_matches('/'));
                let from = VolumeFile { path, ..self.from.clone() };
                let to = self.counterpart(&state, &name)?.path;
                jobs.push(Job::Copy { from, to });
            }
        }
        for job in jobs {
            job.run_on(control, self.node).await?;
        }
        Ok(())
    }

    /// The shared folder that replaces an entry of a directory which stands for all of `/DATA`.
    fn counterpart<'a>(
        &self,
        state: &'a ClusterState,
        name: &str,
    ) -> Result<SharedFolder<'a>, ControlError> {
        let shared = state.shared_folder(name).filter(|shared| {
            shared.name == name && shared.volume.is_none_or(|volume| volume.node == self.node)
        });
        shared.ok_or_else(|| {
            ControlError::Conflict(format!(
                "the application would lose sight of `{name}` in volume {}, which is not a shared \
                 folder on its node: add a shared folder of that name, or move those files first",
                self.from.volume
            ))
        })
    }
}

fn facts(state: &ClusterState) -> Facts {
    let shared_folders = state.shared_folders().map(|shared| shared.name.to_owned()).collect();
    Facts { shared_folders, ..Facts::default() }
}
