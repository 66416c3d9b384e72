//! `bramble vpn`: access from outside the home, through WireGuard.

use std::io::{self, IsTerminal};

use anyhow::Result;
use bramble_api_types::vpn::{NewVpnDevice, VpnProfile, VpnSettings, VpnStatus};
use clap::Subcommand;
use hyper::Method;

use super::{
    output::{pretty, print},
    printable::printable_lines,
    stack::{explain_missing_route, wait_until_running},
};
use crate::api::{Client, Query, escape, json_body};

const ROUTE: &str = "/bramble/vpn";
const STACK: &str = "vpn";
/// The light border around a QR code, in modules.
const QUIET_ZONE: usize = 2;

/// The subcommands of `bramble vpn`.
#[derive(Debug, Subcommand)]
pub enum Vpn {
    /// Show the devices, and the setting that the router needs
    Status {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Start the VPN, or change its public address
    Enable {
        /// Your home's public name or IPv4 address, with an optional port (default port: 51820)
        address: String,
    },
    /// Admit a device, and print its QR code or, into a file, its WireGuard configuration
    Add {
        /// A name for it
        device: String,
    },
    /// Revoke a device
    #[command(alias = "remove")]
    Rm {
        /// Device name
        device: String,
    },
    /// Remove the VPN and all of its devices
    Disable,
}

impl Vpn {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        self.execute(client).await.map_err(explain_missing_route)
    }

    async fn execute(self, client: &Client) -> Result<()> {
        let query = &Query::new();
        match self {
            Self::Status { json: true } => {
                print(&(pretty(&client.get(ROUTE, query).await?)? + "\n"))
            }
            Self::Status { json: false } => print(&describe(&client.get(ROUTE, query).await?)),
            Self::Enable { address } => {
                let body = json_body(&VpnSettings { endpoint: address })?;
                client.send(Method::PUT, ROUTE, query, body).await?;
                wait_until_running(client, STACK, true).await?;
                print(&describe(&client.get(ROUTE, query).await?))
            }
            Self::Add { device } => {
                let body = json_body(&NewVpnDevice { name: device })?;
                let path = format!("{ROUTE}/devices");
                let profile: VpnProfile = client.call(Method::POST, &path, query, body).await?;
                if io::stdout().is_terminal() {
                    print(&draw(&profile.qr_code))?;
                    eprintln!("Scan this code with the WireGuard app. It is shown only once.");
                } else {
                    print(&profile.configuration)?;
                }
                wait_until_running(client, STACK, true).await
            }
            Self::Rm { device } => {
                client.delete(&format!("{ROUTE}/devices/{}", escape(&device)), query).await?;
                wait_until_running(client, STACK, true).await
            }
            Self::Disable => client.delete(ROUTE, query).await,
        }
    }
}

fn describe(status: &VpnStatus) -> String {
    let VpnStatus { endpoint, port, forward_to, domain, .. } = status;
    let Some((_, public_port)) = endpoint.rsplit_once(':') else {
        return "The VPN is off. Start it with `bramble vpn enable ADDRESS`.\n".to_owned();
    };
    let mut lines = vec![
        match status.is_running {
            true => format!("The VPN runs, and devices connect to {endpoint}."),
            false => format!("The VPN is not running: see `bramble why {STACK}`."),
        },
        format!("In your router, forward UDP port {public_port} to {forward_to}, port {port}."),
    ];
    if !status.has_floating_ip {
        lines.push(
            "That is the address of one node. To keep the VPN when that node is lost, set a \
             floating IP and forward to it."
                .to_owned(),
        );
    }
    lines.push(format!(
        "Devices open http://NAME.{domain} for NAME.local, and https://{domain}:7443 for the dashboard."
    ));
    lines.push(match status.devices.is_empty() {
        true => "Add a device with `bramble vpn add NAME`.".to_owned(),
        false => format!("Devices: {}", status.devices.join(", ")),
    });
    printable_lines(&lines.join("\n"))
}

/// Draws two rows in each line, black on white whatever the terminal's colours are.
fn draw(rows: &[String]) -> String {
    let size = rows.len() + 2 * QUIET_ZONE;
    let is_dark = |x: usize, y: usize| {
        let row = y.checked_sub(QUIET_ZONE).and_then(|y| rows.get(y));
        row.zip(x.checked_sub(QUIET_ZONE))
            .is_some_and(|(row, x)| row.as_bytes().get(x) == Some(&b'1'))
    };
    let lines = (0..size).step_by(2).map(|y| {
        let cells = (0..size).map(|x| match (is_dark(x, y), is_dark(x, y + 1)) {
            (true, true) => '█',
            (true, false) => '▀',
            (false, true) => '▄',
            (false, false) => ' ',
        });
        format!("\x1b[30;107m{}\x1b[0m\n", String::from_iter(cells))
    });
    lines.collect()
}
