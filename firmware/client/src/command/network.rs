//! `bramble network …`

mod renumber;
mod trace;

use std::collections::BTreeMap;

use anyhow::Result;
use bramble_api_types::network::{
    Ipam, IpamConfig, Network as ApiNetwork, NetworkCreated, NetworksPruned, NewNetwork,
};
use clap::{Args, Subcommand};

use super::{
    human::short_id,
    output::{InspectFormat, ListFormat, Table, print},
    prompt::is_confirmed,
    values::labels,
};
use crate::api::{Client, Query, escape, is_not_found};

/// The subcommands of `bramble network`.
#[derive(Debug, Subcommand)]
pub enum Network {
    /// Create a cluster-wide network
    Create(Create),
    /// List networks
    #[command(alias = "list")]
    Ls {
        /// Filter by id, name, driver, scope, type, dangling, label (key=value)
        #[arg(short, long = "filter", value_name = "FILTER")]
        filters: Vec<String>,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Show detailed information on networks and their containers
    Inspect {
        /// Names or IDs
        #[arg(required = true, value_name = "NETWORK")]
        networks: Vec<String>,
        /// Include attached services
        #[arg(short, long)]
        verbose: bool,
        #[command(flatten)]
        format: InspectFormat,
    },
    /// Remove networks that no service uses
    #[command(alias = "remove")]
    Rm {
        /// Names or IDs
        #[arg(required = true, value_name = "NETWORK")]
        networks: Vec<String>,
        /// Do not fail if a network does not exist
        #[arg(short, long)]
        force: bool,
    },
    /// Remove all unused networks
    Prune {
        /// Filter by label, label! (key=value) or until (24h: older than a day)
        #[arg(long = "filter", value_name = "FILTER")]
        filters: Vec<String>,
        /// Do not prompt for confirmation
        #[arg(short, long)]
        force: bool,
    },
    /// Replace the stored addresses of a former subnet or router
    Renumber(renumber::Renumber),
    /// Trace a request to a service and report where and why it fails
    Trace(trace::Trace),
}

/// Create a cluster-wide network.
#[derive(Debug, Args)]
pub struct Create {
    /// Network name
    name: String,
    /// Network driver
    #[arg(short, long, default_value = "overlay")]
    driver: String,
    /// Set a label
    #[arg(long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Subnet in CIDR notation, such as 10.1.0.0/24 (default: from the address pool)
    #[arg(long, value_name = "SUBNET")]
    subnet: Option<String>,
    /// Allocate container addresses from this range, such as 10.1.0.128/25
    #[arg(long, value_name = "SUBNET", requires = "subnet")]
    ip_range: Option<String>,
    /// Address reserved for the gateway (default: the first in the subnet)
    #[arg(long, value_name = "ADDRESS", requires = "subnet")]
    gateway: Option<String>,
    /// Block traffic from the network to destinations outside the cluster
    #[arg(long)]
    internal: bool,
    /// Allow standalone containers to attach
    #[arg(long)]
    attachable: bool,
    /// Use as the ingress network for published ports
    #[arg(long)]
    ingress: bool,
    /// Enable IPv6
    #[arg(long)]
    ipv6: bool,
    /// Set a driver option
    #[arg(short, long = "opt", value_name = "KEY=VALUE")]
    options: Vec<String>,
}

impl Network {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Renumber(renumber) => renumber.run(client).await,
            Self::Trace(trace) => trace.run(client).await,
            Self::Create(create) => {
                let request = create.into_request();
                let created: NetworkCreated =
                    client.post("/networks/create", &Query::new(), &request).await?;
                if !created.warning.is_empty() {
                    eprintln!("warning: {}", created.warning);
                }
                print(&format!("{}\n", created.id))
            }
            Self::Ls { filters, format } => {
                let query = Query::new().with_filters(&filters)?;
                table(client.get("/networks", &query).await?, &format).print(&format)
            }
            Self::Inspect { networks, verbose, format } => {
                let query = Query::new().with_flag("verbose", verbose);
                format.inspect(client, networks.iter().map(|name| path(name)), &query).await
            }
            Self::Rm { networks, force } => {
                for network in &networks {
                    match client.delete(&path(network), &Query::new()).await {
                        Err(error) if force && is_not_found(&error) => {}
                        removed => {
                            removed?;
                            print(&format!("{network}\n"))?;
                        }
                    }
                }
                Ok(())
            }
            Self::Prune { filters, force } => {
                let question = "All unused networks will be removed. Continue?";
                if !force && !is_confirmed(question, "--force")? {
                    return Ok(());
                }
                let query = Query::new().with_filters(&filters)?;
                let pruned: NetworksPruned = client.post("/networks/prune", &query, &()).await?;
                pruned.networks_deleted.iter().try_for_each(|name| print(&format!("{name}\n")))
            }
        }
    }
}

impl Create {
    fn into_request(self) -> NewNetwork {
        let config = self.subnet.map(|subnet| IpamConfig {
            subnet,
            ip_range: self.ip_range.unwrap_or_default(),
            gateway: self.gateway.unwrap_or_default(),
            ..IpamConfig::default()
        });
        NewNetwork {
            name: self.name,
            driver: self.driver,
            enable_ipv6: self.ipv6.then_some(true),
            ipam: Ipam { config: config.into_iter().collect(), ..Ipam::default() },
            internal: self.internal,
            attachable: self.attachable,
            ingress: self.ingress,
            options: labels(&self.options),
            labels: labels(&self.labels),
            ..NewNetwork::default()
        }
    }
}

