//! Maintains one uplink interface's address and routes, from DHCP, link-local selection or static
//! configuration, for as long as the interface exists.

use std::{
    io,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::sync::watch;

use super::{
    kernel::{Kernel, Link},
    last_lease::{Binding, LastLease},
    plan::DesiredConfig,
    router_watch::{self, RouterWatch},
    settings::{Method, Origin, Settings},
    socket::{ArpSocket, DhcpSocket},
};
use crate::{
    KernelError,
    arp::Arp,
    dhcp::{
        client::{self, Client},
        lease::Lease,
        message::HardwareAddress,
    },
    link_local::{self, Claim},
    publish::publish,
};

/// How long to wait for DHCP before probing a fallback address, which itself takes some seconds.
const DHCP_WAIT: Duration = Duration::from_millis(1500);
/// A second conflict within this time declines a leased address.
const DEFEND_INTERVAL: Duration = Duration::from_secs(10);
/// How long the kernel keeps an address after its lease, so that the port can take it over.
const EXPIRY_GRACE: Duration = Duration::from_secs(5);
/// How long to wait when nothing is due.
const IDLE_INTERVAL: Duration = Duration::from_secs(3600);

/// Why a port ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum PortError {
    /// A DHCP or ARP socket could not be opened.
    #[error("cannot open the {protocol} socket of {interface}")]
    Socket {
        /// DHCP or ARP.
        protocol: &'static str,
        /// The interface name.
        interface: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The kernel refused a change.
    #[error(transparent)]
    Kernel(#[from] KernelError),
    /// The uplink has stopped monitoring the interface.
    #[error("interface monitoring has stopped")]
    Unwatched,
}

/// A port's status.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Report {
    /// Where its IPv4 address comes from, if it has one.
    pub(super) origin: Option<Origin>,
    /// The default gateway.
    pub(super) gateway: Option<Ipv4Addr>,
    pub(super) dns: Vec<IpAddr>,
    /// The DNS search domain.
    pub(super) domain: Option<String>,
    pub(super) time_servers: Vec<IpAddr>,
    /// A health warning.
    pub(super) problem: Option<String>,
}

/// The state of one managed interface.
#[derive(Debug)]
pub(super) struct Port {
    settings: Arc<Settings>,
    link: watch::Receiver<Link>,
    report: watch::Sender<Report>,
    kernel: Kernel,
    metric: u32,
    dhcp: DhcpSocket,
    arp: ArpSocket,
    hardware: HardwareAddress,
    client: Client,
    claim: Claim,
    lease: Option<(Lease, Instant)>,
    last: LastLease,
    router: Option<RouterWatch>,
    link_local_address: Option<Ipv4Addr>,
    has_carrier: bool,
    claim_at: Option<Instant>,
    defended: Option<Instant>,
    /// Describes an address conflict.
    conflict: Option<String>,
    /// Why the last DHCP message could not be sent.
    send_error: Option<String>,
}

impl Port {
    /// A port on an interface that is up.
    pub(super) fn open(
        settings: Arc<Settings>,
        link: watch::Receiver<Link>,
        report: watch::Sender<Report>,
        metric: u32,
    ) -> Result<Self, PortError> {
        let Link { index, name, hardware, .. } = link.borrow().clone();
        let failed = |protocol| {
            let interface = name.clone();
            move |source| PortError::Socket { protocol, interface, source }
        };
        let hardware = hardware.unwrap_or_default();
        let now = Instant::now();
        let file = settings.leases.as_ref().map(|leases| leases.join(format!("{name}.json")));
        Ok(Self {
            last: LastLease::load(file, hardware, now),
            dhcp: DhcpSocket::open(&name).map_err(failed("DHCP"))?,
            arp: ArpSocket::open(index).map_err(failed("ARP"))?,
            client: Client::new(hardware, &settings.hostname, seed(), now),
            claim: Claim::new(hardware),
            kernel: Kernel::open()?,
            settings,
            link,
            report,
            metric,
            hardware,
            lease: None,
            router: None,
            link_local_address: None,
            has_carrier: false,
            claim_at: None,
            defended: None,
            conflict: None,
            send_error: None,
        })
    }

    /// Runs until the interface disappears or the kernel rejects a change.
    pub(super) async fn run(mut self) -> Result<!, PortError> {
        if let Method::Static { .. } = self.settings.method {
            self.apply().await?;
        }
        self.handle_link_change();
        loop {
            if self.has_carrier {
                self.tick().await?;
            }
            let due = self.due(Instant::now());
            tokio::select! {
                changed = self.link.changed() => {
                    changed.map_err(|_| PortError::Unwatched)?;
                    self.handle_link_change();
                }
                bytes = self.dhcp.receive() => {
                    if let Ok(bytes) = bytes {
                        self.handle_dhcp(&bytes).await?;
                    }
                }
                bytes = self.arp.receive() => {
                    // The socket returns one error when its interface goes down.
                    if let Some(arp) = bytes.ok().and_then(|bytes| Arp::decode(&bytes)) {
                        self.handle_arp(&arp).await?;
                    }
                }
                () = tokio::time::sleep_until(due.into()) => {}
            }
        }
    }

    /// Handles a change of carrier or MAC address.
    fn handle_link_change(&mut self) {
        let link = self.link.borrow_and_update().clone();
        let now = Instant::now();
        if let Some(hardware) = link.hardware.filter(|hardware| *hardware != self.hardware) {
            self.hardware = hardware;
            self.client = Client::new(hardware, &self.settings.hostname, seed(), now);
            self.claim = Claim::new(hardware);
        }
        // Even if there was a carrier before: it may have flapped since the last check.
        if link.has_carrier && self.is_dynamic() {
            self.client.handle_carrier_up(now);
            self.claim.handle_carrier_up(now);
            let has_expired = self.lease.as_ref().is_some_and(|(_, until)| *until <= now);
            if has_expired || self.last.usable().is_none() {
                self.last.probe_from(now + DHCP_WAIT);
            }
            self.client.prefer(self.last.address().filter(|_| self.lease.is_none()));
            self.claim_at = Some(now + DHCP_WAIT);
        }
        self.has_carrier = link.has_carrier;
    }

    fn is_dynamic(&self) -> bool {
        self.settings.method == Method::Dhcp
    }

    /// The next deadline. No timers run without a carrier; the kernel then expires the lease.
    fn due(&self, now: Instant) -> Instant {
        let mut due = now + IDLE_INTERVAL;
        if !self.is_dynamic() || !self.has_carrier {
            return due;
        }
        due = due.min(self.client.wake_at());
        due = self.router.as_ref().map_or(due, |watch| due.min(watch.wake_at()));
        if self.last.address().is_some() {
            due = self.last.wake_at().map_or(due, |probe| due.min(probe));
        } else {
            let claim = if self.claim.is_active() { self.claim.wake_at() } else { self.claim_at };
            due = claim.map_or(due, |claim| due.min(claim));
        }
        due
    }

    async fn tick(&mut self) -> Result<(), PortError> {
        if !self.is_dynamic() {
            return Ok(());
        }
        let now = Instant::now();
        self.watch_router(now);
        if self.client.wake_at() <= now {
            let mut actions = self.client.tick(now);
            if actions.contains(&client::Action::Release) {
                // The lease has expired, but no server has revoked it: its address stays in use.
                actions.retain(|action| *action != client::Action::Release);
                self.lease = None;
                self.client.prefer(self.last.address());
                self.apply().await?;
            }
            self.perform_dhcp_actions(actions, now).await?;
        }
        if self.last.wake_at().is_some_and(|at| at <= now) {
            if let Some(probe) = self.last.step(now) {
                self.broadcast_arp(&probe);
            } else if let Some(address) = self.last.address() {
                self.apply().await?;
                self.broadcast_arp(&Arp::announcement(self.hardware, address));
            }
        }
        if self.last.address().is_none() {
            if self.claim_at.is_some_and(|at| at <= now) {
                self.claim.start(now);
            }
            let actions = self.claim.tick(now);
            self.perform_claim_actions(actions).await?;
        }
        Ok(())
    }

    fn watch_router(&mut self, now: Instant) {
        let address = self.lease.as_ref().map(|(lease, _)| lease.address);
        let Some((address, router)) = address.zip(self.report.borrow().gateway) else {
            self.router = None;
            return;
        };
        self.router.take_if(|watch| watch.router != router);
        match self.router.get_or_insert_with(|| RouterWatch::new(router, now)).tick(now) {
            Some(router_watch::Action::Probe) => {
                let own = Arp::announcement(self.hardware, address);
                self.broadcast_arp(&Arp { target_address: router, ..own });
            }
            Some(router_watch::Action::ConfirmLease) => {
                self.client.handle_carrier_up(now);
                self.client.prefer(Some(address));
            }
            None => {}
        }
    }

    async fn handle_dhcp(&mut self, bytes: &[u8]) -> Result<(), PortError> {
        if !self.is_dynamic() {
            return Ok(());
        }
        let now = Instant::now();
        let actions = self.client.handle_packet(bytes, now);
        self.perform_dhcp_actions(actions, now).await
    }

    async fn handle_arp(&mut self, arp: &Arp) -> Result<(), PortError> {
        let now = Instant::now();
        if let Some(watch) = &mut self.router {
            watch.hear(arp.sender_address, now);
        }
        if self.last.usable().is_none() && self.is_dynamic() {
            if self.last.is_contested(arp) {
                return self.release_address(now).await;
            }
            let actions = self.claim.handle_packet(arp, now);
            return self.perform_claim_actions(actions).await;
        }
        let Some((address, _)) = self.desired_config(now).address else { return Ok(()) };
        if arp.sender == self.hardware || arp.sender_address != address {
            return Ok(());
        }
        let is_repeated =
            self.defended.is_some_and(|at| now.saturating_duration_since(at) < DEFEND_INTERVAL);
        if is_repeated && self.is_dynamic() {
            self.defended = None;
            if self.lease.is_none() {
                return self.release_address(now).await;
            }
            let actions = self.client.conflict(now);
            return self.perform_dhcp_actions(actions, now).await;
        }
        if !is_repeated {
            self.defended = Some(now);
            self.broadcast_arp(&Arp::announcement(self.hardware, address));
        }
        let [a, b, c, d, e, f] = arp.sender;
        self.conflict = Some(format!(
            "address conflict: another device ({a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{f:02x}) \
             also uses {address}"
        ));
        self.publish_status();
        Ok(())
    }

    async fn perform_dhcp_actions(
        &mut self,
        actions: Vec<client::Action>,
        now: Instant,
    ) -> Result<(), PortError> {
        for action in actions {
            match action {
                client::Action::Send { to, bytes } => self.send(to, &bytes).await,
                client::Action::Assign { lease, until } => {
                    let is_new = self.lease.as_ref().is_none_or(|(held, _)| *held != lease);
                    self.last.set(Some(Binding::new(self.hardware, lease.clone())));
                    self.lease = Some((lease, until));
                    self.claim.withdraw();
                    self.link_local_address = None;
                    if is_new {
                        self.conflict = None;
                    }
                    self.apply().await?;
                    let address = self.lease.as_ref().map(|(lease, _)| lease.address);
                    if let Some(address) = address.filter(|_| is_new) {
                        self.broadcast_arp(&Arp::announcement(self.hardware, address));
                    }
                    self.last.save().await;
                }
                client::Action::Release => self.release_address(now).await?,
            }
        }
        Ok(())
    }

    /// Drops an address that a server has revoked or another device uses.
    async fn release_address(&mut self, now: Instant) -> Result<(), PortError> {
        self.lease = None;
        self.last.set(None);
        self.client.prefer(None);
        self.claim_at = Some(now + DHCP_WAIT);
        self.apply().await?;
        self.last.save().await;
        Ok(())
    }

    async fn perform_claim_actions(
        &mut self,
        actions: Vec<link_local::Action>,
    ) -> Result<(), PortError> {
        for action in actions {
            match action {
                link_local::Action::Send(arp) => self.broadcast_arp(&arp),
                link_local::Action::Assign(address) => {
                    self.link_local_address = Some(address);
                    self.apply().await?;
                }
                link_local::Action::Release => {
                    self.link_local_address = None;
                    self.apply().await?;
                }
            }
        }
        Ok(())
    }

    /// Sends a DHCP message. A failed send is retried like a lost packet.
    async fn send(&mut self, to: Option<Ipv4Addr>, bytes: &[u8]) {
        let sent = self.dhcp.send(to, bytes).await;
        self.send_error = sent.err().map(|error| format!("cannot request a DHCP lease: {error}"));
        self.publish_status();
    }

    /// Broadcasts an ARP packet. A failed send is treated as packet loss.
    fn broadcast_arp(&self, arp: &Arp) {
        let _ = self.arp.send_to(None, &arp.encode());
    }

    /// Applies the desired state to the kernel and publishes the status.
    async fn apply(&mut self) -> Result<(), PortError> {
        let link = self.link.borrow().clone();
        let desired = self.desired_config(Instant::now());
        self.kernel.apply(&link, &desired).await?;
        self.publish_status();
        Ok(())
    }

    fn desired_config(&self, now: Instant) -> DesiredConfig {
        let metric = self.metric;
        if let Method::Static { address, prefix, gateway } = self.settings.method {
            let routes = gateway.iter().map(|router| (Ipv4Addr::UNSPECIFIED, 0, *router)).collect();
            return DesiredConfig {
                address: Some((address, prefix)),
                lifetime_s: None,
                routes,
                metric,
            };
        }
        if let Some(lease) = self.last.usable() {
            // With a lifetime, the kernel removes the address even if the daemon dies.
            let remaining =
                self.lease.as_ref().map(|(_, until)| until.saturating_duration_since(now));
            return DesiredConfig {
                address: Some((lease.address, lease.prefix)),
                lifetime_s: remaining
                    .and_then(|remaining| u32::try_from((remaining + EXPIRY_GRACE).as_secs()).ok()),
                routes: lease.routes.clone(),
                metric,
            };
        }
        let address = self.link_local_address.map(|address| (address, link_local::PREFIX));
        DesiredConfig { address, lifetime_s: None, routes: Vec::new(), metric }
    }

    fn publish_status(&self) {
        let addresses = |list: &[Ipv4Addr]| list.iter().copied().map(IpAddr::V4).collect();
        let mut report = Report {
            problem: self.conflict.clone().or_else(|| self.send_error.clone()),
            ..Report::default()
        };
        if let Method::Static { gateway, .. } = self.settings.method {
            report.origin = Some(Origin::Static);
            report.gateway = gateway;
        } else if let Some(lease) = self.last.usable() {
            report.origin =
                Some(if self.lease.is_some() { Origin::Dhcp } else { Origin::LastLease });
            let default = lease.routes.iter().find(|(_, prefix, _)| *prefix == 0);
            report.gateway = default.map(|(_, _, router)| *router);
            report.dns = addresses(&lease.dns);
            report.domain = lease.domain.clone();
            report.time_servers = addresses(&lease.time_servers);
        } else if self.link_local_address.is_some() {
            report.origin = Some(Origin::LinkLocal);
        }
        publish(&self.report, report);
    }
}

/// A seed that differs between nodes and boots. Not used for security.
fn seed() -> u64 {
    getrandom::u64().unwrap_or_else(|_| u64::from(std::process::id()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Needs root, for the port's sockets. Nothing is sent.
    #[tokio::test]
    #[cfg_attr(not(feature = "system-tests"), ignore = "needs root")]
    async fn a_carrier_flap_between_checks_restarts_dhcp() {
        let links = Kernel::open().unwrap().links().await.unwrap();
        let link = watch::Sender::new(links.into_iter().find(|it| it.is_loopback).unwrap());
        let (settings, report) = (Arc::new(Settings::new("pi")), watch::Sender::default());
        let mut port = Port::open(settings, link.subscribe(), report, 0).expect("this needs root");
        let plug = |has_carrier| link.send_modify(|link| link.has_carrier = has_carrier);
        plug(true);
        port.handle_link_change();
        assert_eq!(port.client.tick(Instant::now()).len(), 1);

        plug(false);
        plug(true);
        port.handle_link_change();
        assert_eq!(port.client.tick(Instant::now()).len(), 1);
    }
}
