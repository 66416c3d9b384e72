//! `bramble secret …` and `bramble config …`

use std::io::{self, IsTerminal, Read};

use anyhow::{Context, Result, bail};
use bramble_api_types::{
    secret_or_config::{
        SecretOrConfig as ApiSecretOrConfig, SecretOrConfigCreated, SecretOrConfigSpec,
    },
    stack::ObjectKind,
};
use clap::Subcommand;
use jiff::Timestamp;

use super::{
    human::{ago, short_id},
    output::{InspectFormat, ListFormat, Table, print},
    values::labels,
};
use crate::api::{Client, Query, escape};

/// The read limit, larger than any valid secret or config.
const CONTENT_BYTES: u64 = 2 * 1_024 * 1_024;

/// The subcommands of `bramble secret` and `bramble config`.
#[derive(Debug, Subcommand)]
pub enum SecretOrConfig {
    /// Create from a file or standard input
    Create {
        /// Name of the secret or config
        name: String,
        /// File with the content (`-` for standard input)
        #[arg(default_value = "-")]
        file: String,
        /// Set a label
        #[arg(short, long = "label", value_name = "KEY=VALUE")]
        labels: Vec<String>,
        /// Template driver for placeholders such as {{.Node.Hostname}}: golang
        #[arg(long, value_name = "DRIVER")]
        template_driver: Option<String>,
    },
    /// List secrets or configs
    #[command(alias = "list")]
    Ls {
        /// Filter by id, name, label (key=value)
        #[arg(short, long = "filter", value_name = "FILTER")]
        filters: Vec<String>,
        #[command(flatten)]
        format: ListFormat,
    },
    /// Show detailed information, except the content of secrets
    Inspect {
        /// Names or IDs
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
        #[command(flatten)]
        format: InspectFormat,
    },
    /// Replace the content and roll it out to the services that use it
    Update {
        /// Name or ID
        name: String,
        /// File with the new content (`-` for standard input)
        #[arg(default_value = "-")]
        file: String,
    },
    /// Remove secrets or configs that no service uses
    #[command(alias = "remove")]
    Rm {
        /// Names or IDs
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

impl SecretOrConfig {
    pub(super) async fn run(self, client: &Client, kind: ObjectKind) -> Result<()> {
        let path = |name: &str| format!("/{kind}s/{}", escape(name));
        match self {
            Self::Create { name, file, labels: given, template_driver } => {
                let spec = SecretOrConfigSpec {
                    name,
                    labels: labels(&given),
                    ..SecretOrConfigSpec::default()
                };
                let spec = spec.with_content(&read(&file)?).with_templating(template_driver);
                let path = format!("/{kind}s/create");
                let created: SecretOrConfigCreated =
                    client.post(&path, &Query::new(), &spec).await?;
                print(&format!("{}\n", created.id))
            }
            Self::Ls { filters, format } => {
                let query = Query::new().with_filters(&filters)?;
                table(client.get(&format!("/{kind}s"), &query).await?, &format).print(&format)
            }
            Self::Inspect { names, format } => {
                format.inspect(client, names.iter().map(|name| path(name)), &Query::new()).await
            }
            Self::Update { name, file } => {
                let content = read(&file)?;
                let known: ApiSecretOrConfig = client.get(&path(&name), &Query::new()).await?;
                let query = Query::new().with("version", known.version.index.to_string());
                let path = format!("{}/update", path(&known.id));
                let spec = known.spec.with_content(&content);
                client.submit(&path, &query, &spec).await?;
                print(&format!("{name}\n"))
            }
            Self::Rm { names } => {
                for name in &names {
                    client.delete(&path(name), &Query::new()).await?;
                    print(&format!("{name}\n"))?;
                }
                Ok(())
            }
        }
    }
}

/// Reads a whole file; `-` is the standard input.
fn read(file: &str) -> Result<Vec<u8>> {
    let mut content = Vec::new();
    let read = match file {
        "-" if io::stdin().is_terminal() => {
            bail!("standard input is a terminal: specify a file, or pipe the content in");
        }
        "-" => io::stdin().lock().take(CONTENT_BYTES).read_to_end(&mut content),
        file => std::fs::File::open(file)
            .and_then(|opened| opened.take(CONTENT_BYTES).read_to_end(&mut content)),
    };
    read.with_context(|| format!("cannot read {file}"))?;
    Ok(content)
}

fn table(mut objects: Vec<ApiSecretOrConfig>, format: &ListFormat) -> Table {
    objects.sort_by(|one, other| one.spec.name.cmp(&other.spec.name));
    let now = Timestamp::now();
    let mut table = Table::new(&[
        ("ID", "ShortID"),
        ("NAME", "Name"),
        ("CREATED", "CreatedAt"),
        ("UPDATED", "UpdatedAt"),
    ]);
    for object in objects {
        let id = if format.no_trunc { object.id.as_str() } else { short_id(&object.id) };
        let labels = object.spec.labels.iter().map(|(name, value)| format!("{name}={value}"));
        table.row([
            ("ShortID", id.to_owned()),
            ("ID", object.id.clone()),
            ("Labels", labels.collect::<Vec<_>>().join(",")),
            ("Name", object.spec.name),
            ("CreatedAt", ago(&object.created_at, now)),
            ("UpdatedAt", ago(&object.updated_at, now)),
        ]);
    }
    table
}
