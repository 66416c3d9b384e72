//! This node's description, metrics and containers, for `bramble_control`.

use std::{
    io,
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use async_trait::async_trait;
use bramble_agent::{Agent, LocalContainer, StopOptions, StopRequest};
use bramble_api_types::{
    overview::{BootPhase, BootReport},
    trace::Finding,
};
use bramble_cluster::{ContainerId, Metric, NetworkMap, PortConfig, TaskId};
use bramble_config::Config;
use bramble_containers::{
    CallError, ContainerRoot, ExecIo, ExecRequest, LogError, LogQuery, Process, Supervisor, Usage,
};
use bramble_control::local_node::{Containers, Facts, LocalNode, Log, StartedExec};
use bramble_host::{Sources, boot::Report};
use bramble_network::LINK_PREFIX;
use bramble_peering::Peering;
use futures_util::{
    FutureExt,
    stream::{self, StreamExt},
};
use nix::sys::utsname::{UtsName, uname};
use tokio::net::TcpStream;

use crate::{CurrentAgent, HealthWarnings};

/// The exit code of a process that was killed.
const KILLED: i32 = 137;

/// This node, as `bramble_control` sees it.
#[derive(Debug)]
pub struct ThisNode {
    /// The data directory.
    pub data_dir: PathBuf,
    /// The settings that the daemon started with.
    pub config: Config,
    /// The boot report; `None` on a Linux host.
    pub report: Option<Report>,
    /// The health warnings.
    pub warnings: HealthWarnings,
    /// The supervisor.
    pub supervisor: Supervisor,
    /// The connections to other nodes.
    pub peering: Peering,
    /// Runs the tasks.
    pub agent: CurrentAgent,
}

#[async_trait]
impl LocalNode for ThisNode {
    fn facts(&self) -> Facts {
        let kernel = uname().ok();
        let text = |field: fn(&UtsName) -> &std::ffi::OsStr| {
            let text = kernel.as_ref().map(|name| field(name).to_string_lossy().into_owned());
            text.unwrap_or_default()
        };
        let has_unified_cgroups = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
        Facts {
            description: self.peering.description(),
            kernel: text(UtsName::release),
            machine: text(UtsName::machine),
            cgroup_version: if has_unified_cgroups { "2" } else { "1" },
            data_dir: self.data_dir.clone(),
            problems: self.warnings.texts(),
            boot: self.report.as_ref().map(boot_report),
        }
    }

    async fn images_listed(&self) {
        if let Some(agent) = self.agent.get() {
            agent.images_listed().await;
        }
    }

    fn network_map(&self) -> Arc<NetworkMap> {
        let map = self.agent.get().map(|agent| agent.network_map());
        map.map(|map| Arc::clone(&map.borrow())).unwrap_or_default()
    }

    async fn firewall(&self, ports: &[PortConfig]) -> Vec<(Finding, String)> {
        // An appliance has no firewall tools.
        if self.report.is_some() { Vec::new() } else { crate::health::host::trace(ports).await }
    }

    async fn metrics(&self) -> Vec<Metric> {
        let (hostname, data) = (self.peering.description().hostname, self.data_dir.clone());
        let read =
            move || bramble_host::metrics(&Sources::default(), &hostname, &data, LINK_PREFIX);
        let mut metrics = bramble_threads::spawn_blocking(read).await.unwrap_or_default();
        let readings = self.agent.get().map(Agent::sensor_readings).unwrap_or_default();
        if let Some(degrees) = readings.temperature_millicelsius {
            let help = "CPU temperature.";
            let sensor = [("chip", "cpu_thermal"), ("sensor", "temp1")];
            let metric = Metric::gauge("node_hwmon_temp_celsius", help);
            metrics.push(metric.with(&sensor, f64::from(degrees) / 1_000.0));
        }
        metrics.push(self.warnings.metric());
        metrics
    }

    async fn connect(&self, address: SocketAddr) -> io::Result<()> {
        TcpStream::connect(address).await.map(drop)
    }
}

#[async_trait]
impl Containers for ThisNode {
    fn list(&self) -> Vec<LocalContainer> {
        self.agent.get().map(Agent::containers).unwrap_or_default()
    }

    fn stopped_tasks(&self) -> Vec<bramble_cluster::AssignedTask> {
        self.agent.get().map(Agent::stopped_tasks).unwrap_or_default()
    }

    fn request_stop(&self, task: TaskId, options: StopOptions) -> Option<StopRequest> {
        self.agent.get().map(|agent| agent.request_stop(task, options))
    }

    fn log(&self, task: TaskId, query: LogQuery) -> Result<Log, LogError> {
        let reader = self.supervisor.logs(task, query)?;
        let entries = stream::unfold(Some(reader), |reader| async move {
            let mut reader = reader?;
            match reader.next().await {
                Ok(entry) => Some((Ok(entry?), Some(reader))),
                // A read error is permanent.
                Err(error) => Some((Err(error), None)),
            }
        });
        Ok(entries.boxed())
    }

    async fn exec(
        &self,
        container: ContainerId,
        request: ExecRequest,
        io: ExecIo,
    ) -> Result<StartedExec, CallError> {
        let running = self.supervisor.exec(container, request, io).await?;
        let pid = running.pid;
        // The process dies with its supervisor.
        let exit = async { running.wait().await.unwrap_or(KILLED) };
        Ok(StartedExec { pid, exit: exit.boxed() })
    }

    async fn root(&self, container: ContainerId) -> io::Result<ContainerRoot> {
        self.supervisor.root(container).await
    }

    async fn rootfs(&self, container: ContainerId) -> io::Result<PathBuf> {
        self.supervisor.rootfs(container).await
    }

    async fn processes(&self, container: ContainerId) -> Vec<Process> {
        self.supervisor.processes(container).await
    }

    async fn usage(&self, container: ContainerId) -> Usage {
        self.supervisor.usage(container).await
    }
}

fn boot_report(report: &Report) -> BootReport {
    let Report { phases, kernel_ms, problems, slot, disk, board, is_trial, data_is_temporary } =
        report.clone();
    let phases = phases.into_iter().map(|it| BootPhase {
        name: it.name,
        started_ms: it.started_ms,
        took_ms: it.took_ms,
        note: it.note,
    });
    BootReport {
        phases: phases.collect(),
        kernel_ms,
        problems,
        slot: slot.map(|slot| slot.to_string()),
        disk: disk.map(|disk| disk.display().to_string()),
        board,
        is_trial,
        data_is_temporary,
    }
}
