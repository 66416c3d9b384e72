//! The daemon proper: starts every part of a board in order, watches over them, ends them in order.
//!
//! The order is the order of need: whom nobody needs starts last and ends first.

mod discovery;
mod ending;
mod health;

use std::{
    convert::Infallible,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use anyhow::{Context, Result, anyhow};
use bramble_agent::{Agent, AgentConfig};
use bramble_api::{Client, Connections, Router, Socket};
use bramble_api_types::swarm::JoinTokens;
use bramble_build::Builder;
use bramble_cluster::{NodeDescription, Timestamp, chain};
use bramble_config::Config;
use bramble_containers::Keeper;
use bramble_control::{
    Control, certificate::ServerCertificate, cluster::Cluster, exec::record::Execs,
    live_view::viewers::Live, operating_system::Power, os_rollout, password::PasswordVerifier,
};
use bramble_dashboard::DashboardCertificate;
use bramble_engine::{Engine, LookAround, Networks, Options as EngineOptions, Surroundings};
use bramble_host::{Sources, boot::Report, clock, mailbox::Throttled};
use bramble_images::{ImageStore, ImageStoreOptions};
use bramble_manager::{Manager, ManagerConfig};
use bramble_network::{ContainerLinks, serve_containers_alone};
use bramble_node::{
    CurrentAgent, HealthWarnings, authority, capabilities, corruption, leave, overlay_containers,
    registries,
};
use bramble_peering::{
    BoxedStream, ClusterKey, Discovery, PORT, PeerStream, Peering, PeeringConfig, Protocol,
};
use bramble_storage::backup::BackupState;
use bramble_threads::JoinSet;
use futures_util::{FutureExt, TryFutureExt};
use tokio::{
    runtime::Handle,
    signal::unix::{SignalKind, signal},
    sync::{Notify, mpsc, watch},
};
use tracing::info;

use super::Daemon;
use crate::{
    appliance::{
        services::{self, PowerSupply},
        status,
    },
    board::ThisBoard,
    membership::OwnMembership,
    networking::{self, shared_address},
    owner_page::{self, Settings},
    remote::Computers,
    reporting::Reporting,
    updating::{self, PowerSwitch, Updating},
};

/// What people may ask for at a time: a cluster.
const REQUESTS: usize = 4;

/// How the daemon ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// It was asked to; the keeper ends too.
    Orderly,
    /// It left its cluster and starts afresh.
    Restart,
    /// The keeper ends too, and the board reboots.
    Reboot,
    /// The keeper ends too, and the board switches itself off.
    PowerOff,
}

/// The daemon cannot work with what it was given; starting it again would not help.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Unusable(String);

/// Every part of a running board.
struct Parts {
    keeper: Keeper,
    engine: Engine,
    links: ContainerLinks,
    images: ImageStore,
    peering: Peering,
    manager: Manager,
    agent: CurrentAgent,
    restart: Arc<Notify>,
    problems: HealthWarnings,
    power: PowerSwitch,
    updating: Updating,
}

