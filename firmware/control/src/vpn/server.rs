//! The WireGuard configuration of the VPN's server, which is also the list of its devices.

use std::net::Ipv4Addr;

use base64::{Engine, prelude::BASE64_STANDARD};
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};

/// The UDP port that the stack publishes.
pub(super) const PORT: u16 = 51_820;
/// The server's address in the tunnel, as in `compose.yaml`. Devices get the following ones.
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 199, 0, 1);
/// Fits into the cluster's mesh and into mobile networks.
const MTU: u16 = 1_280;

/// A private or public key.
pub(super) type Key = [u8; 32];

#[derive(PartialEq, Eq)]
pub(super) struct Server {
    pub(super) private_key: Key,
    pub(super) devices: Vec<Device>,
}

#[derive(PartialEq, Eq)]
pub(super) struct Device {
    pub(super) name: String,
    public_key: Key,
    address: Ipv4Addr,
}

impl Server {
    /// Returns `None` unless [`Self::write`] has produced the text, so that no edit is lost.
    pub(super) fn read(text: &str) -> Option<Self> {
        let mut sections = text.split("\n[Peer]\n");
        let private_key = key(value(sections.next()?, "PrivateKey = ")?)?;
        let devices = sections.map(|section| {
            Some(Device {
                name: value(section, "# ")?.to_owned(),
                public_key: key(value(section, "PublicKey = ")?)?,
                address: value(section, "AllowedIPs = ")?.parse().ok()?,
            })
        });
        let server = Self { private_key, devices: devices.collect::<Option<_>>()? };
        (server.write() == text).then_some(server)
    }

    pub(super) fn write(&self) -> String {
        let private_key = BASE64_STANDARD.encode(self.private_key);
        let peers = self.devices.iter().map(|Device { name, public_key, address }| {
            let public_key = BASE64_STANDARD.encode(public_key);
            format!("\n[Peer]\n# {name}\nPublicKey = {public_key}\nAllowedIPs = {address}\n")
        });
        format!(
            "[Interface]\nAddress = {ADDRESS}/24\nListenPort = {PORT}\nMTU = {MTU}\n\
             PrivateKey = {private_key}\n{}",
            String::from_iter(peers)
        )
    }

    /// Adds a device, and returns its configuration file; `None` if no address is free.
    pub(super) fn add(&mut self, name: &str, private_key: Key, endpoint: &str) -> Option<String> {
        let mut addresses = (1..254).map(|offset| Ipv4Addr::from_bits(ADDRESS.to_bits() + offset));
        let address =
            addresses.find(|free| self.devices.iter().all(|device| device.address != *free))?;
        let public_key = x25519(private_key, X25519_BASEPOINT_BYTES);
        self.devices.push(Device { name: name.to_owned(), public_key, address });
        let private_key = BASE64_STANDARD.encode(private_key);
        let server_key = BASE64_STANDARD.encode(x25519(self.private_key, X25519_BASEPOINT_BYTES));
        Some(format!(
            "[Interface]\nPrivateKey = {private_key}\nAddress = {address}/32\nDNS = {ADDRESS}\n\
             MTU = {MTU}\n\n[Peer]\nPublicKey = {server_key}\nEndpoint = {endpoint}\n\
             AllowedIPs = {ADDRESS}/32\n"
        ))
    }
}

fn value<'a>(section: &'a str, prefix: &str) -> Option<&'a str> {
    section.lines().find_map(|line| line.strip_prefix(prefix))
}

fn key(text: &str) -> Option<Key> {
    BASE64_STANDARD.decode(text).ok()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_is_read_back_unless_it_was_edited() {
        let mut server = Server { private_key: [1; 32], devices: Vec::new() };
        for number in 0..253 {
            server.add(&format!("phone {number}"), [number; 32], "home.example.org:51820").unwrap();
        }
        assert!(server.add("one more", [0; 32], "").is_none());
        server.devices.remove(1);
        assert!(server.add("tablet", [9; 32], "").unwrap().contains("Address = 10.199.0.3/32"));
        let text = server.write();
        assert!(Server::read(&text) == Some(server));
        assert!(Server::read(&format!("{text}PersistentKeepalive = 25\n")).is_none());
    }
}
