//! Runs each `RUN` instruction in its own container, on the draft's root file system.

use std::{io, path::PathBuf};

use bramble_cluster::{ContainerId, ContainerSpec, LogDriver, ResourceLimits, Ulimit};
use bramble_containers::{Attached, Attachment, CallError, ContainerState, LogStream, Owner};
use bramble_engine::{Engine, EngineError};
use bramble_workload::{EffectiveSpec, PrepareError, Runtime, Workload};

use crate::{
    dockerfile::RunNetwork,
    output::{Disconnected, Output},
};

/// One `RUN` instruction.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) id: ContainerId,
    pub(crate) rootfs: PathBuf,
    /// The process and its mounts.
    pub(crate) spec: ContainerSpec,
    pub(crate) network: RunNetwork,
    pub(crate) run_options: RunOptions,
}

/// The client's settings for all `RUN` containers of a build.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RunOptions {
    /// The resource limits of each container.
    pub resources: ResourceLimits,
    /// The size of `/dev/shm` in bytes; 0 selects 64 MiB.
    pub shared_memory_bytes: u64,
    /// Lines for `/etc/hosts`, `address name…`.
    pub hosts: Vec<String>,
    /// The process resource limits.
    pub ulimits: Vec<Ulimit>,
}

/// A command could not be run.
#[derive(Debug, thiserror::Error)]
pub enum RunCommandError {
    /// The client disconnected.
    #[error(transparent)]
    Disconnected(#[from] Disconnected),
    /// The container could not be created.
    #[error(transparent)]
    Create(#[from] PrepareError),
    /// Network setup failed.
    #[error(transparent)]
    Network(#[from] EngineError),
    /// A request to the supervisor failed.
    #[error(transparent)]
    Supervisor(#[from] CallError),
    /// The output could not be read.
    #[error("failed to read the command's output")]
    Output(#[source] io::Error),
    /// The process could not be started.
    #[error("{0}")]
    NotStarted(String),
}

impl Command {
    /// Runs the command, forwards its output and returns its exit code. Always removes its container.
    pub(crate) async fn run(
        self,
        engine: &Engine,
        output: &Output,
    ) -> Result<i32, RunCommandError> {
        let Self { id, rootfs, spec, network, run_options } = self;
        let RunOptions { resources, shared_memory_bytes, hosts, ulimits } = run_options;
        let spec = ContainerSpec { shared_memory_bytes, hosts, ulimits, ..spec };
        // Only the client gets the output.
        let log = LogDriver { name: "none".to_owned(), ..LogDriver::default() };
        let spec = EffectiveSpec::new(spec, &resources, Some(log));
        let network = match network {
            RunNetwork::Default => "default",
            RunNetwork::Host => "host",
            RunNetwork::Nothing => "none",
        };
        let network = engine.connect_run(id, network).await?;
        let workload = Workload::new(id, Owner::Build, spec, rootfs, network);
        let result = tokio::select! {
            result = follow(engine.runtime(), workload, output) => result,
            error = output.disconnected() => Err(error.into()),
        };
        engine.release(id).await;
        result
    }
}

async fn follow(
    runtime: &Runtime,
    workload: Workload,
    output: &Output,
) -> Result<i32, RunCommandError> {
    let id = workload.id;
    runtime.create(workload).await?;
    let mut attachment = runtime.supervisor.attach(id).await?;
    runtime.supervisor.start(id).await?;
    forward_output(&mut attachment, output).await?;
    match runtime.supervisor.wait(id).await {
        Some(ContainerState::Exited(exit)) => Ok(exit.code),
        Some(ContainerState::NotStarted { reason, .. }) => Err(RunCommandError::NotStarted(reason)),
        _ => Err(CallError::Gone.into()),
    }
}

/// Forwards a container's output until it exits.
async fn forward_output(
    attachment: &mut Attachment,
    output: &Output,
) -> Result<(), RunCommandError> {
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    while let Some(attached) = attachment.next().await.map_err(RunCommandError::Output)? {
        let Attached::Output(stream, bytes) = attached else { continue };
        let is_stderr = stream == LogStream::Error;
        let buffer = if is_stderr { &mut stderr } else { &mut stdout };
        buffer.extend_from_slice(&bytes);
        // A UTF-8 sequence may be split across chunks.
        let end = match std::str::from_utf8(buffer) {
            Err(error) if error.error_len().is_none() => error.valid_up_to(),
            _ => buffer.len(),
        };
        let text = String::from_utf8_lossy(&buffer[..end]).into_owned();
        buffer.drain(..end);
        if !text.is_empty() {
            // Show stderr in red, as Docker's builder does.
            let text = if is_stderr { format!("\x1b[91m{text}\x1b[0m") } else { text };
            output.send_text(text).await?;
        }
    }
    Ok(())
}
