//! `bramble ingress …`

use anyhow::Result;
use bramble_api_types::{
    acme::CertificateState,
    ingress::{IngressStatus, RouteCertificate, RouteState, Settings, SettingsUpdate},
};
use clap::{Args, Subcommand};

use super::output::{InspectFormat, ListFormat, Table, print, warn};
use crate::api::{Client, Query};

/// Host names that are routed to services.
#[derive(Debug, Subcommand)]
pub enum IngressCommand {
    /// List the routes that services request with the label bramble.ingress=HOST:PORT
    #[command(alias = "list")]
    Ls(ListFormat),
    /// Show or change the proxy's settings
    Config(Config),
    /// Manage the HTTPS certificates of routes
    Cert(super::certificates::Certificates),
    /// Manage the local CA, which provides HTTPS for .local names and the dashboard
    Ca(super::local_ca::LocalCa),
}

/// The settings to change.
#[derive(Debug, Args)]
pub struct Config {
    /// Caddy image, version 2.6 or later (default caddy:2.11.2)
    #[arg(long)]
    image: Option<String>,
    /// Port for HTTP on every node (default 80)
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// Port for HTTPS on every node (default 443)
    #[arg(long, value_name = "PORT")]
    https_port: Option<u16>,
    /// Subnets that also count as the LAN, such as a VPN's; replaces the current list
    #[arg(long = "trusted-subnet", value_name = "CIDR", value_delimiter = ',')]
    trusted_subnets: Option<Vec<String>>,
    /// Remove all trusted subnets
    #[arg(long, conflicts_with = "trusted_subnets")]
    no_trusted_subnets: bool,
    /// Addresses of tunnels or proxies that relay internet clients; replaces the current list
    #[arg(long = "trusted-proxy", value_name = "CIDR", value_delimiter = ',')]
    trusted_proxies: Option<Vec<String>>,
    /// Remove all trusted proxies
    #[arg(long, conflicts_with = "trusted_proxies")]
    no_trusted_proxies: bool,
    #[command(flatten)]
    format: InspectFormat,
}

impl IngressCommand {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Ls(format) => list(client, &format).await,
            Self::Cert(certificates) => certificates.run(client).await,
            Self::Ca(ca) => ca.run(client).await,
            Self::Config(config) => config.run(client).await,
        }
    }
}

impl Config {
    async fn run(self, client: &Client) -> Result<()> {
        let update = SettingsUpdate {
            image: self.image,
            http_port: self.http_port,
            https_port: self.https_port,
            trusted_subnets: self.no_trusted_subnets.then(Vec::new).or(self.trusted_subnets),
            trusted_proxies: self.no_trusted_proxies.then(Vec::new).or(self.trusted_proxies),
        };
        let (path, query) = ("/bramble/ingress/settings", Query::new());
        let settings: Settings = match update == SettingsUpdate::default() {
            true => client.get(path, &query).await?,
            false => client.post(path, &query, &update).await?,
        };
        self.format.print(&settings, || {
            let Settings { image, http_port, https_port, trusted_subnets, trusted_proxies } =
                &settings;
            let [subnets, proxies] = [trusted_subnets, trusted_proxies]
                .map(|list| if list.is_empty() { "none".to_owned() } else { list.join(", ") });
            print(&format!(
                "Image:            {image}\n\
                 HTTP port:        {http_port}\n\
                 HTTPS port:       {https_port}\n\
                 Trusted subnets:  {subnets}\n\
                 Trusted proxies:  {proxies}\n"
            ))
        })
    }
}

async fn list(client: &Client, format: &ListFormat) -> Result<()> {
    let IngressStatus { routes, mut problems, .. } =
        client.get("/bramble/ingress", &Query::new()).await?;
    let mut table = Table::new(&[
        ("URL", "URL"),
        ("SERVICE", "Service"),
        ("PORT", "Port"),
        ("ACCESS", "Access"),
        ("STATE", "State"),
        ("CERTIFICATE", "Certificate"),
        ("PROXY SOURCE", "ProxySource"),
    ]);
    for route in routes {
        if route.state == RouteState::Unavailable && !problems.contains(&route.message) {
            problems.push(route.message.clone());
        }
        let failed = route.certificate.iter().filter(|it| it.state == CertificateState::Failed);
        problems.extend(failed.map(|it| format!("{}: {}", route.host, it.message)));
        table.row([
            ("ID", route.host.clone()),
            ("Host", route.host),
            ("URL", route.url),
            ("Service", route.service),
            ("Port", route.port.to_string()),
            ("Access", if route.public { "public" } else { "private" }.to_owned()),
            ("State", route.state.to_string()),
            ("ProxySource", route.proxy_source),
            ("UpstreamTls", route.upstream_tls.to_string()),
            ("Message", route.message),
            ("Certificate", route.certificate.map(describe).unwrap_or_default()),
        ]);
    }
    table.print(format)?;
    warn(&problems);
    Ok(())
}

fn describe(certificate: RouteCertificate) -> String {
    match certificate.expires {
        Some(time) if certificate.state == CertificateState::Valid => {
            format!("valid until {time:.10}")
        }
        _ => certificate.state.to_string(),
    }
}
