//! Access from outside the home: WireGuard and CoreDNS, deployed as the ordinary stack `vpn`.
//!
//! The stack has no volume, so it fails over. Its variables hold the endpoint and the server's
//! configuration, and each change here is a deployment. These operations run on the leader.

mod server;

use std::{net::Ipv6Addr, sync::Arc};

use bramble_api_types::{
    stack::{Base, ResolveImage, StackSources},
    vpn::{VpnProfile, VpnStatus},
};
use bramble_cluster::{
    Feature, NodeState,
    ingress::{VPN_DOMAIN, VPN_LABEL, VPN_STACK},
};
use futures_util::FutureExt;
use qrcodegen::{QrCode, QrCodeEcc};

use self::server::{PORT, Server};
use crate::{
    Control, ControlError,
    random::random,
    stacks::{self, DeployOptions, stored},
};

const ENDPOINT_VARIABLE: &str = "ENDPOINT";
const SERVER_VARIABLE: &str = "WIREGUARD";
const NAME_CHARACTERS: usize = 40;
const HOST_BYTES: usize = 253;

/// The stack's files, and the settings in them.
struct Vpn {
    sources: StackSources,
    base: Base,
    endpoint: String,
    server: Server,
}

/// Describes the VPN, also while it is off.
pub fn status(control: &Control) -> Result<VpnStatus, ControlError> {
    let state = control.cluster.state();
    let floating_ip = state.cluster().and_then(|cluster| cluster.spec.floating_ip);
    let node_address = || {
        let map = control.node.network_map();
        let ready = state.task_nodes().filter(|node| node.status.state == NodeState::Ready);
        let first =
            ready.filter_map(|node| map.nodes.get(&node.id)).min_by_key(|node| node.number)?;
        first.addresses.iter().map(|address| address.ip()).find(|address| address.is_ipv4())
    };
    let mut status = VpnStatus {
        port: PORT,
        forward_to: floating_ip.or_else(node_address).map(|ip| ip.to_string()).unwrap_or_default(),
        has_floating_ip: floating_ip.is_some(),
        domain: VPN_DOMAIN.to_owned(),
        ..VpnStatus::default()
    };
    if let Some(service) = state.vpn_service() {
        let Vpn { endpoint, server, .. } = Vpn::load(control)?;
        status.endpoint = endpoint;
        status.is_running = state.replicas(service).running > 0;
        status.devices = server.devices.into_iter().map(|device| device.name).collect();
    }
    Ok(status)
}

/// Turns the VPN on, or changes the endpoint for the devices that are added later.
pub async fn enable(control: &Arc<Control>, endpoint: &str) -> Result<(), ControlError> {
    let endpoint = checked_endpoint(endpoint)?;
    let state = control.cluster.state();
    // Nodes of earlier releases keep containers from their dashboard, and lack the VPN's names.
    state.require(Feature::Vpn)?;
    if state.vpn_service().is_some() {
        return Vpn { endpoint, ..Vpn::load(control)? }.deploy(control).await;
    }
    if state.services_of(VPN_STACK).next().is_some() {
        let message =
            format!("you have a stack named {VPN_STACK}: deploy it under another name first");
        return Err(ControlError::Conflict(message));
    }
    let compose = include_str!("vpn/compose.yaml").to_owned();
    let sources = StackSources { compose, ..StackSources::default() };
    let server = Server { private_key: random()?, devices: Vec::new() };
    Vpn { sources, base: Base::New, endpoint, server }.deploy(control).await
}

/// Turns the VPN off, and forgets its devices.
pub async fn disable(control: &Arc<Control>) -> Result<(), ControlError> {
    if control.cluster.state().vpn_service().is_some() {
        stacks::remove(control, VPN_STACK.to_owned(), false).await?;
    }
    Ok(())
}

/// Admits a device, and returns the only copy of its private key.
pub async fn add_device(control: &Arc<Control>, name: &str) -> Result<VpnProfile, ControlError> {
    let name = checked_name(name)?;
    let mut vpn = Vpn::load(control)?;
    if vpn.server.devices.iter().any(|device| device.name == name) {
        let message = format!("a device named `{name}` exists: remove it, or choose another name");
        return Err(ControlError::Conflict(message));
    }
    let configuration = vpn.server.add(name, random()?, &vpn.endpoint).ok_or_else(|| {
        ControlError::Conflict("the VPN has reached its limit of devices".to_owned())
    })?;
    let code = QrCode::encode_text(&configuration, QrCodeEcc::Low);
    let code = code.map_err(|error| ControlError::internal(&error))?;
    let row = |y| (0..code.size()).map(|x| if code.get_module(x, y) { '1' } else { '0' }).collect();
    let qr_code = (0..code.size()).map(row).collect();
    vpn.deploy(control).await?;
    Ok(VpnProfile { configuration, qr_code })
}

