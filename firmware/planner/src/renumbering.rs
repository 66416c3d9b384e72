//! Finds the stored addresses that a new subnet or router has made invalid, and replaces them.
//!
//! The problem and its remedy use the same [`plan`], so the remedy changes all that the problem lists.

mod address_map;
mod history;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use bramble_cluster::{
    ClusterSpec, ClusterState, Command, DiskCommand, Intention, Labels, MountKind, Network,
    NetworkId, OffsiteCommand, Service, ServiceId, ServiceSpec, Subnet,
    ingress::{IngressCommand, PROXY_SERVICE},
    notifications::NotificationCommand,
};

pub(crate) use self::address_map::free_address;
pub use self::{
    address_map::AddressMap,
    history::{LAN_LABEL, LanHistory},
};

/// Everything that a renumbering changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The addresses, for display.
    pub changes: BTreeSet<Change>,
    /// The commands for everything but services.
    pub commands: Vec<Command>,
    /// The new specs of services. They follow `commands`, which move their networks.
    pub services: Vec<(ServiceId, ServiceSpec)>,
}

/// One stored address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// The setting or object that holds it.
    pub holder: String,
    /// The address; empty if it is secret.
    pub old: String,
    /// Its replacement; empty if it is secret.
    pub new: String,
}

/// Replaces the addresses of one holder, and remembers them.
struct Editor<'a> {
    map: &'a AddressMap,
    found: Vec<[String; 2]>,
}

/// Plans the replacement of every stored address that `map` covers.
pub fn plan(state: &ClusterState, map: &AddressMap) -> Plan {
    let mut plan = Plan::default();
    let Some(cluster) = state.cluster() else { return plan };
    let mut spec = cluster.spec.clone();
    let mut moved = BTreeSet::new();
    // Networks come before services.
    for intention in state.intentions() {
        let mut editor = Editor { map, found: Vec::new() };
        let (holder, command) = match intention {
            Intention::Service(service) if service.id != PROXY_SERVICE => {
                let new = editor.service(state, service, &moved);
                plan.services.extend((new != service.spec).then_some((service.id, new)));
                (format!("service {}", service.spec.name), None)
            }
            Intention::Network(network) if network.spec.driver.is_lan() => {
                let command = editor.network(network);
                moved.extend((!editor.found.is_empty()).then_some(network.id));
                (format!("network {}", network.spec.name), Some(command))
            }
            other => match editor.setting(other, &mut spec) {
                Some(edited) => edited,
                None => continue,
            },
        };
        plan.commands.extend(command.filter(|_| !editor.found.is_empty()));
        for found in editor.found {
            let is_secret = matches!(intention, Intention::Channel(..));
            let [old, new] = if is_secret { Default::default() } else { found };
            plan.changes.insert(Change { holder: holder.clone(), old, new });
        }
    }
    if spec != cluster.spec {
        plan.commands.push(Command::UpdateCluster { version: cluster.version, spec });
    }
    plan
}

