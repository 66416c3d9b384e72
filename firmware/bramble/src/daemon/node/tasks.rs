//! Starts the controllers and the servers of a node.

use std::{collections::BTreeSet, path::PathBuf, sync::Arc};

use anyhow::{Context, Result};
use bramble_api::{Client, Connections, Router, Socket};
use bramble_cluster::{DISKS_LABEL, Lan};
use bramble_config::Config;
use bramble_containers::logs::{LogStore, copy_logs};
use bramble_control::shared_folders::sharing;
use bramble_control::{
    Control, backups, nodes::retirement, operating_system::Power, os_rollout::OsRollouts, volumes,
};
use bramble_dashboard::{AddressFilter, DashboardCertificate, Listeners};
use bramble_host::SystemPaths;
use bramble_network::uplink::Status;
use bramble_node::health::Source;
use bramble_node::{
    admin_password, authority, floating_ip, health, os::self_test::SelfTester, overlay_containers,
    reset_file, status_file, time_zone, web_ports,
};
use bramble_peering::Protocol;
use bramble_storage::disks::{Reports, space::SPACE_LABEL};
use bramble_threads::JoinSet;
use futures_util::{FutureExt, TryFutureExt};
use tokio::sync::watch;

use super::Components;
use crate::{daemon::Daemon, remote};

/// The daemon's tasks. None of them ends unless it fails.
pub(super) type Tasks = JoinSet<Result<!>>;

/// Starts the controllers that every node runs. Call it after the trial boot's state is recorded.
pub(super) fn start_controllers(
    daemon: &Daemon,
    config: &Config,
    Components { engine, peering, manager, agent, warnings, .. }: &Components,
    control: &Arc<Control>,
    tasks: &mut Tasks,
) {
    tasks.spawn(authority::follow(agent.clone(), peering.clone()).err_into());
    tasks.spawn(announce_smb_server(agent.clone(), peering.clone()));
    let networks = engine.networks().clone();
    tasks.spawn(overlay_containers::run(networks, agent.clone(), manager.clone()).map(Ok));
    if let Some(address) = config.network.address_shared {
        tasks.spawn(floating_ip::offer(Arc::clone(control), address, warnings.clone()).map(Ok));
    }
    tasks.spawn(floating_ip::watch(agent.clone(), warnings.clone()).err_into());
    tasks.spawn(health::clock::watch(agent.clone(), peering.clone(), warnings.clone()).map(Ok));
    tasks.spawn(health::publish(warnings.clone(), peering.clone(), manager.clone()).err_into());
    let (data_dir, handles) =
        ([daemon.data_dir.clone(), daemon.layout().volumes()], (manager.clone(), peering.clone()));
    tasks.spawn(health::disk::watch(data_dir, handles, warnings.clone()).map(Ok));
    tasks.spawn(
        health::cluster::watch(peering.clone(), manager.clone(), warnings.clone()).err_into(),
    );
    tasks.spawn(health::subnets::watch(agent.clone(), peering.clone(), warnings.clone()).map(Ok));
    tasks.spawn(health::lan::watch(peering.clone(), daemon.layout()).map(Ok));
    let memory = health::memory::watch(
        Arc::clone(control),
        agent.clone(),
        daemon.appliance,
        warnings.clone(),
    );
    tasks.spawn(memory.map(Ok));
    let reporter = warnings.clone();
    let report = move |current| reporter.report(Source::Routes, current);
    tasks.spawn(bramble_control::ingress::listeners::run(Arc::clone(control), report).err_into());
    let reporter = warnings.clone();
    let warn = move |texts| reporter.set(Source::Retirement, texts);
    tasks.spawn(retirement::driver::run(Arc::clone(control), warn).err_into());
    if !daemon.appliance {
        tasks.spawn(health::host::watch(agent.clone(), warnings.clone()).map(Ok));
    }
    tasks.spawn(health::ports::watch(agent.clone(), engine.clone(), warnings.clone()).err_into());
    tasks.spawn(health::layers::watch(control.images.clone(), warnings.clone()).map(Ok));
    tasks.spawn(bramble_node::usage::run(Arc::clone(control), agent.clone()).map(Ok));
    tasks.spawn(bramble_control::trash::reclaim(Arc::clone(control)).map(Ok));
    bramble_control::images::replaceable::connect(control);
    tasks.spawn(bramble_control::stacks::image_volumes::run(Arc::clone(control)).err_into());
    start_reporting_controllers(daemon, agent, warnings, control, tasks);
}

