//! The daemon: starts, monitors and stops a node's components.
//!
//! They start in dependency order and stop in reverse.

mod shutdown;
mod tasks;

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use anyhow::{Context, Result, anyhow};
use bramble_agent::{Agent, AgentConfig};
use bramble_api::Socket;
use bramble_api_types::swarm::JoinTokens;
use bramble_build::Builder;
use bramble_cluster::{
    DISKLESS_LABEL, DISKS_LABEL, NodeDescription, REPLICATION_LABEL, Timestamp, chain,
    settings::MQTT_OVERRIDE_LABEL,
};
use bramble_config::Config;
use bramble_containers::Supervisor;
use bramble_control::{
    Control, cluster::Cluster, exec::record::Execs, live_view::viewers::Live,
    operating_system::Power, password::PasswordVerifier,
};
use bramble_engine::{
    Engine, EnvironmentSource, NetworkEnvironment, Networks, Options as EngineOptions,
};
use bramble_host::{Sources, boot::Report, led::Led};
use bramble_images::{ImageStore, ImageStoreOptions};
use bramble_manager::Manager;
use bramble_network::{ContainerLinks, serve_containers_standalone, uplink::Status};
use bramble_node::health::Source;
use bramble_node::{
    CurrentAgent, HealthWarnings, NodeMembership, ThisNode, admin_password, capabilities,
    corruption,
    discovery::{self, Intent, Request},
    hostname, leave, led, members,
    os::{
        LocalOs, import,
        trial::{self, TrialMonitor},
    },
    registries, uplink,
};
use bramble_peering::{BoxedStream, ClusterKey, Discovery, PORT, Peering, PeeringConfig, Protocol};
use bramble_storage::{backup::BackupState, disks, mirror};
use futures_util::{FutureExt, TryFutureExt};
use tokio::{
    runtime::Handle,
    signal::unix::{Signal, SignalKind, signal},
    sync::{Notify, mpsc, watch},
};
use tracing::info;

use self::tasks::{
    Tasks, password_sources, serve_api, serve_dashboard, start_certificate, start_controllers,
    start_disks,
};
use super::Daemon;
use crate::appliance::services;

/// The capacity of the queue for `docker swarm init` and `join` requests.
const REQUEST_QUEUE_CAPACITY: usize = 4;

/// The reason why the daemon exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExitReason {
    /// A shutdown was requested. The supervisor exits too.
    Shutdown,
    /// The node left its cluster, and the daemon restarts.
    Restart,
    /// The supervisor exits too, and the node reboots.
    Reboot,
    /// The supervisor exits too, and the node powers off.
    PowerOff,
}

/// The components of a running node.
struct Components {
    supervisor: Supervisor,
    engine: Engine,
    links: ContainerLinks,
    images: ImageStore,
    peering: Peering,
    manager: Manager,
    agent: CurrentAgent,
    restart: Arc<Notify>,
    warnings: HealthWarnings,
    os: LocalOs,
}

