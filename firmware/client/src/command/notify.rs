//! `bramble notify …`

use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use bramble_api_types::{
    escape,
    notifications::{ChannelRequest, ListedChannels, NOTIFICATIONS_ROUTE},
};
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};

use crate::{
    api::{Client, Query},
    command::{
        output::{ListFormat, Table, print, warn},
        registry::read_password,
        text_file,
    },
};

/// Notification channels.
#[derive(Debug, Subcommand)]
pub enum Notify {
    /// Send a test message to a channel, and add it if that works
    #[command(alias = "create")]
    Add(Box<NewChannel>),
    /// List the channels and their status
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: ListFormat,
    },
    /// Send a test message
    Test {
        /// Channel [default: all]
        #[arg(value_name = "NAME")]
        names: Vec<String>,
    },
    /// Remove channels and their undelivered messages
    #[command(alias = "remove")]
    Rm {
        /// Channel
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
}

/// The options of a channel.
#[derive(Debug, Args)]
pub struct NewChannel {
    /// Protocol; a ping is a periodic request to a service that alerts you when it stops
    #[arg(value_parser = ["ntfy", "webhook", "email", "ping"])]
    kind: String,
    /// URL of the topic or endpoint; for email, smtp://HOST:PORT or smtps://HOST:PORT
    url: String,
    /// Name of the channel [default: its kind]
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    name: Option<String>,
    /// User to log in as; prompts for the password
    #[arg(short, long)]
    username: Option<String>,
    /// Read the password from standard input, or an access token if there is no user
    #[arg(long, alias = "token-stdin")]
    password_stdin: bool,
    /// Recipient of the email; can be repeated
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', required_if_eq("kind", "email"))]
    to: Vec<String>,
    /// Sender of the email [default: the user, or the first recipient]
    #[arg(long, value_name = "ADDRESS")]
    from: Option<String>,
    /// JSON body of the webhook, with placeholders such as {{title}}, {{message}} and {{url}}
    #[arg(long, value_name = "JSON")]
    template: Option<String>,
    /// PEM file of the server's CA or self-signed certificate
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// Add the channel without testing it
    #[arg(long)]
    no_test: bool,
    /// Replace a channel of the same name, and keep its undelivered messages
    #[arg(long)]
    replace: bool,
}

impl Notify {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Add(channel) => channel.add(client).await,
            Self::Ls { format } => {
                let listed: ListedChannels = client.get(NOTIFICATIONS_ROUTE, &Query::new()).await?;
                warn(&listed.warnings);
                table(listed).print(&format)
            }
            Self::Test { names } => test(client, names).await,
            Self::Rm { names } => {
                for name in names {
                    client.delete(&route(&name), &Query::new()).await?;
                    print(&format!("{name}\n"))?;
                }
                Ok(())
            }
        }
    }
}

impl NewChannel {
    async fn add(self, client: &Client) -> Result<()> {
        let ca = self.ca.map(|path| {
            text_file::read(&path).with_context(|| format!("failed to read {}", path.display()))
        });
        let has_login = self.password_stdin || self.username.is_some();
        let request = ChannelRequest {
            kind: serde_json::from_value(self.kind.as_str().into())?,
            url: self.url,
            ca: ca.transpose()?.unwrap_or_default(),
            username: self.username.unwrap_or_default(),
            password: if has_login { read_password(self.password_stdin)? } else { String::new() },
            from: self.from.unwrap_or_default(),
            to: self.to,
            template: self.template.unwrap_or_default(),
            skip_test: self.no_test,
            replace: self.replace,
        };
        ensure!(!has_login || !request.password.is_empty(), "the password is empty");
        let name = self.name.unwrap_or(self.kind);
        let listed: ListedChannels = client.post(&route(&name), &Query::new(), &request).await?;
        warn(&listed.warnings);
        print(&format!("{name}\n"))
    }
}

async fn test(client: &Client, mut names: Vec<String>) -> Result<()> {
    if names.is_empty() {
        let listed: ListedChannels = client.get(NOTIFICATIONS_ROUTE, &Query::new()).await?;
        names.extend(listed.channels.into_iter().map(|channel| channel.name));
    }
    ensure!(!names.is_empty(), "there is no channel: add one with `bramble notify add`");
    let mut errors = Vec::new();
    for name in names {
        match client.post::<ListedChannels>(&(route(&name) + "/test"), &Query::new(), &()).await {
            Ok(_) => print(&format!("{name}: sent\n"))?,
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    Ok(())
}

fn route(name: &str) -> String {
    format!("{NOTIFICATIONS_ROUTE}/{}", escape(name))
}

fn table(listed: ListedChannels) -> Table {
    let mut table =
        Table::new(&[("NAME", "Name"), ("KIND", "Kind"), ("QUEUED", "Queued"), ("ERROR", "Error")]);
    for channel in listed.channels {
        table.row([
            ("ID", channel.name.clone()),
            ("Name", channel.name),
            ("Kind", channel.kind.to_string()),
            ("Queued", channel.queued.to_string()),
            ("Error", channel.error.unwrap_or_default()),
        ]);
    }
    table
}
