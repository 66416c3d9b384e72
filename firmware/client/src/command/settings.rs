//! `bramble settings …`

use anyhow::{Result, bail, ensure};
use bramble_api_types::settings::{ListedSettings, SETTINGS_ROUTE};
use bramble_cluster::{
    Labels,
    settings::{KEYS, MQTT_PASSWORD, TIME_ZONE, default_value},
};
use clap::Subcommand;

use crate::{
    api::{Client, Query},
    command::{
        output::{ListFormat, Table, print, warn},
        registry::read_password,
    },
};

/// The settings for all nodes.
#[derive(Debug, Subcommand)]
pub enum Settings {
    /// List the settings, and the nodes whose bramble.toml overrides them
    #[command(alias = "list")]
    Ls {
        #[command(flatten)]
        format: ListFormat,
    },
    /// Change settings on all nodes
    Set {
        /// Setting, such as time.zone=Europe/Berlin; mqtt.password without a value prompts for it
        #[arg(value_name = "KEY=VALUE", required_unless_present = "password_stdin")]
        settings: Vec<String>,
        /// Read mqtt.password from standard input
        #[arg(long)]
        password_stdin: bool,
    },
    /// Restore the defaults of settings
    Reset {
        /// Key, or a group such as mqtt
        #[arg(value_name = "KEY", required = true)]
        keys: Vec<String>,
    },
}

impl Settings {
    pub(super) async fn run(self, client: &Client) -> Result<()> {
        let changes = match self {
            Self::Ls { format } => {
                return table(&client.get(SETTINGS_ROUTE, &Query::new()).await?).print(&format);
            }
            Self::Set { settings, password_stdin } => assignments(&settings, password_stdin)?,
            Self::Reset { keys } => resets(&keys)?,
        };
        // The node never quotes an unknown key, which may be a misplaced password.
        let unknown = changes.keys().find(|key| !KEYS.contains(&key.as_str()));
        let result = client.post(SETTINGS_ROUTE, &Query::new(), &changes).await;
        let listed: ListedSettings = result.map_err(|error| match unknown {
            Some(key) if !changes.contains_key(MQTT_PASSWORD) => {
                error.context(format!("cannot set `{}`", key.escape_debug()))
            }
            _ => error,
        })?;
        warn(changes.keys().find_map(|key| overrides(&listed, key)).as_slice());
        changes.keys().try_for_each(|key| print(&format!("{key}={}\n", value(&listed, key))))
    }
}

/// The cluster's time zone; `None` if none is set, or the cluster is too old to have one.
pub(super) async fn time_zone(client: &Client) -> Option<String> {
    let mut listed: ListedSettings = client.get(SETTINGS_ROUTE, &Query::new()).await.ok()?;
    listed.values.remove(TIME_ZONE)
}

/// How to show the time zone of a schedule.
pub(super) fn zone_name(zone: &str) -> &str {
    if zone.is_empty() { "cluster time" } else { zone }
}

fn assignments(settings: &[String], is_piped: bool) -> Result<Labels> {
    let (mut changes, mut needs_password) = (Labels::new(), is_piped);
    for setting in settings {
        match setting.split_once('=') {
            Some((key, value)) => drop(changes.insert(key.to_owned(), value.to_owned())),
            None if setting == MQTT_PASSWORD => needs_password = true,
            None => bail!("invalid setting: expected KEY=VALUE, such as time.zone=Europe/Berlin"),
        }
    }
    if needs_password {
        let password = read_password(is_piped)?;
        ensure!(!password.is_empty(), "the password is empty");
        changes.insert(MQTT_PASSWORD.to_owned(), password);
    }
    Ok(changes)
}

fn resets(names: &[String]) -> Result<Labels> {
    let mut changes = Labels::new();
    for name in names {
        let is_named = |key: &&str| key == name || key.starts_with(&format!("{name}."));
        ensure!(
            KEYS.iter().any(is_named),
            "invalid setting `{name}`: expected one of {}",
            KEYS.join(", ")
        );
        changes
            .extend(KEYS.into_iter().filter(is_named).map(|key| (key.to_owned(), String::new())));
    }
    Ok(changes)
}

fn value<'a>(listed: &'a ListedSettings, key: &str) -> &'a str {
    let default = match key {
        MQTT_PASSWORD if listed.has_mqtt_password => "(hidden)",
        _ => default_value(key),
    };
    listed.values.get(key).map_or(default, String::as_str)
}

fn overrides(listed: &ListedSettings, key: &str) -> Option<String> {
    (key.starts_with("mqtt.") && !listed.mqtt_overrides.is_empty())
        .then(|| format!("bramble.toml takes precedence on {}", listed.mqtt_overrides.join(", ")))
}

fn table(listed: &ListedSettings) -> Table {
    let mut table = Table::new(&[("KEY", "Key"), ("VALUE", "Value"), ("NOTE", "Note")]);
    for key in KEYS {
        table.row([
            ("ID", key.to_owned()),
            ("Key", key.to_owned()),
            ("Value", value(listed, key).to_owned()),
            ("Note", overrides(listed, key).unwrap_or_default()),
        ]);
    }
    table
}
