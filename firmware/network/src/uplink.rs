//! The uplink, which connects a node to the LAN.
//!
//! It brings up `lo` and the LAN interfaces, assigns each an address (static or DHCP, with the last
//! lease or a link-local address while no server responds), enables IPv6 autoconfiguration, writes
//! `resolv.conf` and follows carrier changes. Every kernel event triggers a full reconciliation,
//! and startup uses the same code path.
//!
//! # Terms
//! - **port**: the task that manages one uplink interface.
//! - **carrier**: a physical link to a switch or access point.

mod eee;
mod fallback_resolver;
mod interfaces;
pub(crate) mod kernel;
mod last_lease;
mod plan;
mod port;
mod radio_address;
mod resolvers;
mod router_watch;
mod settings;
pub(crate) mod socket;
mod sysctl;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    net::IpAddr,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use bramble_cluster::chain;
use bramble_threads::JoinSet;
use nlink::{
    Route,
    netlink::{Connection, NetworkEvent, OwnedEventStream, RtnetlinkGroup},
};
use tokio::{
    sync::{Notify, watch},
    task::{Id, JoinError},
};

use crate::{KernelError, blocking::blocking, publish::publish, wifi};
use fallback_resolver::FallbackResolver;
use interfaces::{ChosenInterfaces, vlan_name};
use kernel::{Kernel, Link, is_global};
use port::{Port, PortError, Report};

pub use settings::{Address, Method, Origin, Settings, Status, Wifi};

/// Delay before a failed port is reopened.
const REOPEN_AFTER: Duration = Duration::from_secs(3);
/// Route metrics prefer wired to wireless interfaces, and the first wired one to the others.
const WIRED_METRIC: u32 = 100;
const WIRELESS_METRIC: u32 = 600;
const METRIC_STEPS: u32 = 99;