/// Starts the controllers of other crates, which raise their warnings through a callback.
fn start_reporting_controllers(
    daemon: &Daemon,
    agent: &bramble_node::CurrentAgent,
    warnings: &health::HealthWarnings,
    control: &Arc<Control>,
    tasks: &mut Tasks,
) {
    let reporter = |source| {
        let warnings = warnings.clone();
        move |current| warnings.report(source, current)
    };
    let warner = |source| {
        let warnings = warnings.clone();
        move |texts| warnings.set(source, texts)
    };
    let (current, warn) = (agent.clone(), warner(Source::Mdns));
    tasks.spawn(async move {
        let agent = current.wait().await;
        bramble_network::announce_local_names(agent.node_id(), agent.routing_map(), warn).await
    });
    tasks.spawn(copy_logs(LogStore::new(&daemon.layout()), warner(Source::Logs)).map(Ok));
    tasks.spawn(
        bramble_control::operations::driver::run(Arc::clone(control), warner(Source::Operations))
            .err_into(),
    );
    tasks.spawn(
        bramble_control::stacks::updates::unattended::run(
            Arc::clone(control),
            reporter(Source::StackUpdates),
        )
        .err_into(),
    );
    tasks.spawn(bramble_control::stacks::updates::daily::run(Arc::clone(control)).err_into());
    tasks.spawn(sharing::run(Arc::clone(control)).err_into());
    tasks.spawn(backups::offsite::run(Arc::clone(control), warner(Source::Offsite)).err_into());
    tasks.spawn(
        bramble_ingress::acme::run(Arc::clone(control), reporter(Source::Certificates)).err_into(),
    );
    tasks.spawn(
        bramble_ingress::deployer::run(Arc::clone(control), warner(Source::Ingress)).err_into(),
    );
    let (backups, warn) = (backups::local(control), reporter(Source::Backups));
    tasks.spawn(backups.clone().watch_targets().map(Ok));
    tasks.spawn(backups.clone().maintain_repositories().map(Ok));
    let sweeper = backups.clone();
    let warn_of_trash = reporter(Source::Trash);
    tasks.spawn(async move {
        sweeper.finish_pending_starts().await;
        sweeper.sweep_trash(warn_of_trash).await
    });
    tasks.spawn(async move { backups.run(warn).await });
    let (context, current, warn) =
        (Arc::clone(control), agent.clone(), reporter(Source::Replication));
    tasks.spawn(async move {
        let maps = current.wait().await.storage_map();
        let node = volumes::transport::reconciler(&context);
        bramble_storage::mirror::run(node, context.mirrors.clone(), maps, warn).await
    });
    let (context, agent, warn) = (Arc::clone(control), agent.clone(), reporter(Source::Volumes));
    tasks.spawn(async move {
        let maps = agent.wait().await.storage_map();
        volumes::transport::reconciler(&context).run(maps, warn).await
    });
    let (context, warn) = (Arc::clone(control), warner(Source::OsUpdates));
    tasks.spawn(async move { OsRollouts(&context.cluster).run(&context, warn).await? });
}

/// Follows the cluster's time zone, checks for OS updates and sends notifications.
pub(super) fn follow_settings(
    daemon: &Daemon,
    config: &Config,
    Components { agent, warnings, .. }: &Components,
    control: &Arc<Control>,
    tasks: &mut Tasks,
) {
    if daemon.appliance {
        tasks.spawn(
            time_zone::follow(agent.clone(), daemon.data_dir.clone(), warnings.clone()).map(Ok),
        );
    }
    if let Some(zone) = config.time.initial_zone() {
        tasks.spawn(time_zone::initialize(Arc::clone(control), zone).err_into());
    }
    let url = config.mqtt.as_ref().and_then(|mqtt| mqtt.updates.clone());
    tasks.spawn(bramble_control::os::updates::run(Arc::clone(control), url).err_into());
    let warnings = warnings.clone();
    let warn = move |texts| warnings.set(Source::Notifications, texts);
    tasks.spawn(bramble_control::notifications::run(Arc::clone(control), warn).err_into());
}