/// Runs the node until it is shut down or a component fails.
///
/// # Errors
/// If a component fails. The supervisor then starts a new daemon, which reattaches to containers.
pub(crate) async fn run(
    daemon: &Daemon,
    config: Config,
    warnings: HealthWarnings,
    raft: &Handle,
) -> Result<ExitReason> {
    let report = load_report(daemon, &warnings);
    let signals = [signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?];
    let mut tasks = Tasks::new();
    let (power_sender, power) = watch::channel(None);
    let start_services = || services::start(&config, &warnings, power_sender, &mut tasks);
    let network = daemon.appliance.then(start_services);
    let start = async || start(daemon, &config, report.as_ref(), &warnings, raft).await;
    let parts = corruption::start(&daemon.data_dir, daemon.recover, &warnings, start).await?;
    let was_member = parts.peering.membership().borrow().member().is_some();
    let supervisor = parts.supervisor.clone();
    tasks.spawn(async { bramble_containers::run_health_checks(supervisor).await? });
    let (requests, discovers) =
        start_discovery(daemon, &config, &parts, network.clone(), &mut tasks)?;
    let trial = trial::record_start(&parts.os).await;
    let socket = Arc::new(Socket::bind(&daemon.socket()).await?);
    let membership = membership(daemon, &parts, discovers, requests, Arc::clone(&socket));
    let engine = parts.engine.clone();
    tasks.spawn(async move { engine.supervise().await });
    let control = control(daemon, &config, report.as_ref(), &parts, membership).await;
    start_controllers(daemon, &config, &parts, &control, &mut tasks);
    tasks::follow_settings(daemon, &config, &parts, &control, &mut tasks);
    start_disks(&parts, &control, &mut tasks);
    let certificate = start_certificate(daemon, &parts, &control, &mut tasks)?;
    let router =
        serve_api(&config, &parts, &control, &certificate, Arc::clone(&socket), &mut tasks)?;
    let dashboard_fingerprint =
        serve_dashboard(daemon, &config, &parts, &control, router, certificate, &mut tasks);
    let Components { peering, manager, agent, os, .. } = &parts;
    let disk = report.as_ref().and_then(|report| report.disk.clone());
    let sources = password_sources(daemon, &config, disk.clone(), was_member);
    let context = Arc::clone(&control);
    tasks.spawn(admin_password::run(context, peering.clone(), sources, warnings.clone()).map(Ok));
    if let Some(network) = network.clone() {
        services::print_ready(report.as_ref());
        if let Some(led) = Led::of_this_board(&Sources::default()) {
            tasks.spawn(
                led::run(led, peering.clone(), manager.clone(), warnings.clone()).err_into(),
            );
        }
        if let Some(disk) = disk {
            tasks::start_card_services(disk, network, &config, &parts, &control, &mut tasks);
        }
    }
    let (os, cluster, socket_path) = (os.clone(), control.cluster.clone(), daemon.socket());
    let monitor = TrialMonitor { os, cluster, agent: agent.clone(), network, socket: socket_path };
    tasks.spawn(monitor.run(trial).map(Ok));
    let sources = bramble_telemetry::Sources {
        control,
        agent: agent.clone(),
        peering: peering.clone(),
        warnings: warnings.clone(),
        is_appliance: parts.os.is_appliance(),
        power,
        dashboard_fingerprint,
    };
    tasks.spawn(bramble_telemetry::run(config.mqtt.clone(), sources).err_into());
    supervise(daemon, &parts, &socket, tasks, signals).await
}

/// Runs the agent until there is a reason to exit. Shuts down cleanly, except after a failure.
async fn supervise(
    daemon: &Daemon,
    parts: &Components,
    socket: &Socket,
    mut tasks: Tasks,
    [mut terminate, mut interrupt]: [Signal; 2],
) -> Result<ExitReason> {
    let end = tokio::select! {
        _ = terminate.recv() => Ok(ExitReason::Shutdown),
        _ = interrupt.recv() => Ok(ExitReason::Shutdown),
        () = parts.restart.notified() => Ok(ExitReason::Restart),
        Some(power) = parts.os.shutdown_requested() => Ok(match power {
            Power::Reboot => ExitReason::Reboot,
            Power::Off => ExitReason::PowerOff,
        }),
        result = run_agent(daemon, parts) => result,
        error = shutdown::first_failure(&mut tasks, &daemon.data_dir) => Err(error),
        error = parts.peering.failed() => Err(anyhow!(error).context("peering has stopped")),
        reason = parts.manager.failed() => Err(anyhow!(reason).context("the manager has stopped")),
    };
    if let Ok(end) = end {
        shutdown::shut_down(end, parts, socket, tasks).await;
    }
    end
}

/// Loads PID 1's boot report and raises its health warnings. A Linux host has no report.
fn load_report(daemon: &Daemon, warnings: &HealthWarnings) -> Option<Report> {
    match Report::load(&daemon.run_dir) {
        Ok(report) => {
            let texts = report.iter().flat_map(|report| report.problems.clone());
            warnings.set(Source::Boot, texts.collect());
            report
        }
        Err(error) => {
            let consequence = "OS updates are unavailable until the node is rebooted";
            warnings.add(Source::Boot, format!("{}: {consequence}", chain(&error)));
            None
        }
    }
}