/// Runs the board until it is asked to end, or a part of it fails.
///
/// # Errors
/// If a part fails. The keeper then starts another daemon, which finds the containers again.
pub(crate) async fn run(
    daemon: &Daemon,
    config: Config,
    problems: HealthWarnings,
    raft: &Handle,
) -> Result<End> {
    let report = load_report(daemon, &problems);
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut tasks = JoinSet::new();
    if daemon.appliance {
        services::protect_daemon();
    }
    let supply = PowerSupply::default();
    let start_network = || services::start_network(&config, &problems, &supply, &mut tasks);
    let network = daemon.appliance.then(start_network);
    let start = async || start(daemon, &config, report.as_ref(), &problems, raft).await;
    let parts = corruption::start(&daemon.data_dir, daemon.recover, &problems, start).await?;
    let keeper = parts.keeper.clone();
    tasks.spawn(async { Ok(bramble_containers::attend(keeper).await?) });
    let (requests, asked) = mpsc::channel(REQUESTS);
    discovery::spawn(daemon, &config, &parts, network.clone(), asked, &mut tasks)?;
    let started = parts.updating.start().await;
    let socket = Arc::new(Socket::bind(&daemon.socket()).await?);
    let membership = Arc::new(OwnMembership {
        data_dir: daemon.data_dir.clone(),
        peering: parts.peering.clone(),
        manager: parts.manager.clone(),
        keeper: parts.keeper.clone(),
        agent: parts.agent.clone(),
        seeks: discovery::seeks(daemon, &config)?,
        requests,
        socket: Arc::clone(&socket),
        restart: Arc::clone(&parts.restart),
    });
    let api = serve(daemon, &config, report.as_ref(), &parts, membership, &mut tasks).await?;
    tasks.spawn(reconcile_volumes(Arc::clone(&api.0), parts.agent.clone(), problems.clone()));
    let page = serve_owner(daemon, &config, report.as_ref(), &parts, api.clone(), &mut tasks)?;
    if daemon.appliance {
        let Parts { peering, manager, problems, .. } = &parts;
        services::say_ready(report.as_ref());
        services::start_light(peering, manager, problems, &mut tasks);
        if let Some((disk, network)) = report.clone().and_then(|it| it.disk).zip(network.clone()) {
            tasks.spawn(status::run(disk, network, peering.clone(), problems.clone()));
        }
    }
    tasks.spawn(drive_os_rollouts(Arc::clone(&api.0), problems.clone()));
    if let Some(mqtt) = config.mqtt.clone() {
        tasks.spawn(reporting(&parts, supply.subscribe(), page).run(mqtt, api.0));
    }
    health::spawn(daemon, &parts, &mut tasks);
    let Parts { updating, manager, agent, .. } = &parts;
    let (manager, agent) = (manager.clone(), agent.clone());
    let asked = daemon.socket();
    tasks.spawn(updating::watch(updating.clone(), started, manager, agent, network, asked));
    let mut power = parts.power.subscribe();
    let end = tokio::select! {
        _ = terminate.recv() => Ok(End::Orderly),
        _ = interrupt.recv() => Ok(End::Orderly),
        () = parts.restart.notified() => Ok(End::Restart),
        Ok(asked) = power.wait_for(Option::is_some) => Ok(end_by(*asked)),
        ended = run_agent(daemon, &parts) => ended,
        error = ending::first_failure(&mut tasks, &daemon.data_dir) => Err(error),
        error = parts.peering.failed() => Err(anyhow!(error).context("peering has stopped")),
        reason = parts.manager.failed() => Err(anyhow!(reason).context("the manager has stopped")),
    };
    if let Ok(end) = end {
        ending::end(end, &parts, &socket, tasks).await;
    }
    end
}

fn reporting(
    parts: &Parts,
    power: watch::Receiver<Option<Throttled>>,
    page_fingerprint: Option<String>,
) -> Reporting {
    Reporting {
        manager: parts.manager.clone(),
        agent: parts.agent.clone(),
        peering: parts.peering.clone(),
        problems: parts.problems.clone(),
        updating: parts.updating.clone(),
        power,
        page_fingerprint,
    }
}

fn end_by(asked: Option<Power>) -> End {
    match asked {
        Some(Power::Reboot) => End::Reboot,
        Some(Power::Off) => End::PowerOff,
        None => End::Orderly,
    }
}

/// How process 1 started the board, and what it found wrong; a machine has no such report.
fn load_report(daemon: &Daemon, problems: &HealthWarnings) -> Option<Report> {
    match Report::load(&daemon.run_dir) {
        Ok(report) => {
            let texts = report.iter().flat_map(|report| report.problems.clone());
            problems.set("boot", texts.collect());
            report
        }
        Err(error) => {
            let what = "OS updates are unavailable until the node is rebooted";
            problems.add("boot", format!("{}: {what}", chain(&error)));
            None
        }
    }
}

async fn start(
    daemon: &Daemon,
    config: &Config,
    report: Option<&Report>,
    problems: &HealthWarnings,
    raft: &Handle,
) -> Result<Parts> {
    let mut description = describe(config)?;
    let keeper = Keeper::connect(&daemon.layout().socket()).await?;
    if leave::is_in_progress(&daemon.data_dir) {
        leave::stop_tasks(&keeper).await;
    }
    leave::finish(&daemon.data_dir)
        .context("failed to remove the state of the cluster that this node left")?;
    let registries = registries::from_config(&config.images, problems);
    let options = ImageStoreOptions::new(daemon.layout().images());
    let options = ImageStoreOptions { registries, ..options };
    let images = bramble_threads::spawn_blocking(|| ImageStore::open(options)).await??;
    // Without a report an appliance cannot know, and says no more than it did.
    let is_trial = report.map_or(daemon.appliance, |report| report.is_trial);
    description.understands = capabilities::at_start(&daemon.data_dir, is_trial);
    let settings = peering_config(daemon, config, &description)?;
    let peering = Peering::start_with_raft_runtime(settings, raft.clone())
        .await
        .context("failed to start cluster communication")?;
    info!(node = %peering.node_id(), hostname = %description.hostname, "node starting");
    let folder = daemon.data_dir.join("consensus");
    updating::commit_before_import(report, &folder, peering.node_id()).await?;
    let manager = match Manager::start(ManagerConfig { folder }, peering.clone()).await {
        Ok(manager) => manager,
        Err(error) => {
            // It would hold its port as long as this process lives.
            peering.shut_down().await;
            return Err(anyhow!(error).context("failed to start the manager"));
        }
    };
    if let Some(reason) = manager.outdated() {
        problems.add("firmware", format!("this node cannot participate in its cluster: {reason}"));
    }
    let (agent, restart) = (CurrentAgent::default(), Arc::default());
    let links = ContainerLinks::new(daemon.run_dir.join(bramble_agent::LINKS));
    let look_around = look_around(&peering, &agent);
    let networks = Networks::open(&daemon.data_dir, &daemon.run_dir, &links, look_around);
    let networks = networks.context("failed to load this node's networks")?;
    let own = EngineOptions { keeper: keeper.clone(), images: images.clone(), networks };
    let engine = bramble_threads::spawn_blocking(|| Engine::open(own)).await??;
    let power = PowerSwitch::default();
    let (data_dir, run_dir) = (&daemon.data_dir, &daemon.run_dir);
    let updating = Updating::new(data_dir, run_dir, report, peering.clone(), power.clone());
    let problems = problems.clone();
    Ok(Parts {
        keeper,
        engine,
        links,
        images,
        peering,
        manager,
        agent,
        restart,
        problems,
        power,
        updating,
    })
}

