//! A segment's DHCP server: BusyBox's, as on many home routers.

use std::{fs, path::Path, process::Child, process::Stdio};

use crate::{command::in_namespace, segment::BRIDGE};

/// The first three bytes of a segment's addresses, until its router is replaced.
pub const NETWORK: &str = "10.77.0";

/// The fixed address of machine `number`, by which tests identify it.
pub fn address(number: u8) -> String {
    address_on(NETWORK, number)
}

fn address_on(network: &str, number: u8) -> String {
    format!("{network}.{}", 10 + number)
}

/// The MAC address of machine `number`.
pub fn mac(number: u8) -> String {
    format!("52:54:00:b4:a4:{number:02x}")
}

/// The number of machines with a static lease. Others get an address from the pool.
const KNOWN_MACHINES: u8 = 9;
/// Short, so that a test of two minutes sees a renewal.
const LEASE_SECONDS: u32 = 60;

/// A running DHCP server.
pub struct Dhcp {
    server: Child,
}

impl Dhcp {
    /// Starts the server in the switch's namespace.
    pub fn start(namespace: &str, directory: &Path, network: &str) -> Self {
        let leases = directory.join("dhcp.leases");
        fs::write(&leases, "").expect("the lease file is written");
        let mut lines = vec![
            format!("start {network}.100"),
            format!("end {network}.200"),
            format!("interface {BRIDGE}"),
            format!("lease_file {}", leases.display()),
            format!("pidfile {}", directory.join("dhcp.pid").display()),
            "option subnet 255.255.255.0".to_owned(),
            format!("option router {network}.1"),
            format!("option dns {network}.1"),
            format!("option lease {LEASE_SECONDS}"),
        ];
        for number in 1..=KNOWN_MACHINES {
            lines.push(format!("static_lease {} {}", mac(number), address_on(network, number)));
        }
        let settings = directory.join("udhcpd.conf");
        fs::write(&settings, lines.join("\n") + "\n").expect("the settings are written");
        let log = fs::File::create(directory.join("dhcp.log")).expect("create the file");
        let server = in_namespace(namespace, "KILL", "busybox")
            .args(["udhcpd", "-f"])
            .arg(&settings)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("clone the handle"))
            .stderr(log)
            .spawn()
            .expect("busybox is installed (tests/run installs it)");
        Self { server }
    }
}

impl Drop for Dhcp {
    fn drop(&mut self) {
        // Both calls fail only if the process has already exited.
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}