fn add_storage_labels(description: &mut NodeDescription, daemon: &Daemon) {
    description.engine_labels.insert(REPLICATION_LABEL.to_owned(), mirror::capability());
    let space = disks::space::of_data_disk(&daemon.layout());
    description.engine_labels.insert(disks::space::SPACE_LABEL.to_owned(), space.label());
    let mounted = disks::mounted_label(&daemon.layout());
    description.engine_labels.extend(mounted.map(|names| (DISKS_LABEL.to_owned(), names)));
    if daemon.layout().diskless_marker().exists() {
        description.engine_labels.insert(DISKLESS_LABEL.to_owned(), "true".to_owned());
    }
}

/// Ends what the kernel still does for a cluster that this node is leaving.
async fn stop_serving(daemon: &Daemon, supervisor: &Supervisor) {
    // No member takes over an address that still responds.
    if let Err(error) = bramble_network::release_floating_ip().await {
        tracing::warn!(%error, "failed to release the floating IP");
    }
    leave::stop_tasks(supervisor).await;
    let layout = daemon.layout();
    bramble_threads::blocking(move || mirror::detach_all(&layout)).await;
}

async fn start(
    daemon: &Daemon,
    config: &Config,
    report: Option<&Report>,
    warnings: &HealthWarnings,
    raft: &Handle,
) -> Result<Components> {
    let mut description = describe(daemon, config)?;
    add_storage_labels(&mut description, daemon);
    if let Some(mqtt) = &config.mqtt {
        let broker = if mqtt.broker.is_some() { "builtin" } else { "external" };
        description.engine_labels.insert(MQTT_OVERRIDE_LABEL.to_owned(), broker.to_owned());
    }
    if daemon.appliance {
        bramble_node::time_zone::restore(&daemon.data_dir);
    }
    let supervisor = Supervisor::connect(&daemon.layout().socket()).await?;
    if leave::is_in_progress(&daemon.data_dir) {
        stop_serving(daemon, &supervisor).await;
    }
    leave::finish(&daemon.data_dir)
        .context("failed to remove the state of the cluster that this node left")?;
    let registries = registries::from_config(&config.images, warnings);
    let options = ImageStoreOptions::new(daemon.layout().images());
    let limits = registries::limits(&config.images);
    let options = ImageStoreOptions { registries, limits, ..options };
    let images = bramble_threads::spawn_blocking(|| ImageStore::open(options)).await??;
    // An appliance without a report may be in a trial boot, so it announces no new capabilities.
    let is_trial = report.map_or(daemon.appliance, |report| report.is_trial);
    description.capabilities = capabilities::at_start(&daemon.data_dir, is_trial);
    let settings = peering_config(daemon, config, &description)?;
    let peering = Peering::start_with_raft_runtime(settings, raft.clone())
        .await
        .context("failed to start cluster communication")?;
    peering.set_assigned_name(&hostname::assigned(&description.hostname, &daemon.data_dir));
    peering.set_serial(bramble_host::serial(&Sources::default()).unwrap_or_default());
    info!(node = %peering.node_id(), hostname = %description.hostname, "node starting");
    let directory = daemon.data_dir.join("consensus");
    import::commit_before_import(report, &directory, peering.node_id()).await?;
    let manager = match Manager::start(directory, peering.clone()).await {
        Ok(manager) => manager,
        Err(error) => {
            // Otherwise peering would hold its port until this process exits.
            peering.shut_down().await;
            return Err(anyhow!(error).context("failed to start the manager"));
        }
    };
    if let Some(reason) = manager.outdated() {
        let text = format!("this node cannot participate in its cluster: {reason}");
        warnings.add(Source::Firmware, text);
    }
    let (agent, restart) = (CurrentAgent::default(), Arc::default());
    let links = ContainerLinks::new(daemon.run_dir.join(bramble_agent::LINKS));
    let environment = host_network_usage(&peering, &agent);
    let networks = Networks::open(&daemon.data_dir, &daemon.run_dir, &links, environment);
    let networks = networks.context("failed to load this node's networks")?;
    let engine_options =
        EngineOptions { supervisor: supervisor.clone(), images: images.clone(), networks };
    let engine = bramble_threads::spawn_blocking(|| Engine::open(engine_options)).await??;
    let os = LocalOs::new(&daemon.data_dir, &daemon.run_dir, report, peering.clone())
        .with_host_config(daemon.config.as_deref().filter(|_| !daemon.appliance));
    let warnings = warnings.clone();
    Ok(Components {
        supervisor,
        engine,
        links,
        images,
        peering,
        manager,
        agent,
        restart,
        warnings,
        os,
    })
}