/// Starts the tasks that read or write an appliance's boot disk.
pub(super) fn start_card_services(
    disk: PathBuf,
    network: watch::Receiver<Status>,
    config: &Config,
    Components { peering, warnings, os, .. }: &Components,
    control: &Arc<Control>,
    tasks: &mut Tasks,
) {
    tasks.spawn(reset_file::run(Arc::clone(control), disk.clone(), warnings.clone()).map(Ok));
    let status = status_file::run(disk.clone(), network.clone(), peering.clone(), warnings.clone());
    tasks.spawn(status.map(Ok));
    if !control.engine.supervisor().layout().diskless_marker().exists() {
        tasks.spawn(health::disk::watch_for_errors(disk.clone(), warnings.clone()).map(Ok));
    }
    let time_servers = config.time.servers.clone();
    let control = Arc::clone(control);
    tasks.spawn(SelfTester { os: os.clone(), control, disk, network, time_servers }.run().map(Ok));
}

/// Keeps the disks and shares mounted, also before the node has reached its cluster.
pub(super) fn start_disks(
    Components { peering, agent, warnings, .. }: &Components,
    control: &Control,
    tasks: &mut Tasks,
) {
    let publisher = peering.clone();
    let publish = move |space| publisher.set_label(SPACE_LABEL, Some(space));
    tasks.spawn(control.disks.clone().publish_space(publish).map(Ok));
    let (peering, warnings, system) =
        (peering.clone(), warnings.clone(), Arc::clone(&control.system));
    let reports = Reports {
        label: Box::new(move |names| peering.set_label(DISKS_LABEL, names)),
        warn: Box::new(move |texts| warnings.set(Source::Disks, texts)),
        reboot: Box::new(move || {
            if let Err(error) = system.shut_down(Power::Reboot) {
                tracing::warn!(%error, "failed to reboot");
            }
        }),
    };
    tasks.spawn(control.disks.clone().run(reports).map(Ok));
    let (disks, agent) = (control.disks.clone(), agent.clone());
    tasks.spawn(async move { disks.follow(agent.wait().await.network_map()).await });
}

/// Serves the API on the local socket, to the other nodes and to remote clients.
pub(super) fn serve_api(
    config: &Config,
    Components { peering, agent, warnings, .. }: &Components,
    control: &Arc<Control>,
    certificate: &DashboardCertificate,
    socket: Arc<Socket>,
    tasks: &mut Tasks,
) -> Result<Router> {
    let router = bramble_api::router(Arc::clone(control), &[bramble_registry::routes]);
    tasks.spawn(bramble_registry::serve_buildkit(Arc::clone(control)).map(Ok));
    tasks.spawn(bramble_control::buildkit::stop_when_idle(Arc::clone(control)).map(Ok));
    let mut incoming =
        peering.incoming(Protocol::Api).context("the API is already being served")?;
    if let Some(address) = config.api.listen {
        let (control, router, agent) = (Arc::clone(control), router.clone(), agent.clone());
        tasks.spawn(remote::serve(
            address,
            control,
            router,
            peering.clone(),
            agent,
            warnings.clone(),
        ));
    }
    let (local, connections) = (router.clone(), Connections::default());
    let peers = certificate.peer_routes().fallback_service(router.clone());
    tasks.spawn(async move { socket.serve(local).await });
    tasks.spawn(async move {
        loop {
            let stream = incoming.recv().await.context("peering has stopped")?;
            let client = Client::Node(stream.peer());
            bramble_threads::spawn(connections.serve(stream, client, peers.clone()));
        }
    });
    Ok(router)
}

/// Loads the dashboard's certificate, and keeps it and the ingress proxy current.
pub(super) fn start_certificate(
    daemon: &Daemon,
    Components { peering, agent, warnings, .. }: &Components,
    control: &Arc<Control>,
    tasks: &mut Tasks,
) -> Result<DashboardCertificate> {
    let (hostname, proxy_dir) = (peering.description().hostname, daemon.layout().dashboard());
    let certificate = DashboardCertificate::load_or_create(
        &daemon.data_dir.join(bramble_node::leave::DASHBOARD_CERTIFICATE),
        &hostname,
    )?;
    certificate.export(&proxy_dir);
    let ca_warnings = warnings.clone();
    let warn = move |found| ca_warnings.set(Source::LocalCa, found);
    tasks.spawn(bramble_ingress::local_ca::run(Arc::clone(control), warn).err_into());
    tasks.spawn(certificate.clone().share(Arc::clone(control), proxy_dir).map(Ok));
    let (agent, warnings, fingerprint) =
        (agent.clone(), warnings.clone(), certificate.fingerprint());
    tasks.spawn(async move {
        let warn = |texts| warnings.set(Source::Proxy, texts);
        bramble_ingress::reloader::run(agent.wait().await, fingerprint, warn).await
    });
    Ok(certificate)
}

