//! `bramble registry …`

use std::{
    collections::BTreeSet,
    io::{self, IsTerminal, Read},
};

use anyhow::{Context, Result, ensure};
use bramble_api_types::registry::{LOGINS_ROUTE, ListedLogin};
use bramble_cluster::{ImageName, limits::LOGIN_BYTES};
use clap::{Args, Subcommand, builder::NonEmptyStringValueParser};
use jiff::Timestamp;

use crate::{
    api::{Client, Query, escape},
    command::{
        human::ago,
        output::{ListFormat, Table, print, warn},
    },
    docker_login::{self, Login},
};

/// The cluster's registry logins.
#[derive(Debug, Subcommand)]
pub enum Registry {
    /// Check a login and store it in the cluster, for every pull from that registry
    Login {
        /// Registry host, such as ghcr.io
        #[arg(default_value = "docker.io", value_parser = NonEmptyStringValueParser::new())]
        registry: String,
        /// Username (default: copy the login that `docker login` saved on this computer)
        #[arg(short, long)]
        username: Option<String>,
        /// Read the password or access token from standard input
        #[arg(long, requires = "username")]
        password_stdin: bool,
    },
    /// Remove a login from the cluster
    Logout {
        /// Registry host
        #[arg(default_value = "docker.io", value_parser = NonEmptyStringValueParser::new())]
        registry: String,
    },
    /// List the stored logins
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: ListFormat,
    },
}

#[derive(Debug, Clone, Copy, Default, Args)]
pub(super) struct RegistryAuth {
    /// Store this computer's `docker login` for each image's registry in the cluster
    #[arg(long)]
    with_registry_auth: bool,
}

impl Registry {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Login { registry: address, username, password_stdin } => {
                let registry = ImageName::registry_of_login(&address);
                let login = match username {
                    Some(username) => Login {
                        username,
                        password: read_password(password_stdin)?,
                        ..Login::default()
                    },
                    None => docker_login::find(&registry)?.with_context(|| {
                        format!("Docker has no saved login for {registry}: pass --username")
                    })?,
                };
                client
                    .submit(LOGINS_ROUTE, &Query::new(), &Login { registry: address, ..login })
                    .await?;
                print(&format!("Stored the login for {registry} in the cluster.\n"))
            }
            Self::Logout { registry } => {
                let registry = ImageName::registry_of_login(&registry);
                client
                    .delete(&format!("{LOGINS_ROUTE}/{}", escape(&registry)), &Query::new())
                    .await?;
                print(&format!("Removed the login for {registry} from the cluster.\n"))
            }
            Self::Ls { format } => {
                table(client.get(LOGINS_ROUTE, &Query::new()).await?).print(&format)
            }
        }
    }
}

impl RegistryAuth {
    /// Stores the logins for these images, if requested. Another account's login is kept, because
    /// other services may depend on it.
    pub(super) async fn store(self, client: &Client, images: &[&str]) -> Result<()> {
        if !self.with_registry_auth {
            return Ok(());
        }
        let stored: Vec<ListedLogin> = client.get(LOGINS_ROUTE, &Query::new()).await?;
        let names = images.iter().filter_map(|image| image.parse::<ImageName>().ok());
        for registry in BTreeSet::from_iter(names.map(|name| name.registry())) {
            let Some(login) = docker_login::find(&registry)? else { continue };
            if stored.iter().any(|it| it.registry == registry && it.username != login.username) {
                warn(&[format!(
                    "the cluster uses another account: replace it with `bramble registry login {registry}`"
                )]);
            } else {
                client.submit(LOGINS_ROUTE, &Query::new(), &login).await?;
                eprintln!("Stored the login for {registry} in the cluster.");
            }
        }
        Ok(())
    }
}

pub(super) fn read_password(is_piped: bool) -> Result<String> {
    if !is_piped {
        ensure!(io::stdin().is_terminal(), "cannot prompt for the password: use --password-stdin");
        return rpassword::prompt_password("Password: ").context("cannot read the password");
    }
    let text = io::read_to_string(io::stdin().take(LOGIN_BYTES as u64 + 1));
    let text = text.context("cannot read the password")?;
    ensure!(text.len() <= LOGIN_BYTES, "the password is longer than {LOGIN_BYTES} bytes");
    Ok(text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n']).to_owned())
}

fn table(logins: Vec<ListedLogin>) -> Table {
    let mut table = Table::new(&[
        ("REGISTRY", "Registry"),
        ("USERNAME", "Username"),
        ("UPDATED", "Updated"),
        ("SERVICES", "Services"),
    ]);
    for login in logins {
        table.row([
            ("ID", login.registry.clone()),
            ("Registry", login.registry),
            ("Username", login.username),
            ("Updated", ago(&login.updated_at, Timestamp::now())),
            ("Services", login.services.join(", ")),
        ]);
    }
    table
}