/// Revokes a device.
pub async fn remove_device(control: &Arc<Control>, name: &str) -> Result<(), ControlError> {
    let mut vpn = Vpn::load(control)?;
    let index = vpn.server.devices.iter().position(|device| device.name == name);
    let missing = || ControlError::NotFound { kind: "device", name: name.to_owned() };
    vpn.server.devices.remove(index.ok_or_else(missing)?);
    vpn.deploy(control).await
}

impl Vpn {
    fn load(control: &Control) -> Result<Self, ControlError> {
        let state = control.cluster.state();
        let endpoint =
            state.vpn_service().and_then(|service| service.spec.labels.get(VPN_LABEL).cloned());
        let endpoint = endpoint.ok_or_else(|| {
            ControlError::Conflict(
                "the VPN is off: turn it on with `bramble vpn enable`".to_owned(),
            )
        })?;
        let revision = stored::current_number(&state, VPN_STACK)?;
        let sources = stored::export(control, VPN_STACK, Some(revision))?;
        let server = sources.environment.get(SERVER_VARIABLE).and_then(|text| Server::read(text));
        let server = server.ok_or_else(|| {
            ControlError::Conflict(format!(
                "the variable {SERVER_VARIABLE} of stack {VPN_STACK} was edited, so Bramble cannot \
                 manage its devices: roll the stack back, or run `bramble vpn disable`"
            ))
        })?;
        Ok(Self { sources, base: Base::Revision(revision), endpoint, server })
    }

    async fn deploy(self, control: &Arc<Control>) -> Result<(), ControlError> {
        let Self { mut sources, base, endpoint, server } = self;
        sources.environment.insert(ENDPOINT_VARIABLE.to_owned(), endpoint);
        sources.environment.insert(SERVER_VARIABLE.to_owned(), server.write());
        let resolve_image = Some(ResolveImage::Changed);
        let options = DeployOptions { base: Some(base), resolve_image, ..DeployOptions::default() };
        stacks::deploy(control, VPN_STACK.to_owned(), sources, options).boxed().await.map(drop)
    }
}

/// Adds the default port. The published port accepts only IPv4.
fn checked_endpoint(text: &str) -> Result<String, ControlError> {
    let text = text.trim();
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) => (host, port.parse().ok().filter(|port| *port != 0)),
        None => (text, Some(PORT)),
    };
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_host = host.len() <= HOST_BYTES && host.contains('.') && host.split('.').all(is_label);
    match port.filter(|_| is_host) {
        Some(port) => Ok(format!("{host}:{port}")),
        None if text.trim_matches(['[', ']']).parse::<Ipv6Addr>().is_ok() => {
            Err(ControlError::BadRequest("invalid address: the VPN accepts only IPv4".to_owned()))
        }
        None => Err(ControlError::BadRequest(format!(
            "invalid address `{text:.100}`: expected your home's public name or IPv4 address with \
             an optional port, such as home.example.org"
        ))),
    }
}

fn checked_name(name: &str) -> Result<&str, ControlError> {
    let name = name.trim();
    let is_plain = |letter: char| letter.is_alphanumeric() || " -_.'’".contains(letter);
    let is_valid = name.starts_with(char::is_alphanumeric)
        && name.chars().count() <= NAME_CHARACTERS
        && name.chars().all(is_plain);
    is_valid.then_some(name).ok_or_else(|| {
        ControlError::BadRequest(format!(
            "invalid device name: expected up to {NAME_CHARACTERS} letters, digits, spaces, \
             apostrophes, `-`, `_` and `.`"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_but_a_name_or_an_address_reaches_the_configuration() {
        assert_eq!(checked_endpoint(" home.example.org ").unwrap(), "home.example.org:51820");
        assert_eq!(checked_endpoint("203.0.113.5:443").unwrap(), "203.0.113.5:443");
        for text in
            ["", "home", "a.org:0", "a.org:70000", "https://a.org", "a.org\nPostUp=x", "::1"]
        {
            assert!(checked_endpoint(text).is_err(), "{text}");
        }
        assert_eq!(checked_name("Zoë’s phone").unwrap(), "Zoë’s phone");
        for name in ["", "a\n[Peer]", "${X}", "..", &"a".repeat(41)] {
            assert!(checked_name(name).is_err(), "{name}");
        }
    }
}