/// A fatal uplink error.
#[derive(Debug, thiserror::Error)]
pub enum UplinkError {
    /// A netlink request failed.
    #[error("failed to maintain the uplink")]
    Kernel(#[from] KernelError),
    /// Interface events cannot be received.
    #[error("cannot monitor the network interfaces")]
    Events(#[source] nlink::netlink::Error),
    /// The event stream ended.
    #[error("the kernel stopped sending network interface events")]
    EventsEnded,
}

/// Runs the uplink and publishes its status.
///
/// Only netlink failures are fatal. Problems with a link, a server or the settings are reported in
/// the status.
///
/// # Errors
/// Fails if netlink fails or this process may not configure the network.
pub async fn run(settings: Settings, status: watch::Sender<Status>) -> Result<!, UplinkError> {
    Uplink::open(settings, status)?.run().await
}

/// The state of all ports.
struct Uplink {
    settings: Arc<Settings>,
    kernel: Kernel,
    status: watch::Sender<Status>,
    ports: BTreeMap<u32, PortHandle>,
    running: JoinSet<Result<!, PortError>>,
    radio: Option<RadioHandle>,
    /// The wired interfaces whose EEE setting has been handled, and the problem with each.
    eee: BTreeMap<u32, Option<String>>,
    fallback: FallbackResolver,
    changed: Arc<Notify>,
}

/// The Wi-Fi adapter and the task that keeps it connected. Dropping this stops the task.
struct RadioHandle {
    index: u32,
    problem: watch::Receiver<Option<String>>,
    _running: JoinSet<!>,
}

/// A handle to a running port.
struct PortHandle {
    task: Option<Id>,
    link: watch::Sender<Link>,
    report: watch::Receiver<Report>,
    failure: Option<(String, Instant)>,
    tuning: Option<String>,
}

impl Uplink {
    fn open(settings: Settings, status: watch::Sender<Status>) -> Result<Self, UplinkError> {
        Ok(Self {
            settings: Arc::new(settings),
            kernel: Kernel::open()?,
            status,
            ports: BTreeMap::new(),
            running: JoinSet::new(),
            radio: None,
            eee: BTreeMap::new(),
            fallback: FallbackResolver::default(),
            changed: Arc::new(Notify::new()),
        })
    }

    async fn run(mut self) -> Result<!, UplinkError> {
        let mut events = subscribe().await?;
        loop {
            let retry_at = self.reconcile().await?;
            let retry = async {
                match retry_at {
                    Some(at) => tokio::time::sleep_until(at.into()).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                event = events.recv() => event?,
                () = self.changed.notified() => {}
                Some(result) = self.running.join_next_with_id() => self.handle_port_exit(result),
                () = retry => {}
            }
        }
    }

    /// Reconciles all interfaces and publishes the status. Returns the time of the next retry.
    async fn reconcile(&mut self) -> Result<Option<Instant>, UplinkError> {
        let mut links = self.kernel.links().await?;
        let mut choice = ChosenInterfaces::new(&links, &self.settings, is_wireless);
        self.replace_placeholder(&links, &mut choice).await;
        if self.bring_up(&links, &mut choice).await {
            links = self.kernel.links().await?;
        }
        self.disable_eee(&links, &mut choice).await;
        let carriers = self.carriers(&links, &choice);
        self.ports.retain(|index, handle| {
            // Dropping a handle closes its link channel, which stops the task.
            carriers
                .iter()
                .any(|(link, _)| link.index == *index && link.name == handle.link.borrow().name)
        });
        self.reconcile_radio(links.iter().find(|link| choice.wireless == Some(link.index)));
        let mut retry_at = None;
        for (link, metric) in &carriers {
            if let Some(at) = self.reconcile_port(link, *metric) {
                retry_at = Some(retry_at.map_or(at, |earliest: Instant| earliest.min(at)));
            }
        }
        self.publish_status(&carriers, choice.problems).await?;
        Ok(retry_at)
    }

    /// Gives the Wi-Fi adapter a unique MAC address before it is brought up, if it has none.
    async fn replace_placeholder(&self, links: &[Link], choice: &mut ChosenInterfaces) {
        let radio = links.iter().find(|link| choice.wireless == Some(link.index));
        let Some(radio) = radio.filter(|link| radio_address::is_placeholder(link)) else { return };
        if radio.is_up {
            choice.problems.push(format!(
                "{}: the MAC address is not unique: use Wi-Fi on only one board of this model",
                radio.name
            ));
        } else if let Err(error) = self.kernel.set_hardware(radio, radio_address::unique()).await {
            tracing::warn!(
                error = chain(&error),
                "the Wi-Fi adapter keeps its placeholder address"
            );
        }
    }

    /// Brings interfaces up and creates missing VLANs. Returns whether anything changed.
    async fn bring_up(&self, links: &[Link], choice: &mut ChosenInterfaces) -> bool {
        let mut has_changed = false;
        let chosen: Vec<u32> = choice.wired.iter().chain(&choice.wireless).copied().collect();
        for link in links {
            let is_vlan = link.kind.as_deref() == Some("vlan")
                && self.settings.vlan.is_some()
                && link.parent.is_some_and(|parent| chosen.contains(&parent));
            if link.is_up || !(link.is_loopback || is_vlan || chosen.contains(&link.index)) {
                continue;
            }
            match self.kernel.bring_up(link).await {
                Ok(()) => has_changed = true,
                Err(error) => choice.problems.push(chain(&error)),
            }
        }
        let Some(vlan) = self.settings.vlan else { return has_changed };
        for link in links.iter().filter(|link| choice.wired.contains(&link.index)) {
            let name = vlan_name(&link.name, vlan);
            if links.iter().any(|link| link.name == name) {
                continue;
            }
            match self.kernel.add_vlan(&name, link.index, vlan).await {
                Ok(()) => has_changed = true,
                Err(error) => choice.problems.push(chain(&error)),
            }
        }
        has_changed
    }

    /// Turns EEE off once for each affected interface, before its link has negotiated.
    async fn disable_eee(&mut self, links: &[Link], choice: &mut ChosenInterfaces) {
        self.eee.retain(|index, _| choice.wired.contains(index));
        for link in links.iter().filter(|link| link.is_up && choice.wired.contains(&link.index)) {
            if let Entry::Vacant(entry) = self.eee.entry(link.index) {
                let error = blocking(eee::disable_if_affected(&link.name)).await.err();
                entry.insert(error.map(|error| format!("{}: {}", link.name, chain(&error))));
            }
        }
        choice.problems.extend(self.eee.values().flatten().cloned());
    }

    /// The interfaces that get addresses (the chosen ones or their VLANs), with route metrics.
    fn carriers(&self, links: &[Link], choice: &ChosenInterfaces) -> Vec<(Link, u32)> {
        let mut carriers = Vec::new();
        let chosen = links.iter().filter(|link| choice.wired.contains(&link.index));
        for (position, link) in (0..METRIC_STEPS).chain(std::iter::repeat(METRIC_STEPS)).zip(chosen)
        {
            let carrier = match self.settings.vlan {
                None => Some(link),
                Some(vlan) => {
                    let name = vlan_name(&link.name, vlan);
                    links.iter().find(|other| other.name == name)
                }
            };
            carriers.extend(carrier.map(|carrier| (carrier.clone(), WIRED_METRIC + position)));
        }
        let radio = links.iter().find(|link| choice.wireless == Some(link.index));
        carriers.extend(radio.map(|radio| (radio.clone(), WIRELESS_METRIC)));
        carriers
    }

    /// Starts or stops the Wi-Fi task as needed.
    fn reconcile_radio(&mut self, link: Option<&Link>) {
        let (Some(link), Some(wifi)) = (link.filter(|link| link.is_up), &self.settings.wifi) else {
            self.radio = None;
            return;
        };
        if self.radio.as_ref().is_some_and(|radio| radio.index == link.index) {
            return;
        }
        let sender = watch::Sender::new(None);
        let problem = sender.subscribe();
        let mut running = JoinSet::new();
        running.spawn(wifi::run(wifi.clone(), link.name.clone(), sender));
        let (mut problems, changed) = (problem.clone(), Arc::clone(&self.changed));
        running.spawn(async move {
            while problems.changed().await.is_ok() {
                changed.notify_one();
            }
            std::future::pending().await
        });
        self.radio = Some(RadioHandle { index: link.index, problem, _running: running });
    }

    /// Updates a port's link state and opens the port if necessary. Returns when to retry.
    fn reconcile_port(&mut self, link: &Link, metric: u32) -> Option<Instant> {
        if !link.is_up {
            return None;
        }
        let handle = self.ports.entry(link.index).or_insert_with(|| PortHandle {
            task: None,
            link: watch::Sender::new(link.clone()),
            report: watch::channel(Report::default()).1,
            failure: None,
            tuning: sysctl::tune(&link.name).err().map(|error| chain(&error)),
        });
        publish(&handle.link, link.clone());
        if handle.task.is_some() {
            return None;
        }
        if let Some((_, at)) = &handle.failure
            && *at > Instant::now()
        {
            return Some(*at);
        }
        let report = watch::Sender::new(Report::default());
        handle.report = report.subscribe();
        match Port::open(Arc::clone(&self.settings), handle.link.subscribe(), report, metric) {
            Ok(port) => {
                let mut reports = handle.report.clone();
                let changed = Arc::clone(&self.changed);
                let task = self.running.spawn(async move {
                    let follow = async {
                        while reports.changed().await.is_ok() {
                            changed.notify_one();
                        }
                        std::future::pending::<!>().await
                    };
                    tokio::select! {
                        result = port.run() => result,
                        never = follow => match never {},
                    }
                });
                handle.task = Some(task.id());
                None
            }
            Err(error) => {
                let at = Instant::now() + REOPEN_AFTER;
                handle.failure = Some((chain(&error), at));
                Some(at)
            }
        }
    }

    fn handle_port_exit(&mut self, result: Result<(Id, Result<!, PortError>), JoinError>) {
        let (id, failure) = match result {
            Ok((_, Ok(never))) => match never {},
            Ok((id, Err(error))) => (id, chain(&error)),
            Err(error) => (error.id(), chain(&error)),
        };
        for handle in self.ports.values_mut().filter(|handle| handle.task == Some(id)) {
            handle.task = None;
            handle.failure = Some((failure.clone(), Instant::now() + REOPEN_AFTER));
        }
    }

    /// Publishes the status and writes `resolv.conf`.
    async fn publish_status(
        &mut self,
        carriers: &[(Link, u32)],
        mut problems: Vec<String>,
    ) -> Result<(), UplinkError> {
        problems.extend(self.radio.iter().filter_map(|radio| radio.problem.borrow().clone()));
        let mut status = Status::default();
        let mut domain = None;
        let mut reports = Vec::new();
        for (link, _) in carriers {
            let Some(handle) = self.ports.get(&link.index) else { continue };
            let report = handle.report.borrow().clone();
            let failure = handle.failure.as_ref().filter(|_| handle.task.is_none());
            let failure = failure.map(|(failure, _)| failure.clone());
            for problem in report.problem.iter().chain(&failure).chain(&handle.tuning) {
                problems.push(format!("{}: {problem}", link.name));
            }
            if link.has_carrier {
                reports.push((link, report));
            }
        }
        // The interface with the gateway comes first, because its resolvers and addresses are the
        // usable ones.
        reports.sort_by_key(|(_, report)| report.gateway.is_none());
        for (link, report) in reports {
            let addresses = self.kernel.addresses(link.index).await?;
            status
                .addresses
                .extend(addresses.iter().filter_map(|pair| address(link, &report, pair)));
            status.gateway = status.gateway.or(report.gateway);
            status.dns.extend(report.dns.iter().filter(|_| self.settings.dns.is_empty()));
            status.time_servers.extend(&report.time_servers);
            domain = domain.or(report.domain);
        }
        status.dns.extend(&self.settings.dns);
        self.fallback.apply(&mut status.dns, status.gateway, &self.changed);
        status.interface = status.addresses.first().map(|address| address.interface.clone());
        let written = resolvers::write(&self.settings.resolv_conf, &status.dns, domain.as_deref());
        problems.extend(written.err().map(|error| chain(&error)));
        status.problems = problems;
        publish(&self.status, status);
        Ok(())
    }
}

/// Kernel events, used only as wake-ups.
pub(crate) struct Events(OwnedEventStream<Route>);

impl Events {
    /// Waits for the next event.
    pub(crate) async fn recv(&mut self) -> Result<(), UplinkError> {
        match std::future::poll_fn(|context| {
            futures_util::Stream::poll_next(std::pin::Pin::new(&mut self.0), context)
        })
        .await
        {
            Some(Ok::<NetworkEvent, _>(_)) => Ok(()),
            Some(Err(error)) => Err(UplinkError::Events(error)),
            None => Err(UplinkError::EventsEnded),
        }
    }
}

/// Subscribes to interface and address events.
pub(crate) async fn subscribe() -> Result<Events, UplinkError> {
    let connection = Connection::<Route>::new().map_err(UplinkError::Events)?;
    let groups = [RtnetlinkGroup::Link, RtnetlinkGroup::Ipv4Addr, RtnetlinkGroup::Ipv6Addr];
    connection.subscribe(&groups).map_err(UplinkError::Events)?;
    Ok(Events(connection.into_events().await))
}

fn address(link: &Link, report: &Report, (address, prefix): &(IpAddr, u8)) -> Option<Address> {
    let origin = match address {
        IpAddr::V4(_) => report.origin?,
        IpAddr::V6(address) if is_global(address) => Origin::Autoconfiguration,
        IpAddr::V6(_) => return None,
    };
    Some(Address { interface: link.name.clone(), address: *address, prefix: *prefix, origin })
}

fn is_wireless(interface: &str) -> bool {
    Path::new("/sys/class/net").join(interface).join("phy80211").exists()
}
