//! `bramble network renumber`

use anyhow::{Result, ensure};
use bramble_api_types::renumbering::{AddressChange, Renumbering, RenumberingRequest};
use clap::Args;

use crate::{
    api::{Client, Query},
    command::{
        output::{print, warn},
        prompt::is_confirmed,
    },
};

const PATH: &str = "/bramble/renumbering";

/// The arguments of `bramble network renumber`.
#[derive(Debug, Args)]
pub struct Renumber {
    /// Replace this address or subnet, instead of keeping the last part of the address
    #[arg(long, value_name = "OLD=NEW")]
    map: Vec<String>,
    /// Show the changes, and apply none
    #[arg(long)]
    dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl Renumber {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let mut request = RenumberingRequest { map: self.map, confirmed: None };
        let Renumbering { changes, warnings } =
            client.post(PATH, &Query::new().with_flag("dry-run", true), &request).await?;
        if changes.is_empty() {
            return print("No stored address needs to change.\n");
        }
        for AddressChange { holder, old, new } in &changes {
            print(&match old.as_str() {
                "" => format!("{holder}: its address\n"),
                _ => format!("{holder}: {old} -> {new}\n"),
            })?;
        }
        warn(&warnings);
        if self.dry_run {
            return Ok(());
        }
        let question =
            "Change these addresses? Check those of other devices, such as a NAS, first.";
        ensure!(self.yes || is_confirmed(question, "--yes")?, "nothing was changed");
        request.confirmed = Some(changes);
        client.submit(PATH, &Query::new(), &request).await?;
        print("Renumbered. Update your router's port forwarding and DHCP pool to match.\n")
    }
}
