//! The stored settings that are meant to have an effect outside the cluster state.
//!
//! The state, its spec and its setting keys are destructured without `..`. A new field or key
//! therefore does not compile until it is listed here, and a new [`Intention`] does not compile until
//! the planner says how it is checked and which addresses it holds.

use std::net::IpAddr;

use crate::{
    ClusterSpec, ClusterState, DiskSpec, Network, Node, OffsiteSettings, Protection, Service,
    Stack, ingress::IngressSettings, notifications::Channel, settings::KEYS,
};

/// Something that the administrator has asked for.
#[derive(Debug, Clone, Copy)]
pub enum Intention<'a> {
    /// The backup policies.
    Backups(&'a Protection),
    /// Off-site backups.
    Offsite(&'a OffsiteSettings),
    /// A service, with its routes, backup labels, and fixed and published addresses.
    Service(&'a Service),
    /// The proxy that serves routes.
    Ingress(&'a IngressSettings),
    /// The floating IP.
    FloatingIp(IpAddr),
    /// A network.
    Network(&'a Network),
    /// A disk or share, and its name.
    Disk(&'a str, &'a DiskSpec),
    /// The update window of a stack.
    UpdateWindow(&'a Stack),
    /// A notification channel, and its name.
    Channel(&'a str, &'a Channel),
    /// The key and value of a setting that names a server.
    Server(&'static str, &'a str),
    /// A node's labels, availability and role.
    Node(&'a Node),
}

impl ClusterState {
    /// Everything that the administrator has asked for.
    #[deny(unused_variables)]
    pub fn intentions(&self) -> Vec<Intention<'_>> {
        let Self {
            cluster,
            nodes,
            services,
            networks,
            stacks,
            offsite,
            ingress_settings,
            protection,
            disks,
            notifications,
            // These take effect when they are stored, or through the services that use them.
            credentials: _,
            admin_password: _,
            secrets_and_configs: _,
            registry_logins: _,
            // These are observations, or work whose controller reports its own failure.
            version: _,
            tasks: _,
            images: _,
            removed_nodes: _,
            attached_containers: _,
            volumes: _,
            os_rollout: _,
            restore: _,
            acme: _,
            operations: _,
            clock_steps: _,
            index: _,
            last_origin: _,
        } = self;
        let mut all = Vec::from_iter(cluster.iter().flat_map(|cluster| of_spec(&cluster.spec)));
        all.extend(nodes.values().map(|node| Intention::Node(node)));
        all.extend(networks.all().values().map(|network| Intention::Network(network)));
        all.extend(services.all().values().map(|service| Intention::Service(service)));
        let unattended = stacks.values().filter(|stack| stack.updates.window.is_some());
        all.extend(unattended.map(|stack| Intention::UpdateWindow(stack)));
        all.extend(offsite.as_deref().map(|offsite| Intention::Offsite(&offsite.settings)));
        all.extend(ingress_settings.as_deref().map(Intention::Ingress));
        all.extend(protection.as_deref().map(Intention::Backups));
        all.extend(disks.iter().map(|(name, disk)| Intention::Disk(name, disk)));
        let channels = notifications.iter().flat_map(|notifications| &notifications.channels);
        all.extend(channels.map(|(name, channel)| Intention::Channel(name, channel)));
        all
    }
}

#[deny(unused_variables)]
fn of_spec(spec: &ClusterSpec) -> Vec<Intention<'_>> {
    let ClusterSpec {
        floating_ip,
        settings,
        // These take effect when they are stored.
        task_history_limit: _,
        address_pools: _,
        subnet_prefix: _,
        is_manually_initialized: _,
        certificate_lifetime: _,
        docker_settings: _,
        key: _,
        holds_updates: _,
        heartbeat_period: _,
        rejected_nodes: _,
    } = spec;
    // The others are validated when they are set, or belong to one of these servers.
    let [
        _time_zone,
        mqtt_url,
        _mqtt_broker,
        _mqtt_username,
        _mqtt_password,
        _mqtt_commands,
        _updates_check,
        updates_url,
        _notify_delay,
        _notify_resolve_delay,
        _notify_ping_interval,
        dashboard_url,
        app_sources,
        _app_updates_check,
    ] = KEYS;
    let servers = [mqtt_url, updates_url, dashboard_url, app_sources].into_iter();
    let servers = servers.filter_map(|key| Some(Intention::Server(key, settings.get(key)?)));
    floating_ip.map(Intention::FloatingIp).into_iter().chain(servers).collect()
}
