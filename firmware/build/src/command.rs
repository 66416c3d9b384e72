//! Commands of a build: each in a container of its own, whose root is the draft.

use std::{collections::BTreeSet, io, path::PathBuf, sync::Arc};

use async_trait::async_trait;
use bramble_cluster::{
    ContainerId, ContainerSpec, LogDriver, Mount, ResourceLimits, Ulimit, chain,
};
use bramble_containers::{
    Attached, Attachment, CallError, ContainerRequest, ContainerState, CreateError, Keeper,
    LogStream, NetworkMode, Owner, Privileges, Share, Sharing,
};
use bramble_engine::{Engine, EngineError};

use crate::{
    dockerfile::RunNetwork,
    output::{Gone, Output},
};

/// A command to run.
#[derive(Debug, Clone)]
pub struct Command {
    /// Names its container.
    pub id: ContainerId,
    /// Its root file system, mounted.
    pub rootfs: PathBuf,
    /// The program and its arguments.
    pub arguments: Vec<String>,
    /// `NAME=value` each.
    pub environment: Vec<String>,
    /// Where it starts.
    pub directory: String,
    /// Who runs it.
    pub user: String,
    /// What is mounted into it.
    pub mounts: Vec<Mount>,
    /// Its network.
    pub network: RunNetwork,
    /// What a client says of all commands.
    pub surroundings: Surroundings,
}

/// What a client says of all commands of a build.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Surroundings {
    /// What each may use.
    pub resources: ResourceLimits,
    /// Bytes of `/dev/shm`; 0 is 64 MiB.
    pub shared_memory_bytes: u64,
    /// Lines for `/etc/hosts`, `address name…`.
    pub hosts: Vec<String>,
    /// Limits of processes.
    pub ulimits: Vec<Ulimit>,
}

/// A command could not be run.
#[derive(Debug, thiserror::Error)]
pub enum RunCommandError {
    /// The client went away.
    #[error(transparent)]
    Gone(#[from] Gone),
    /// Its container could not be made.
    #[error(transparent)]
    Create(#[from] CreateError),
    /// Its network could not be made.
    #[error(transparent)]
    Network(#[from] EngineError),
    /// The keeper did not do it.
    #[error(transparent)]
    Keeper(#[from] CallError),
    /// What it says could not be read.
    #[error("failed to read the command's output")]
    Output(#[source] io::Error),
    /// It could not be started.
    #[error("{0}")]
    NotStarted(String),
}

/// Who runs commands.
#[async_trait]
pub trait RunCommand: Send + Sync + 'static {
    /// Takes away what builds of an earlier daemon left.
    async fn clean(&self);

    /// Runs a command to its end, tells what it says, and returns its exit code. Nothing of it is left
    /// then, whatever happens.
    async fn run(&self, command: Command, output: &Output) -> Result<i32, RunCommandError>;
}

/// Runs commands in the keeper's containers, which have the networks of the engine's.
#[derive(Debug, Clone)]
pub struct KeeperCommands {
    keeper: Keeper,
    engine: Engine,
}

impl KeeperCommands {
    /// Runs commands by this keeper.
    pub const fn new(keeper: Keeper, engine: Engine) -> Self {
        Self { keeper, engine }
    }

    /// Runs a container that has its network, and passes on what it says.
    async fn follow(
        &self,
        command: Command,
        network: NetworkMode,
        output: &Output,
    ) -> Result<i32, RunCommandError> {
        let id = command.id;
        self.keeper.create(request(command, network)).await?;
        let mut attachment = self.keeper.attach(id).await?;
        self.keeper.start(id).await?;
        pass_on(&mut attachment, output).await?;
        let mut containers = self.keeper.containers();
        loop {
            let state = containers.borrow_and_update().get(&id).map(|it| it.state.clone());
            match state {
                Some(ContainerState::Exited(exit)) => return Ok(exit.code),
                Some(ContainerState::NotStarted { reason, .. }) => {
                    return Err(RunCommandError::NotStarted(reason));
                }
                None => return Err(CallError::Gone.into()),
                Some(ContainerState::Starting | ContainerState::Running { .. }) => {}
            }
            containers.changed().await.map_err(|_| CallError::Gone)?;
        }
    }
}

#[async_trait]
impl RunCommand for KeeperCommands {
    async fn clean(&self) {
        let containers = Arc::clone(&self.keeper.containers().borrow());
        let left = containers.values().filter(|container| container.owner == Owner::Build);
        let unstarted = self.keeper.unstarted().into_iter();
        let unstarted = unstarted.filter(|(_, owner)| *owner == Owner::Build).map(|(id, _)| id);
        for id in left.map(|container| container.id).chain(unstarted) {
            remove(&self.keeper, id).await;
        }
    }

    async fn run(&self, command: Command, output: &Output) -> Result<i32, RunCommandError> {
        let id = command.id;
        let network = match command.network {
            RunNetwork::Default => "default",
            RunNetwork::Board => "host",
            RunNetwork::Nothing => "none",
        };
        let network = self.engine.lend_network(id, network).await?;
        let result = tokio::select! {
            result = self.follow(command, network, output) => result,
            gone = output.gone() => Err(gone.into()),
        };
        remove(&self.keeper, id).await;
        self.engine.take_network(id).await;
        result
    }
}

/// Tells what a container writes, until it ends.
async fn pass_on(attachment: &mut Attachment, output: &Output) -> Result<(), RunCommandError> {
    let (mut said, mut complained) = (Vec::new(), Vec::new());
    while let Some(attached) = attachment.next().await.map_err(RunCommandError::Output)? {
        let Attached::Output(stream, bytes) = attached else { continue };
        let is_complaint = stream == LogStream::Error;
        let rest = if is_complaint { &mut complained } else { &mut said };
        rest.extend_from_slice(&bytes);
        // A character may come in two parts.
        let end = match std::str::from_utf8(rest) {
            Err(error) if error.error_len().is_none() => error.valid_up_to(),
            _ => rest.len(),
        };
        let text = String::from_utf8_lossy(&rest[..end]).into_owned();
        rest.drain(..end);
        if !text.is_empty() {
            // Red, as Docker's builder has it.
            let text = if is_complaint { format!("\x1b[91m{text}\x1b[0m") } else { text };
            output.say(text).await?;
        }
    }
    Ok(())
}

async fn remove(keeper: &Keeper, id: ContainerId) {
    if let Err(error) = keeper.remove(id).await {
        tracing::warn!(%id, error = chain(&error), "failed to remove a build container");
    }
}

fn request(command: Command, network: NetworkMode) -> ContainerRequest {
    let Command { id, rootfs, surroundings, .. } = command;
    let Surroundings { resources, shared_memory_bytes, hosts, ulimits } = surroundings;
    let spec = ContainerSpec {
        arguments: command.arguments,
        environment: command.environment,
        directory: command.directory,
        user: command.user,
        mounts: command.mounts,
        shared_memory_bytes,
        hosts,
        ulimits,
        ..ContainerSpec::default()
    };
    // What it says goes to the client alone.
    let log_driver = Some(LogDriver { name: "none".to_owned(), ..LogDriver::default() });
    ContainerRequest {
        files: Vec::new(),
        id,
        owner: Owner::Build,
        spec,
        exposed_ports: BTreeSet::new(),
        resources,
        log_driver,
        log: None,
        share: Share::default(),
        privileges: Privileges::default(),
        sharing: Sharing::default(),
        rootfs,
        network,
    }
}
