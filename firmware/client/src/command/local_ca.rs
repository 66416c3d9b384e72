//! `bramble ingress ca`

use anyhow::{Result, ensure};
use bramble_api_types::acme::{LocalCaStatus, LocalCaUpdate};
use clap::{Args, Subcommand};

use super::output::{InspectFormat, print};
use crate::api::{Client, Query};

const ROUTE: &str = "/bramble/ingress/ca";
const ABSENT: &str = "there is no local CA: run `bramble ingress ca enable`";

/// Manage the local CA, which provides HTTPS for .local names and the dashboard
#[derive(Debug, Args)]
pub struct LocalCa {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Show whether the CA is enabled, and its fingerprint
    Status(InspectFormat),
    /// Serve .local routes and the dashboard with the CA's certificates; creates the CA if needed
    Enable,
    /// Stop using the CA, but keep it for the devices that trust it
    Disable,
    /// Print the certificate to install on each device, as PEM
    Export,
    /// Create the CA without enabling it, so that devices can install it first
    Create,
    /// Delete a disabled CA and its key; every device must then install the next one
    #[command(visible_alias = "remove")]
    Rm,
}

impl LocalCa {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let query = Query::new();
        let enabled = match self.verb {
            Verb::Status(format) => {
                let status: LocalCaStatus = client.get(ROUTE, &query).await?;
                return format.print(&status, || print(&describe(&status)));
            }
            Verb::Export => {
                let status: LocalCaStatus = client.get(ROUTE, &query).await?;
                ensure!(!status.certificate.is_empty(), ABSENT);
                return print(&status.certificate);
            }
            Verb::Rm => {
                let status = client.post(&format!("{ROUTE}/remove"), &query, &()).await?;
                return print(&describe(&status));
            }
            Verb::Create => None,
            Verb::Enable => Some(true),
            Verb::Disable => Some(false),
        };
        let status = client.post(ROUTE, &query, &LocalCaUpdate { enabled }).await?;
        print(&describe(&status))?;
        if enabled != Some(false) {
            eprintln!(
                "Install it once on each device: run `bramble ingress ca export > bramble-ca.crt`, \
                 or open Settings > Local HTTPS in the dashboard, which lists the steps."
            );
        }
        Ok(())
    }
}

fn describe(status: &LocalCaStatus) -> String {
    if status.certificate.is_empty() {
        return "Local CA:   none\n".to_owned();
    }
    let state = if status.enabled { "enabled" } else { "disabled" };
    let (fingerprint, permitted) = (&status.fingerprint, status.permitted.join(", "));
    format!("Local CA:   {state}\nSHA-256:    {fingerprint}\nValid for:  {permitted}\n")
}