impl Editor<'_> {
    /// Returns the holder's name, and its command unless it is a part of `spec`.
    fn setting(
        &mut self,
        intention: Intention<'_>,
        spec: &mut ClusterSpec,
    ) -> Option<(String, Option<Command>)> {
        match intention {
            Intention::FloatingIp(_) => {
                spec.floating_ip.iter_mut().for_each(|address| self.address(address));
                Some(("the floating IP".to_owned(), None))
            }
            Intention::Server(key, value) => {
                let mut value = value.to_owned();
                self.text(&mut value);
                if !self.found.is_empty() {
                    let change = Labels::from([(key.to_owned(), value)]);
                    spec.settings = spec.settings.changed(&change, self.map.since).ok()?;
                }
                Some((format!("setting {key}"), None))
            }
            Intention::Disk(name, disk) => {
                let mut disk = Box::new(disk.clone());
                self.texts([&mut disk.source, &mut disk.options]);
                // It is the same share, which the cluster cannot tell from its new address.
                let command = DiskCommand::Set { name: name.to_owned(), disk, force: true };
                Some((format!("share {name}"), Some(Command::Disk(command))))
            }
            Intention::Channel(name, channel) => {
                let mut channel = Box::new(channel.clone());
                self.text(&mut channel.url);
                let command = NotificationCommand::SetChannel(name.to_owned(), channel);
                Some((format!("notification channel {name}"), Some(command.into())))
            }
            Intention::Offsite(settings) => {
                let mut settings = Box::new(settings.clone());
                let repository = &mut settings.repository;
                self.texts([&mut repository.address, &mut repository.known_hosts]);
                let command = Command::Offsite(OffsiteCommand::Enable(settings));
                Some(("the off-site repository".to_owned(), Some(command)))
            }
            Intention::Ingress(settings) => {
                let mut settings = Box::new(settings.clone());
                for subnet in settings.trusted.iter_mut().chain(&mut settings.proxies) {
                    self.subnet(subnet);
                }
                let command = Command::Ingress(IngressCommand::Configure(settings));
                Some(("the trusted addresses of ingress".to_owned(), Some(command)))
            }
            // These hold names, or addresses that Bramble itself has chosen.
            Intention::Backups(_)
            | Intention::UpdateWindow(_)
            | Intention::Node(_)
            | Intention::Service(_)
            | Intention::Network(_) => None,
        }
    }

    fn network(&mut self, network: &Network) -> Command {
        let mut subnets = network.spec.subnets.clone();
        for spec in &mut subnets {
            // The default gateway is the first address, which the new router may not have.
            let gateway = network.gateway(spec.subnet);
            if gateway.is_some_and(|gateway| self.map.address(gateway).is_some()) {
                spec.gateway = gateway;
            }
            self.subnet(&mut spec.subnet);
            spec.range.iter_mut().for_each(|range| self.subnet(range));
            for address in spec.gateway.iter_mut().chain(spec.reserved.values_mut()) {
                self.address(address);
            }
        }
        Command::RenumberNetwork(network.id, subnets)
    }

    fn service(
        &mut self,
        state: &ClusterState,
        service: &Service,
        moved: &BTreeSet<NetworkId>,
    ) -> ServiceSpec {
        let mut spec = service.spec.clone();
        self.texts(spec.labels.values_mut());
        let published = spec.endpoint.ports.iter_mut().flat_map(|port| &mut port.host_ips);
        let task = Arc::make_mut(&mut spec.task);
        published.chain(&mut task.fixed_addresses).for_each(|address| self.address(address));
        let container = &mut task.container;
        self.texts(container.labels.values_mut().chain([&mut container.image.name]));
        self.texts(container.entrypoint.iter_mut().chain(&mut container.arguments));
        self.texts(container.environment.iter_mut().chain(&mut container.hosts));
        self.texts(&mut container.dns_servers);
        for mount in &mut container.mounts {
            if let MountKind::Volume { options, .. } = &mut mount.kind {
                self.texts(options.values_mut());
            }
        }
        let mut networks = task.networks.iter().filter_map(|used| state.network(&used.target));
        if networks.any(|network| moved.contains(&network.id)) {
            task.force_update += 1;
        }
        spec
    }

    fn address(&mut self, address: &mut IpAddr) {
        if let Some(new) = self.map.address(*address) {
            self.found.push([address.to_string(), new.to_string()]);
            *address = new;
        }
    }

    fn subnet(&mut self, subnet: &mut Subnet) {
        if let Some(new) = self.map.subnet(*subnet) {
            self.found.push([subnet.to_string(), new.to_string()]);
            *subnet = new;
        }
    }

    fn text(&mut self, text: &mut String) {
        self.found.extend(self.map.rewrite(text));
    }

    fn texts<'a>(&mut self, texts: impl IntoIterator<Item = &'a mut String>) {
        texts.into_iter().for_each(|text| self.text(text));
    }
}

#[cfg(test)]
mod tests;
