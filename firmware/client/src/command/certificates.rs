//! `bramble ingress cert`

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use bramble_api_types::acme::{
    AcmeConfig, AcmeStatus, AcmeUpdate, CertificateRequest, CertificateState,
};
use clap::{Args, Subcommand};

use super::{
    output::{ListFormat, Table, print, warn},
    text_file,
};
use crate::api::{Client, Query};

const ROUTE: &str = "/bramble/ingress/acme";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the API may be unavailable during a renewal, as during an election.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// Manage the HTTPS certificates of routes
#[derive(Debug, Args)]
pub struct Certificates {
    #[command(subcommand)]
    verb: Box<Verb>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// List certificates, with the cause of each failure
    #[command(visible_alias = "list")]
    Ls(ListFormat),
    /// Show or change how certificates are obtained; an empty value resets a setting
    Config(Box<Config>),
    /// Renew a certificate now, or retry a failed order
    Renew {
        /// Host name of a route
        name: String,
        /// Do not wait for the certificate
        #[arg(short, long)]
        detach: bool,
    },
    /// Remove a certificate while certificates are disabled; its routes return to plain HTTP
    #[command(visible_alias = "remove")]
    Rm {
        /// Host name of a route
        name: String,
    },
}

#[derive(Debug, Args)]
struct Config {
    /// Obtain certificates, and accept the CA's terms of service
    #[arg(long)]
    enable: bool,
    /// Stop ordering and renewing; existing certificates are still served
    #[arg(long, conflicts_with = "enable")]
    disable: bool,
    /// ACME directory: letsencrypt, letsencrypt-staging or a URL
    #[arg(long, value_name = "URL")]
    directory: Option<String>,
    /// PEM file with additional CAs to trust when connecting to the directory or the DNS provider
    #[arg(long, value_name = "FILE")]
    ca_file: Option<std::ffi::OsString>,
    /// Contact address of the account
    #[arg(long, value_name = "ADDRESS")]
    email: Option<String>,
    /// Use DNS-01 with cloudflare, desec or duckdns; none selects HTTP-01
    #[arg(long, value_name = "PROVIDER")]
    dns_provider: Option<String>,
    /// File with the DNS provider's API token
    #[arg(long, value_name = "FILE")]
    dns_token_file: Option<PathBuf>,
    /// Base URL of the DNS provider's API
    #[arg(long, value_name = "URL")]
    dns_api: Option<String>,
    /// Resolver to use instead of the leader's (repeatable; replaces the list)
    #[arg(long, value_name = "IP[:PORT]")]
    dns_resolver: Option<Vec<String>>,
    /// Domain whose direct subdomains share one certificate (repeatable; replaces the list)
    #[arg(long, value_name = "DOMAIN")]
    wildcard: Option<Vec<String>>,
}

impl Certificates {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match *self.verb {
            Verb::Ls(format) => list(status(client).await?, &format),
            Verb::Config(config) => {
                let update = config.into_update()?;
                let status = match update == AcmeUpdate::default() {
                    true => status(client).await?,
                    false => client.post(ROUTE, &Query::new(), &update).await?,
                };
                print(&describe(status.settings))
            }
            Verb::Rm { name } => {
                let (path, request) = (format!("{ROUTE}/remove"), CertificateRequest { name });
                let _: AcmeStatus = client.post(&path, &Query::new(), &request).await?;
                print(&format!("{}\n", request.name))
            }
            Verb::Renew { name, detach } => {
                let request =
                    CertificateRequest { name: name.trim_end_matches('.').to_lowercase() };
                let status =
                    client.post(&format!("{ROUTE}/renew"), &Query::new(), &request).await?;
                if detach { Ok(()) } else { wait(client, &request.name, status).await }
            }
        }
    }
}

