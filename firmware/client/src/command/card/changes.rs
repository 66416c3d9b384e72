//! The options of `bramble card` that change settings.

use anyhow::{Context, Result, bail};
use clap::Args;
use toml::{Table, Value};

use super::secret::{self, is_terminal};
use crate::{card::settings::Settings, command::cluster::generate_key};

/// Settings to change.
#[derive(Debug, Default, PartialEq, Args)]
pub(super) struct Changes {
    /// Cluster key: @FILE, `-` (standard input), `new` to generate one, or 64 hexadecimal digits
    /// (visible to other users of this machine)
    #[arg(long, value_name = "KEY", help_heading = "Cluster")]
    key: Option<String>,
    /// Join token for joining over a routed network: @FILE, `-` or the token
    #[arg(long, help_heading = "Cluster")]
    token: Option<String>,
    /// Address of a manager to join (repeatable)
    #[arg(long, value_name = "ADDRESS:PORT", help_heading = "Cluster")]
    join: Vec<String>,
    /// Hostname of the node
    #[arg(long, value_name = "NAME", help_heading = "Node")]
    hostname: Option<String>,
    /// Add a node label for placement (repeatable)
    #[arg(long, value_name = "KEY=VALUE", help_heading = "Node")]
    label: Vec<String>,
    /// IP address in CIDR notation, or `dhcp`
    #[arg(long, value_name = "ADDRESS/PREFIX", help_heading = "Network")]
    address: Option<String>,
    /// Default gateway
    #[arg(long, value_name = "ADDRESS", help_heading = "Network")]
    gateway: Option<String>,
    /// DNS server (repeatable)
    #[arg(long, value_name = "ADDRESS", help_heading = "Network")]
    dns: Vec<String>,
    /// VLAN ID
    #[arg(long, value_name = "NUMBER", help_heading = "Network")]
    vlan: Option<i64>,
    /// Network interface
    #[arg(long, value_name = "NAME", help_heading = "Network")]
    interface: Option<String>,
    /// NTP server (repeatable)
    #[arg(long, value_name = "SERVER", help_heading = "Network")]
    time_server: Vec<String>,
    /// Wi-Fi network name (SSID); prompts for the password unless --wifi-password-file or
    /// --wifi-open is set
    #[arg(long, value_name = "SSID", help_heading = "Wi-Fi")]
    wifi: Option<String>,
    /// Read the Wi-Fi password from a file (`-` for standard input)
    #[arg(long, value_name = "FILE", help_heading = "Wi-Fi", conflicts_with = "wifi_open")]
    wifi_password_file: Option<String>,
    /// Connect to a Wi-Fi network that has no password
    #[arg(long, help_heading = "Wi-Fi")]
    wifi_open: bool,
    /// Two-letter Wi-Fi country code
    #[arg(long, value_name = "COUNTRY", help_heading = "Wi-Fi")]
    wifi_country: Option<String>,
    /// Connect to a hidden Wi-Fi network
    #[arg(long, help_heading = "Wi-Fi")]
    wifi_hidden: bool,
    /// MQTT broker: mqtt://HOST:PORT or mqtts://HOST:PORT
    #[arg(long, value_name = "URL", help_heading = "MQTT")]
    mqtt: Option<String>,
    /// MQTT username
    #[arg(long, value_name = "NAME", help_heading = "MQTT")]
    mqtt_username: Option<String>,
    /// Read the MQTT password from a file (`-` for standard input)
    #[arg(long, value_name = "FILE", help_heading = "MQTT")]
    mqtt_password_file: Option<String>,
    /// Path of the broker's CA certificate (PEM) on the node, such as /card/ca.pem
    #[arg(long, value_name = "PATH", help_heading = "MQTT")]
    mqtt_ca: Option<String>,
    /// Remove a setting, such as network.gateway (repeatable)
    #[arg(long, value_name = "SECTION.KEY")]
    unset: Vec<String>,
}

/// The applied changes.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Outcome {
    /// One line for each change, without secrets.
    pub(super) changed: Vec<String>,
    /// The cluster key, if one was generated.
    pub(super) generated_key: Option<String>,
}

impl Changes {
    /// Applies the changes to `settings`.
    pub(super) fn apply(self, settings: &mut Settings) -> Result<Outcome> {
        let mut editor = Editor { settings, outcome: Outcome::default() };
        for name in &self.unset {
            let (section, key) = name
                .split_once('.')
                .with_context(|| format!("invalid --unset {name}: expected SECTION.KEY"))?;
            editor.unset(section, key)?;
        }
        self.apply_cluster(&mut editor)?;
        editor.text("board", "hostname", self.hostname.as_deref())?;
        editor.labels(&self.label)?;
        self.apply_network(&mut editor)?;
        self.apply_wifi(&mut editor)?;
        self.apply_mqtt(&mut editor)?;
        Ok(editor.outcome)
    }

