//! An interface's last DHCP lease, for use while no server responds.
//!
//! The server may be a task of this cluster, which cannot start until the nodes have addresses.
//! No times are stored: renewals then write nothing, and a node without a real-time clock could not
//! tell whether the lease has expired. ARP probes decide whether the address is still free.

use std::{
    io,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::{
    arp::Arp,
    dhcp::{
        lease::Lease,
        message::{HardwareAddress, is_unicast_host},
    },
};

const PROBES: u8 = 3;
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The interface configuration that a lease grants. This is the stored format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Binding {
    hardware: HardwareAddress,
    pub(super) address: Ipv4Addr,
    pub(super) prefix: u8,
    pub(super) routes: Vec<(Ipv4Addr, u8, Ipv4Addr)>,
    pub(super) dns: Vec<Ipv4Addr>,
    pub(super) domain: Option<String>,
    pub(super) time_servers: Vec<Ipv4Addr>,
}

impl Binding {
    pub(super) fn new(hardware: HardwareAddress, lease: Lease) -> Self {
        let Lease { address, prefix, routes, dns, domain, time_servers, .. } = lease;
        Self { hardware, address, prefix, routes, dns, domain, time_servers }
    }

    /// Some servers rotate their lists with every response.
    fn sorted(mut self) -> Self {
        self.routes.sort_unstable();
        self.dns.sort_unstable();
        self.time_servers.sort_unstable();
        self
    }

    fn is_valid(&self) -> bool {
        is_unicast_host(&self.address)
            && (1..=32).contains(&self.prefix)
            && self.routes.iter().all(|(_, prefix, _)| *prefix <= 32)
            && self.domain.iter().all(|name| name.bytes().all(|byte| byte.is_ascii_graphic()))
    }
}

/// The last lease and its file.
#[derive(Debug)]
pub(super) struct LastLease {
    path: Option<PathBuf>,
    binding: Option<Binding>,
    /// The number of probes sent and the time of the next step. `None` once the address is in use.
    probing: Option<(u8, Instant)>,
}

impl LastLease {
    /// Ignores an invalid file, and that of other hardware, as on a cloned SD card.
    pub(super) fn load(path: Option<PathBuf>, hardware: HardwareAddress, now: Instant) -> Self {
        let binding = path.as_deref().and_then(read).filter(|it| it.hardware == hardware);
        Self { path, binding, probing: Some((0, now)) }
    }

    pub(super) fn address(&self) -> Option<Ipv4Addr> {
        self.binding.as_ref().map(|binding| binding.address)
    }

    /// The binding, if a server granted it or the probes went unanswered.
    pub(super) fn usable(&self) -> Option<&Binding> {
        self.binding.as_ref().filter(|_| self.probing.is_none())
    }

    /// Makes the binding unusable until probes that start at `at` have found it free.
    pub(super) fn probe_from(&mut self, at: Instant) {
        self.probing = Some((0, at));
    }

    /// When to call [`Self::step`].
    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.binding.as_ref().and(self.probing).map(|(_, next)| next)
    }

    /// The next probe to send, or `None` when probing has finished.
    pub(super) fn step(&mut self, now: Instant) -> Option<Arp> {
        let (binding, (sent, _)) = (self.binding.as_ref()?, self.probing?);
        self.probing = (sent < PROBES).then(|| (sent + 1, now + PROBE_INTERVAL));
        self.probing.map(|_| Arp::probe(binding.hardware, binding.address))
    }

    /// Whether another device has the address or probes for it too (RFC 5227).
    pub(super) fn is_contested(&self, arp: &Arp) -> bool {
        let is_probe = arp.is_request && arp.sender_address.is_unspecified();
        let claimed = if is_probe { arp.target_address } else { arp.sender_address };
        self.binding.as_ref().is_some_and(|it| arp.sender != it.hardware && claimed == it.address)
    }

    /// Replaces the binding with a granted one, or forgets it.
    pub(super) fn set(&mut self, binding: Option<Binding>) {
        (self.binding, self.probing) = (binding, None);
    }

    /// Updates the file if it differs. After a failure, the next renewal tries again.
    pub(super) async fn save(&self) {
        let Some(path) = self.path.clone() else { return };
        let binding = self.binding.clone();
        if let Err(error) = bramble_threads::blocking(move || write(&path, binding)).await {
            warn!(%error, "failed to save the DHCP lease");
        }
    }
}

fn read(path: &Path) -> Option<Binding> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok().filter(Binding::is_valid)
}

fn write(path: &Path, binding: Option<Binding>) -> io::Result<()> {
    if read(path).map(Binding::sorted) == binding.clone().map(Binding::sorted) {
        return Ok(());
    }
    let Some(binding) = binding else { return bramble_durable::remove_file(path) };
    path.parent().map_or(Ok(()), bramble_durable::create_dir_all)?;
    bramble_durable::write(path, &serde_json::to_vec(&binding)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HARDWARE: HardwareAddress = [2, 0, 0, 0, 0, 1];
    const STORED: &str = r#"{"hardware": [2,0,0,0,0,1], "address": "192.0.2.9", "prefix": 24,
        "routes": [], "dns": ["192.0.2.1", "192.0.2.2"], "domain": "lan", "time_servers": []}"#;

    #[test]
    fn only_a_valid_lease_of_this_hardware_is_loaded() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let load = |text: &str, hardware| {
            std::fs::write(&file, text).unwrap();
            LastLease::load(Some(file.path().to_owned()), hardware, Instant::now()).address()
        };
        assert_eq!(load(STORED, HARDWARE), Some([192, 0, 2, 9].into()));
        assert_eq!(load(STORED, [2; 6]), None);
        for (from, to) in [("}", ""), ("24", "33"), ("192.0.2.9", "0.0.0.0"), ("lan", "a b")] {
            assert_eq!(load(&STORED.replace(from, to), HARDWARE), None, "{to}");
        }
    }

    #[test]
    fn rotated_servers_cause_no_write() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, STORED).unwrap();
        let mut binding = read(file.path()).unwrap();
        binding.dns.reverse();
        write(file.path(), Some(binding)).unwrap();
        assert_eq!(std::fs::read_to_string(&file).unwrap(), STORED);
    }
}
