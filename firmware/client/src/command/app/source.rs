//! `bramble app source …`

use anyhow::Result;
use bramble_api_types::apps::{self, NewSource};
use clap::Subcommand;

use crate::{
    api::{Client, Query, escape},
    command::output::{ListFormat, Table, print},
};

const ROUTE: &str = "/bramble/app-sources";

/// The stores of the catalogue.
#[derive(Debug, Subcommand)]
pub enum Source {
    /// List the stores
    #[command(alias = "list")]
    Ls(ListFormat),
    /// Add a store in the CasaOS format
    Add {
        /// Name for the store
        name: String,
        /// URL of its index.json; not needed for casaos and bigbear
        url: Option<String>,
    },
    /// Remove stores; their installed applications stay
    #[command(alias = "remove")]
    Rm {
        /// Store name
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
}

impl Source {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let query = Query::new();
        match self {
            Self::Ls(format) => {
                let mut table = Table::new(&[
                    ("NAME", "ID"),
                    ("MAINTAINER", "Maintainer"),
                    ("LICENSE", "License"),
                    ("URL", "URL"),
                ]);
                for source in client.get::<Vec<apps::Source>>(ROUTE, &query).await? {
                    table.row([
                        ("ID", source.name),
                        ("Maintainer", source.maintainer),
                        ("License", source.license),
                        ("URL", source.url),
                    ]);
                }
                table.print(&format)
            }
            Self::Add { name, url } => {
                let source = NewSource { name, url: url.unwrap_or_default() };
                client.submit(ROUTE, &query, &source).await?;
                print(&format!("{}\n", source.name))
            }
            Self::Rm { names } => {
                for name in names {
                    client.delete(&format!("{ROUTE}/{}", escape(&name)), &query).await?;
                    print(&format!("{name}\n"))?;
                }
                Ok(())
            }
        }
    }
}