    fn apply_cluster(&self, editor: &mut Editor<'_>) -> Result<()> {
        if self.key.as_deref() == Some("new") {
            let key = generate_key()?;
            editor.outcome.generated_key = Some(key.clone());
            editor.secret("cluster", "key", key)?;
        } else if let Some(key) = &self.key {
            let key = secret::read("--key", key)?;
            editor.secret("cluster", "key", key)?;
        }
        if let Some(token) = &self.token {
            let token = secret::read("--token", token)?;
            editor.secret("cluster", "token", token)?;
        }
        editor.list("cluster", "join", &self.join)
    }

    fn apply_network(&self, editor: &mut Editor<'_>) -> Result<()> {
        match self.address.as_deref() {
            Some("dhcp") => {
                editor.text("network", "method", Some("dhcp"))?;
                editor.unset("network", "address")?;
                editor.unset("network", "gateway")?;
            }
            Some(address) => {
                editor.text("network", "method", Some("static"))?;
                editor.text("network", "address", Some(address))?;
            }
            None => {}
        }
        editor.text("network", "gateway", self.gateway.as_deref())?;
        editor.list("network", "dns", &self.dns)?;
        editor.text("network", "interface", self.interface.as_deref())?;
        if let Some(vlan) = self.vlan {
            editor.set("network", "vlan", vlan.into())?;
        }
        editor.list("time", "servers", &self.time_server)
    }

    fn apply_wifi(&self, editor: &mut Editor<'_>) -> Result<()> {
        editor.text("wifi", "ssid", self.wifi.as_deref())?;
        if self.wifi_open {
            editor.unset("wifi", "password")?;
        } else if let Some(file) = &self.wifi_password_file {
            let password = secret::read_file("--wifi-password-file", file)?;
            editor.secret("wifi", "password", password)?;
        } else if let Some(ssid) = &self.wifi {
            if !is_terminal() {
                bail!(
                    "specify --wifi-password-file FILE, or --wifi-open for a network without a \
                     password"
                );
            }
            let password = secret::prompt(&format!("Wi-Fi password for {ssid}: "))?;
            editor.secret("wifi", "password", password)?;
        }
        editor.text("wifi", "country", self.wifi_country.as_deref())?;
        if self.wifi_hidden {
            editor.set("wifi", "hidden", true.into())?;
        }
        Ok(())
    }

    fn apply_mqtt(&self, editor: &mut Editor<'_>) -> Result<()> {
        editor.text("mqtt", "url", self.mqtt.as_deref())?;
        editor.text("mqtt", "username", self.mqtt_username.as_deref())?;
        if let Some(file) = &self.mqtt_password_file {
            let password = secret::read_file("--mqtt-password-file", file)?;
            editor.secret("mqtt", "password", password)?;
        } else if let Some(username) = self.mqtt_username.as_ref().filter(|_| is_terminal()) {
            let password = secret::prompt(&format!("MQTT password for {username}: "))?;
            editor.secret("mqtt", "password", password)?;
        }
        editor.text("mqtt", "ca", self.mqtt_ca.as_deref())
    }
}

/// Edits settings and records each change.
struct Editor<'a> {
    settings: &'a mut Settings,
    outcome: Outcome,
}

impl Editor<'_> {
    fn set(&mut self, section: &str, key: &str, value: Value) -> Result<()> {
        let line = match &value {
            Value::String(text) => format!("[{section}] {key} = {text}"),
            other => format!("[{section}] {key} = {}", serde_json::to_string(other)?),
        };
        self.settings.set(section, key, value)?;
        self.outcome.changed.push(line);
        Ok(())
    }

    fn unset(&mut self, section: &str, key: &str) -> Result<()> {
        if self.settings.get(section, key).is_some() {
            self.settings.unset(section, key)?;
            self.outcome.changed.push(format!("[{section}] {key} removed"));
        }
        Ok(())
    }

    fn text(&mut self, section: &str, key: &str, text: Option<&str>) -> Result<()> {
        match text {
            None => Ok(()),
            Some(text) => self.set(section, key, text.into()),
        }
    }

    fn list(&mut self, section: &str, key: &str, list: &[String]) -> Result<()> {
        match list {
            [] => Ok(()),
            list => self.set(section, key, list.to_vec().into()),
        }
    }

    fn secret(&mut self, section: &str, key: &str, secret: String) -> Result<()> {
        self.settings.set(section, key, secret.into())?;
        self.outcome.changed.push(format!("[{section}] {key} set"));
        Ok(())
    }

    fn labels(&mut self, added: &[String]) -> Result<()> {
        if added.is_empty() {
            return Ok(());
        }
        let mut labels = match self.settings.get("board", "labels") {
            Some(Value::Table(labels)) => labels.clone(),
            _ => Table::new(),
        };
        for label in added {
            let pair = label.split_once('=');
            let (key, value) =
                pair.with_context(|| format!("invalid --label {label}: expected KEY=VALUE"))?;
            labels.insert(key.to_owned(), value.into());
        }
        self.set("board", "labels", labels.into())
    }
}