impl Config {
    fn into_update(self) -> Result<AcmeUpdate> {
        let ca_certificates = self.ca_file.map(|path| match path.is_empty() {
            true => Ok(String::new()),
            false => read("--ca-file", path.into()),
        });
        let dns_token = self.dns_token_file.map(|path| read("--dns-token-file", path));
        let items = |list: Vec<String>| -> Vec<String> {
            list.into_iter().filter(|item| !item.is_empty()).collect()
        };
        Ok(AcmeUpdate {
            enabled: (self.enable || self.disable).then_some(self.enable),
            directory: self.directory,
            ca_certificates: ca_certificates.transpose()?,
            email: self.email,
            dns_provider: self.dns_provider,
            dns_token: dns_token.transpose()?,
            dns_api: self.dns_api,
            dns_resolvers: self.dns_resolver.map(items),
            wildcards: self.wildcard.map(items),
        })
    }
}

/// Errors omit the path, which may be a token given by mistake.
fn read(option: &str, path: PathBuf) -> Result<String> {
    let text = text_file::read(&path).with_context(|| format!("cannot read {option} as text"))?;
    ensure!(!text.trim().is_empty(), "invalid {option}: the file is empty");
    Ok(text)
}

async fn status(client: &Client) -> Result<AcmeStatus> {
    client.get(ROUTE, &Query::new()).await
}

async fn wait(client: &Client, host: &str, mut last: AcmeStatus) -> Result<()> {
    eprintln!("ordering; the order continues if this command is interrupted");
    let wildcard = format!("*.{}", host.split_once('.').unwrap_or_default().1);
    let mut reached = Instant::now();
    loop {
        ensure!(last.settings.enabled || host.ends_with(".local"), "certificates were disabled");
        let found = last.certificates.iter().find(|it| it.name == host || it.name == wildcard);
        let found = found.context("the route was removed")?;
        if !found.ordering {
            ensure!(found.message.is_empty(), "the order failed: {}", found.message);
            return print(&format!("{} expires {}\n", found.name, date(found.expires.as_deref())));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        match status(client).await {
            Ok(status) => (last, reached) = (status, Instant::now()),
            Err(error) if reached.elapsed() > OUTAGE_TIMEOUT => return Err(error),
            Err(_) => {}
        }
    }
}

fn list(status: AcmeStatus, format: &ListFormat) -> Result<()> {
    let mut table = Table::new(&[
        ("NAME", "Name"),
        ("STATE", "State"),
        ("EXPIRES", "Expires"),
        ("NEXT ORDER", "Renews"),
    ]);
    let mut warnings = Vec::new();
    for it in status.certificates {
        match it.state {
            _ if it.message.is_empty() => {}
            CertificateState::Off => warnings.push(it.message.clone()),
            _ => warnings.push(format!("{}: {}", it.name, it.message)),
        }
        let renews = if it.ordering { "in progress".into() } else { date(it.renews.as_deref()) };
        table.row([
            ("ID", it.name.clone()),
            ("Name", it.name),
            ("State", it.state.to_string()),
            ("Expires", date(it.expires.as_deref())),
            ("Renews", renews),
            ("Message", it.message),
        ]);
    }
    table.print(format)?;
    warnings.dedup();
    warn(&warnings);
    Ok(())
}

fn date(rfc3339: Option<&str>) -> String {
    rfc3339.map(|text| format!("{:.16} UTC", text.replace('T', " "))).unwrap_or_default()
}

fn describe(settings: AcmeConfig) -> String {
    let authorities = settings.ca_certificates.matches("BEGIN CERTIFICATE").count();
    let challenge = if settings.dns_provider.is_empty() { "HTTP-01" } else { "DNS-01" };
    let rows = [
        ("Certificates:", if settings.enabled { "enabled" } else { "disabled" }.to_owned()),
        ("Directory:", settings.directory),
        ("Extra CAs:", if authorities == 0 { String::new() } else { authorities.to_string() }),
        ("Email:", settings.email),
        ("Challenge:", challenge.to_owned()),
        ("DNS provider:", settings.dns_provider),
        ("DNS API:", settings.dns_api),
        ("Resolvers:", settings.dns_resolvers.join(", ")),
        ("Wildcards:", settings.wildcards.join(", ")),
    ];
    let rows = rows.iter().filter(|(_, value)| !value.is_empty());
    rows.map(|(name, value)| format!("{name:14}{value}\n")).collect()
}