/// A lab node's directory stands for its SD card.
pub(super) fn password_sources(
    daemon: &Daemon,
    config: &Config,
    disk: Option<PathBuf>,
    was_member: bool,
) -> admin_password::Sources {
    let card = daemon.appliance.then(|| SystemPaths::default().card);
    admin_password::Sources {
        password: config.owner.password.clone(),
        file: daemon.config.clone(),
        card: card.or_else(|| is_lab_node(daemon).then(|| daemon.run_dir.clone())),
        disk,
        run_dir: daemon.run_dir.clone(),
        data_dir: daemon.data_dir.clone(),
        was_member,
    }
}

/// Only `bramble lab` passes the hidden `--web-ports`.
fn is_lab_node(daemon: &Daemon) -> bool {
    daemon.web_ports && !daemon.appliance
}

/// Serves the dashboard if the remote API is enabled, and returns its certificate's fingerprint.
pub(super) fn serve_dashboard(
    daemon: &Daemon,
    config: &Config,
    parts: &Components,
    control: &Arc<Control>,
    api: Router,
    certificate: DashboardCertificate,
    tasks: &mut Tasks,
) -> Option<watch::Receiver<String>> {
    // A Linux host's name belongs to its own mDNS responder.
    if daemon.web_ports {
        let (agent, warnings) = (parts.agent.clone(), parts.warnings.clone());
        tasks.spawn(async move {
            let (agent, warn) = (agent.wait().await, |texts| warnings.set(Source::MdnsName, texts));
            bramble_network::announce_node_name(agent.node_id(), agent.routing_map(), warn).await
        });
    }
    let port = config.api.listen?.port();
    let fingerprint = certificate.fingerprint();
    let listeners = dashboard_listeners(daemon, parts, control, tasks);
    let serve = bramble_dashboard::serve(Arc::clone(control), api, port, certificate, listeners);
    tasks.spawn(serve.map(Ok));
    Some(fingerprint)
}

/// Announces the SMB server of the shared folders by mDNS while it runs on this node.
async fn announce_smb_server(
    agent: bramble_node::CurrentAgent,
    peering: bramble_peering::Peering,
) -> anyhow::Result<!> {
    let agent = agent.wait().await;
    let mut maps = agent.routing_map();
    loop {
        let name = sharing::announced_name(&maps.borrow_and_update(), agent.node_id());
        peering.announce_smb_server(name.as_deref());
        if maps.changed().await.is_err() {
            return std::future::pending().await;
        }
    }
}

/// A Linux host may have its own web server, so the dashboard never binds ports 80 and 443 there.
fn dashboard_listeners(
    daemon: &Daemon,
    Components { supervisor, links, peering, agent, .. }: &Components,
    control: &Control,
    tasks: &mut Tasks,
) -> Listeners {
    let (free, free_ports) = watch::channel(BTreeSet::new());
    if daemon.web_ports {
        let (states, containers) = (control.cluster.states.clone(), supervisor.containers());
        let follow = web_ports::follow(agent.clone(), states, containers, links.subscribe(), free);
        tasks.spawn(follow.err_into());
    }
    let lan = |with_gateway: bool| -> AddressFilter {
        let (peering, agent) = (peering.clone(), agent.clone());
        Arc::new(move |address| {
            let ingress = agent.get().and_then(|it| it.routing_map().borrow().ingress.clone());
            let lan = Lan::new([&peering.description()], &ingress.unwrap_or_default().trusted);
            lan.contains(address) || (with_gateway && lan.routers.contains(&address))
        })
    };
    let links = links.clone();
    Listeners {
        free_ports,
        proxy_dir: daemon.layout().dashboard(),
        is_container: Arc::new(move |address| links.has_address(address)),
        is_on_lan: lan(false),
        // A lab's gateway is the computer that runs it.
        may_claim: lan(is_lab_node(daemon)),
    }
}