/// What the board's own networks must leave room for.
fn look_around(peering: &Peering, agent: &CurrentAgent) -> LookAround {
    let (peering, agent) = (peering.clone(), agent.clone());
    Arc::new(move || {
        let map = agent.get().map(|agent| Arc::clone(&agent.network_map().borrow()));
        Surroundings {
            node: peering.node_id(),
            map: map.unwrap_or_default(),
            subnets: peering.description().networks,
        }
    })
}

/// Runs the agent while this board is a member. A board that ceases to be one starts afresh.
async fn run_agent(daemon: &Daemon, parts: &Parts) -> Result<End> {
    let mut membership = parts.peering.membership();
    let member = tokio::select! {
        // A member is not alone for a moment: that would take the mesh away under its containers.
        biased;
        member = membership.wait_for(|membership| membership.member().is_some()) => member,
        never = serve_containers_alone(&parts.links, bramble_agent::RESOLV_CONF.into()) => match never {},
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
        // A card has no udev.
        names_devices: daemon.appliance,
    };
    let manager = parts.manager.clone();
    let own_session = Arc::new(move || Ok(Box::new(manager.session()?) as BoxedStream));
    let (keeper, images) = (parts.keeper.clone(), parts.images.clone());
    let agent = Agent::start(config, &parts.peering, own_session, keeper, images)
        .context("failed to start the agent")?;
    parts.agent.set(agent.clone());
    tokio::select! {
        error = agent.failed() => {
            if leave::is_in_progress(&daemon.data_dir) {
                // Leaving the cluster ended it, and asks for a restart when its tasks have stopped.
                std::future::pending::<()>().await;
            }
            Err(anyhow!(error).context("the agent has stopped"))
        }
        lost = membership.wait_for(|membership| {
            membership.member().is_none_or(|member| member.cluster != cluster)
        }) => {
            lost.context("peering has stopped")?;
            Ok(End::Restart)
        }
    }
}

/// Serves the API on this board's socket, to the other boards, and to computers with an access. Returns
/// what answers it.
async fn serve(
    daemon: &Daemon,
    config: &Config,
    report: Option<&Report>,
    parts: &Parts,
    membership: Arc<OwnMembership>,
    tasks: &mut JoinSet<Result<Infallible>>,
) -> Result<(Arc<Control>, Router)> {
    let Parts { keeper, images, peering, manager, agent, problems, updating, .. } = parts;
    let engine = parts.engine.clone();
    tasks.spawn(authority::follow(agent.clone(), peering.clone()).err_into());
    tasks.spawn(
        overlay_containers::run(engine.networks().clone(), agent.clone(), manager.clone()).map(Ok),
    );
    tasks.spawn(async move { Ok(engine.supervise().await) });
    let board = Arc::new(ThisBoard {
        data_dir: daemon.data_dir.clone(),
        config: config.clone(),
        report: report.cloned(),
        problems: problems.clone(),
        keeper: keeper.clone(),
        peering: peering.clone(),
        agent: agent.clone(),
    });
    let dials = [peering.dial(Protocol::Api), peering.dial(Protocol::Blob)];
    let hearing = manager.clone();
    let vitals = move || hearing.hearing().map(|hearing| hearing.vitals).unwrap_or_default();
    let tokens = |cluster: &bramble_cluster::Cluster| {
        let tokens = bramble_peering::JoinTokens::of(cluster);
        JoinTokens { worker: tokens.worker.to_string(), manager: tokens.manager.to_string() }
    };
    let cluster = Cluster::new(manager, dials, Arc::new(vitals), Arc::new(tokens));
    let (containers, images) = (Arc::clone(&board), images.clone());
    let system = Arc::new(updating.clone());
    let builder = Builder::new(parts.engine.clone());
    builder.clean().await;
    let socket = Arc::clone(&membership.socket);
    let api = Arc::new(Control {
        cluster,
        node: board,
        builder,
        membership,
        containers,
        engine: parts.engine.clone(),
        execs: Execs::default(),
        images,
        system,
        passwords: PasswordVerifier::default(),
        live: Live::default(),
        backups: BackupState::open(parts.engine.keeper().layout().data_dir()),
    });
    let (backups, found) = (bramble_control::backups::local(&api), problems.clone());
    tasks.spawn(async move { Ok(backups.run(|texts| found.set("backups", texts)).await) });
    let router = bramble_api::router(Arc::clone(&api), &[bramble_registry::routes]);
    let incoming = peering.incoming(Protocol::Api).context("the API is already being served")?;
    let (own, others) = (router.clone(), router.clone());
    if let Some(listen) = config.api.listen {
        let computers = Computers {
            listen,
            api: Arc::clone(&api),
            router: router.clone(),
            certificate: ServerCertificate::default(),
            peering: peering.clone(),
            manager: manager.clone(),
            agent: agent.clone(),
            problems: problems.clone(),
        };
        tasks.spawn(computers.serve());
    }
    let (configured, agent) = (config.network.address_shared, agent.clone());
    tasks.spawn(shared_address::run(Arc::clone(&api), configured, agent, problems.clone()));
    tasks.spawn(async move { Ok(socket.serve(own).await) });
    tasks.spawn(serve_boards(incoming, others));
    Ok((api, router))
}