/// Provides the addresses and ports that local networks must not conflict with.
fn host_network_usage(peering: &Peering, agent: &CurrentAgent) -> EnvironmentSource {
    let (peering, agent) = (peering.clone(), agent.clone());
    Arc::new(move || {
        let map = agent.get().map(|agent| Arc::clone(&agent.network_map().borrow()));
        let mut subnets = peering.description().networks;
        // A single address may be a resolver that runs on one of the node's own networks.
        subnets.retain(|subnet| subnet.size() > 1);
        NetworkEnvironment { node: peering.node_id(), map: map.unwrap_or_default(), subnets }
    })
}

/// Runs the agent while this node is a member. The daemon restarts when the membership ends.
async fn run_agent(daemon: &Daemon, parts: &Components) -> Result<ExitReason> {
    let mut membership = parts.peering.membership();
    let member = tokio::select! {
        // Check membership first: even briefly running standalone would tear down the mesh.
        biased;
        member = membership.wait_for(|membership| membership.member().is_some()) => member,
        never = serve_containers_standalone(&parts.links, bramble_agent::RESOLV_CONF.into()) => match never {},
    };
    let member = member.context("peering has stopped")?.member().cloned();
    let cluster = member.context("this node is not a cluster member")?.cluster;
    let config = AgentConfig {
        run_dir: daemon.run_dir.clone(),
        data_dir: daemon.data_dir.clone(),
        cluster,
        node: parts.peering.node_id(),
        instance: parts.peering.instance().0,
        sources: Sources::default(),
        links: parts.links.clone(),
        // An appliance has no udev.
        creates_device_links: daemon.appliance,
    };
    let manager = parts.manager.clone();
    let own_session = Arc::new(move || Ok(Box::new(manager.session()?) as BoxedStream));
    let (supervisor, images) = (parts.supervisor.clone(), parts.images.clone());
    let agent = Agent::start(config, &parts.peering, own_session, supervisor, images)
        .context("failed to start the agent")?;
    parts.agent.set(agent.clone());
    tokio::select! {
        error = agent.failed() => {
            if leave::is_in_progress(&daemon.data_dir) {
                // Leaving the cluster stopped the agent, and requests a restart once the tasks
                // stop.
                std::future::pending::<()>().await;
            }
            Err(anyhow!(error).context("the agent has stopped"))
        }
        lost = membership.wait_for(|membership| {
            membership.member().is_none_or(|member| member.cluster != cluster)
        }) => {
            lost.context("peering has stopped")?;
            Ok(ExitReason::Restart)
        }
    }
}

/// Starts cluster discovery. Returns its request queue, and whether it joins a cluster automatically.
fn start_discovery(
    daemon: &Daemon,
    config: &Config,
    Components { peering, manager, agent, .. }: &Components,
    network: Option<watch::Receiver<Status>>,
    tasks: &mut Tasks,
) -> Result<(mpsc::Sender<Request>, bool)> {
    tasks.spawn(members::follow(agent.clone(), manager.clone(), peering.clone()).err_into());
    let names =
        hostname::follow(agent.clone(), peering.clone(), daemon.data_dir.clone(), daemon.appliance);
    tasks.spawn(names.err_into());
    let intent = Intent::from_config(&config.cluster, &daemon.data_dir, daemon.appliance)?;
    let (discovers, data_dir) = (!matches!(intent, Intent::Wait), daemon.data_dir.clone());
    let (requests, queue) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
    let discovery =
        discovery::Discovery::new(peering.clone(), manager.clone(), data_dir, intent, queue);
    tasks.spawn(discovery.announce().err_into());
    tasks.spawn(async move {
        if let Some(network) = network {
            uplink::wait_for_address(network).await;
        }
        discovery.run().await?
    });
    Ok((requests, discovers))
}