fn path(network: &str) -> String {
    format!("/networks/{}", escape(network))
}

/// Network IDs by name. Services refer to networks by ID.
#[derive(Debug, Default)]
pub(super) struct NetworkIds(BTreeMap<String, String>);

impl NetworkIds {
    /// Fetches the networks.
    pub(super) async fn fetch(client: &Client) -> Result<Self> {
        let networks: Vec<ApiNetwork> = client.get("/networks", &Query::new()).await?;
        Ok(Self(networks.into_iter().map(|network| (network.name, network.id)).collect()))
    }

    /// Resolves a name or ID prefix. Unknown values pass through for the node to validate.
    pub(super) fn of<'a>(&'a self, network: &'a str) -> &'a str {
        let by_prefix = || {
            let mut ids = self.0.values().filter(|id| id.starts_with(network));
            ids.next().filter(|_| !network.is_empty() && ids.next().is_none())
        };
        self.0.get(network).or_else(by_prefix).map_or(network, String::as_str)
    }
}

fn table(mut networks: Vec<ApiNetwork>, format: &ListFormat) -> Table {
    networks.sort_by(|one, other| one.name.cmp(&other.name));
    let mut table = Table::new(&[
        ("NETWORK ID", "ShortID"),
        ("NAME", "Name"),
        ("DRIVER", "Driver"),
        ("SCOPE", "Scope"),
        ("SUBNET", "Subnet"),
    ]);
    for network in networks {
        let id = if format.no_trunc { network.id.as_str() } else { short_id(&network.id) };
        let subnets: Vec<_> = network.ipam.config.iter().map(|it| it.subnet.as_str()).collect();
        let labels = network.labels.iter().map(|(name, value)| format!("{name}={value}"));
        table.row([
            ("ShortID", id.to_owned()),
            ("ID", network.id.clone()),
            ("Subnet", subnets.join(", ")),
            ("Labels", labels.collect::<Vec<_>>().join(",")),
            ("Name", network.name),
            ("Driver", network.driver),
            ("Scope", network.scope),
            ("IPv6", network.enable_ipv6.to_string()),
            ("Internal", network.internal.to_string()),
            ("CreatedAt", network.created),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::{Value, json};

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        create: Create,
    }

    fn request(line: &str) -> Result<Value> {
        let arguments = std::iter::once("create").chain(line.split(' '));
        Ok(serde_json::to_value(Line::try_parse_from(arguments)?.create.into_request())?)
    }

    /// The flags in Docker's documentation produce the same request as in the Docker CLI.
    #[test]
    fn flags_become_dockers_request() -> Result<()> {
        let request = request(
            "-d overlay --attachable --internal --subnet 10.9.0.0/24 --gateway 10.9.0.1 \
             --ip-range 10.9.0.128/25 --label a=b --opt encrypted back",
        )?;
        assert_eq!((&request["Name"], &request["Driver"]), (&json!("back"), &json!("overlay")));
        assert_eq!(
            request["IPAM"]["Config"],
            json!([{"Subnet": "10.9.0.0/24", "IPRange": "10.9.0.128/25", "Gateway": "10.9.0.1"}])
        );
        assert_eq!((&request["Attachable"], &request["Internal"]), (&json!(true), &json!(true)));
        assert_eq!(request["Labels"], json!({"a": "b"}));
        assert_eq!(request["Options"], json!({"encrypted": ""}));
        assert!(request.get("EnableIPv6").is_none());
        Ok(())
    }

    #[test]
    fn a_network_resolves_by_name_id_or_id_prefix() {
        let ids = [("web", "1ab2"), ("db", "1cd4")].map(|(name, id)| (name.into(), id.into()));
        let ids = NetworkIds(ids.into());
        for (text, id) in
            [("web", "1ab2"), ("1ab2", "1ab2"), ("1c", "1cd4"), ("1", "1"), ("x", "x")]
        {
            assert_eq!(ids.of(text), id);
        }
    }

    #[test]
    fn a_range_needs_its_subnet() {
        assert!(request("--ip-range 10.9.0.128/25 back").is_err());
        assert!(request("--gateway 10.9.0.1 back").is_err());
    }

    #[test]
    fn networks_are_listed_by_name_with_their_addresses() -> Result<()> {
        let network = |name: &str, subnet: &str| -> Result<ApiNetwork> {
            Ok(serde_json::from_value(json!({
                "Name": name, "Id": format!("{name}-0123456789abcdef"), "Driver": "overlay",
                "Scope": "swarm", "IPAM": {"Config": [{"Subnet": subnet}]}, "Labels": null,
            }))?)
        };
        let networks = vec![network("web", "10.2.0.0/24")?, network("db", "10.1.0.0/24")?];
        let format = ListFormat::default();
        assert_eq!(
            table(networks, &format).render(&format)?,
            "NETWORK ID     NAME      DRIVER    SCOPE     SUBNET\n\
             db-012345678   db        overlay   swarm     10.1.0.0/24\n\
             web-01234567   web       overlay   swarm     10.2.0.0/24\n"
        );
        Ok(())
    }
}