async fn drive_os_rollouts(control: Arc<Control>, warnings: HealthWarnings) -> Result<Infallible> {
    let warn = |texts| warnings.set(os_rollout::WARNING_SOURCE, texts);
    Ok(os_rollout::OsRollouts(&control.cluster).run(&control, warn).await?)
}

async fn reconcile_volumes(
    api: Arc<Control>,
    agent: CurrentAgent,
    problems: HealthWarnings,
) -> Result<Infallible> {
    let maps = agent.wait().await.network_map();
    let warn = move |warnings| problems.set("volumes", warnings);
    Ok(bramble_control::volumes::transport::reconciler(&api).run(maps, warn).await)
}

/// Serves the API to the other boards.
async fn serve_boards(
    mut incoming: mpsc::Receiver<PeerStream>,
    router: Router,
) -> Result<Infallible> {
    let connections = Connections::default();
    loop {
        let stream = incoming.recv().await.context("peering has stopped")?;
        let board = Client::Board(stream.peer());
        bramble_threads::spawn(connections.serve(stream, board, router.clone()));
    }
}

/// Serves the page that gives the owner an access, if one is of any use. Returns its certificate's
/// fingerprint.
fn serve_owner(
    daemon: &Daemon,
    config: &Config,
    report: Option<&Report>,
    parts: &Parts,
    (board, api): (Arc<Control>, Router),
    tasks: &mut JoinSet<Result<Infallible>>,
) -> Result<Option<String>> {
    let hostname = &parts.peering.description().hostname;
    let certificate = DashboardCertificate::kept_in(&daemon.data_dir.join("page"), hostname)?;
    let fingerprint = certificate.fingerprint();
    if let Some(password) = config.owner.password.clone() {
        let disk = report.and_then(|report| report.disk.clone());
        let settings = Settings { file: daemon.config.clone(), disk };
        let problems = parts.problems.clone();
        tasks.spawn(owner_page::keep_password(Arc::clone(&board), password, settings, problems));
    }
    let Some(listen) = config.api.listen else { return Ok(None) };
    let (states, links, port) = (parts.manager.state(), parts.links.clone(), listen.port());
    tasks.spawn(owner_page::run((board, api), certificate, states, links, daemon.appliance, port));
    Ok(Some(fingerprint))
}

/// What the board says of itself; its problems are a label that comes and goes.
fn describe(config: &Config) -> Result<NodeDescription> {
    let (hostname, labels) = (config.board.hostname.as_deref(), config.board.labels.clone());
    let version = env!("CARGO_PKG_VERSION");
    bramble_host::description(&Sources::default(), hostname, version, labels)
        .context("failed to read this host's system information")
}

fn peering_config(
    daemon: &Daemon,
    config: &Config,
    description: &NodeDescription,
) -> Result<PeeringConfig> {
    let anywhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, PORT));
    Ok(PeeringConfig {
        directory: daemon.data_dir.join("peering"),
        listen: config.board.listen.unwrap_or(anywhere),
        cluster_key: config.cluster.key.map(|key| ClusterKey::from_bytes(key.bytes())),
        applies: discovery::applies(daemon, config),
        discovery: Discovery::Mdns(networking::settings::seek_on(config)),
        description: description.clone(),
        // A machine without a clock starts from here.
        built_at: Timestamp::from_millis(clock::built_at().as_secs() * 1000),
    })
}