fn membership(
    daemon: &Daemon,
    parts: &Components,
    discovers: bool,
    requests: mpsc::Sender<Request>,
    socket: Arc<Socket>,
) -> NodeMembership {
    let restart = Arc::clone(&parts.restart);
    NodeMembership {
        data_dir: daemon.data_dir.clone(),
        peering: parts.peering.clone(),
        manager: parts.manager.clone(),
        supervisor: parts.supervisor.clone(),
        agent: parts.agent.clone(),
        discovers,
        requests,
        restart: Box::new(move || {
            socket.stop_accepting();
            restart.notify_one();
        }),
    }
}

/// Builds the context of all operations.
async fn control(
    daemon: &Daemon,
    config: &Config,
    report: Option<&Report>,
    parts: &Components,
    membership: NodeMembership,
) -> Arc<Control> {
    let Components { supervisor, engine, images, peering, manager, agent, warnings, os, .. } =
        parts;
    let node = Arc::new(ThisNode {
        data_dir: daemon.data_dir.clone(),
        config: config.clone(),
        report: report.cloned(),
        warnings: warnings.clone(),
        supervisor: supervisor.clone(),
        peering: peering.clone(),
        agent: agent.clone(),
    });
    let dials = [peering.dial(Protocol::Api), peering.dial(Protocol::Blob)];
    let leader = manager.clone();
    let readings = move || leader.sensor_readings();
    let tokens = |cluster: &bramble_cluster::Cluster| {
        let tokens = bramble_peering::JoinTokens::of(cluster);
        JoinTokens { worker: tokens.worker.to_string(), manager: tokens.manager.to_string() }
    };
    let boot_disk = report.and_then(|report| report.disk.as_ref()?.file_name()?.to_str());
    let identity = (peering.node_id(), peering.description().hostname);
    let disks = disks::Disks::new(supervisor.clone(), identity, boot_disk.map(str::to_owned));
    let builder = Builder::new(engine.clone());
    builder.clean().await;
    Arc::new(Control {
        cluster: Cluster::new(manager, dials, Arc::new(readings), Arc::new(tokens)),
        containers: node.clone(),
        node,
        builder,
        buildkit: Default::default(),
        membership: Arc::new(membership),
        engine: engine.clone(),
        execs: Execs::default(),
        images: images.clone(),
        system: Arc::new(os.clone()),
        passwords: PasswordVerifier::default(),
        live: Live::default(),
        backups: BackupState::open(supervisor.layout().data_dir()),
        mirrors: mirror::Mirrors::default(),
        disks,
        usage: Default::default(),
        os_offer: watch::Sender::default(),
        stores: Default::default(),
        update_checks: watch::Sender::default(),
        shared_moves: watch::Sender::default(),
    })
}

/// The initial node description. The label with health warnings is maintained separately.
fn describe(daemon: &Daemon, config: &Config) -> Result<NodeDescription> {
    let (configured, labels) = (config.board.hostname.as_deref(), config.board.labels.clone());
    // An appliance's kernel may have the name that the cluster assigned.
    let resolve = || hostname::resolve(configured, &daemon.data_dir, &mut Vec::new());
    let resolved = daemon.appliance.then(resolve);
    let hostname = resolved.as_deref().or(configured);
    let version = bramble_node::os::image::version();
    bramble_host::description(&Sources::default(), hostname, version, labels)
        .context("failed to read this host's system information")
}

fn peering_config(
    daemon: &Daemon,
    config: &Config,
    description: &NodeDescription,
) -> Result<PeeringConfig> {
    let any_address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT));
    Ok(PeeringConfig {
        directory: daemon.data_dir.join("peering"),
        listen: config.board.listen.unwrap_or(any_address),
        cluster_key: config.cluster.key.map(|key| ClusterKey::from_bytes(key.bytes())),
        requests_approval: discovery::requests_approval(&config.cluster, daemon.appliance),
        discovery: Discovery::Mdns(uplink::settings::discovery_interfaces(config)),
        description: description.clone(),
        // The lower bound for the time on a host without an RTC.
        built_at: Timestamp::from_millis(crate::built_at().as_secs() * 1000),
    })
}
