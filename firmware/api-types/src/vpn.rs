//! `/bramble/vpn`: access from outside the home, through WireGuard.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The response of `GET /bramble/vpn`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct VpnStatus {
    /// The public name and port to which devices connect; empty while the VPN is off.
    pub endpoint: String,
    /// Whether its server runs.
    pub is_running: bool,
    /// The UDP port to which the router must forward.
    pub port: u16,
    /// The address to which the router must forward: the floating IP, or else that of a node.
    pub forward_to: String,
    /// Whether that address survives the loss of a node.
    pub has_floating_ip: bool,
    /// The domain under which devices find the applications and the dashboard.
    pub domain: String,
    /// The names of the devices.
    pub devices: Vec<String>,
}

/// The body of `PUT /bramble/vpn`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct VpnSettings {
    /// The public name or address of the home, with an optional port.
    pub endpoint: String,
}

/// The body of `POST /bramble/vpn/devices`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct NewVpnDevice {
    /// Its name.
    pub name: String,
}

/// The settings of a new device. The cluster keeps no copy of its private key.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "PascalCase", default)]
pub struct VpnProfile {
    /// Its WireGuard configuration file.
    pub configuration: String,
    /// That file as a QR code: one string for each row, with `1` for a dark module.
    #[serde(rename = "QRCode")]
    pub qr_code: Vec<String>,
}

impl fmt::Debug for VpnProfile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("VpnProfile").finish_non_exhaustive()
    }
}
