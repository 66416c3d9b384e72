//! The values that must not appear in a report, gathered from everything that the node holds.

use std::collections::BTreeSet;

use bramble_cluster::{
    AssignedTask, ClusterState, DISKS_LABEL, Labels, MountKind, NetworkMap, PROBLEMS_LABEL,
    REPLICATION_LABEL, ServiceSpec, TaskSpec,
    ingress::PROXY_SERVICE,
    settings::{MQTT_OVERRIDE_LABEL, MQTT_PASSWORD, MQTT_USERNAME, Settings},
};
use bramble_config::Config;
use bramble_containers::Volume;
use bramble_engine::Container;
use bramble_images::Credentials;
use bramble_planner::{backup::space::SPACE_LABEL, problems::CONDITIONS_LABEL};

use super::redactor::{Redactor, urls};

/// A shorter value would match all over a log, and is kept unless it is a credential.
const VALUE_BYTES_MIN: usize = 4;
/// The shortest word of a longer value that is taken for a credential.
const WORD_BYTES_MIN: usize = 8;
/// Labels that Bramble or Docker sets to text that the report shows anyway.
const PUBLIC_LABELS: &[&str] = &[
    CONDITIONS_LABEL,
    DISKS_LABEL,
    REPLICATION_LABEL,
    SPACE_LABEL,
    "bramble.managed",
    MQTT_OVERRIDE_LABEL,
    PROBLEMS_LABEL,
    "board.model",
    "com.docker.stack.namespace",
    "com.docker.compose.project",
    "com.docker.compose.service",
];
/// Common values that are also the log's own words.
const PUBLIC_WORDS: [&str; 12] = [
    "true", "false", "none", "debug", "info", "warn", "error", "linux", "manager", "worker",
    "bramble", "/bramble",
];

/// Collects sensitive values.
#[derive(Default)]
pub(super) struct Sensitive {
    /// The credentials of `bramble.toml`, which are replaced whatever they are.
    credentials: BTreeSet<String>,
    values: BTreeSet<String>,
    /// Names that the report shows. Replacing one would only reveal that some value equals it.
    names: BTreeSet<String>,
}

impl Sensitive {
    pub(super) fn add_config(&mut self, config: &Config) {
        let mut credentials = vec![
            config.cluster.key.map(|key| hex::encode(key.bytes())),
            config.cluster.token.clone(),
            config.owner.password.as_ref().map(|password| password.text().to_owned()),
        ];
        if let Some(wifi) = &config.wifi {
            // Health warnings quote the SSID, which may be a single character.
            let quoted = format!("\"{}\"", wifi.ssid);
            credentials.extend([Some(wifi.ssid.clone()), Some(quoted), wifi.password.clone()]);
        }
        if let Some(mqtt) = &config.mqtt {
            credentials.extend([mqtt.password.clone(), mqtt.updates.clone()]);
            self.add_all(&mqtt.username);
            self.add_url_parts(&mqtt.url);
        }
        self.credentials.extend(credentials.into_iter().flatten());
        config.images.proxy.iter().for_each(|proxy| self.add_url_parts(proxy));
        self.add_labels(&config.board.labels);
        self.names.extend(config.board.hostname.clone());
    }

    pub(super) fn add_cluster(&mut self, state: &ClusterState) {
        for node in state.nodes().values() {
            self.add_labels(&node.spec.labels);
            self.add_labels(&node.description.engine_labels);
        }
        // Bramble generates the proxy's spec. Its credentials are in a secret.
        for service in state.services().values().filter(|it| it.id != PROXY_SERVICE) {
            self.add_service(&service.spec);
            service.previous_spec.iter().for_each(|spec| self.add_service(spec));
        }
        self.add_settings(state.settings());
        self.credentials.extend(state.backup_keys().all().map(|key| key.0.clone()));
        if let Some(ca) = state.local_ca() {
            self.add(&String::from_utf8_lossy(&ca.issuer.key));
        }
        self.add_all(state.notifications().channels.values().flat_map(|it| it.secrets()));
        state.registry_logins().values().for_each(|login| self.add_login(&login.credentials));
        let tasks = state.tasks().values().filter(|task| task.service != PROXY_SERVICE);
        tasks.for_each(|task| self.add_task(&task.spec));
        for object in state.secrets_and_configs().values() {
            self.add_labels(&object.spec.labels);
            self.add(&String::from_utf8_lossy(&object.spec.content));
        }
        state.networks().values().for_each(|network| self.add_labels(&network.spec.labels));
    }

    pub(super) fn add_network_map(&mut self, map: &NetworkMap) {
        self.names.extend(map.nodes.values().map(|node| node.hostname.clone()));
        self.add_settings(&map.settings);
        self.credentials.extend(map.backup_keys.all().map(|key| key.0.clone()));
        self.names.extend(map.services.values().cloned());
        map.volumes.values().for_each(|volume| self.add_labels(&volume.copy.labels));
    }

    pub(super) fn add_assigned_task(&mut self, task: &AssignedTask) {
        if task.service != PROXY_SERVICE {
            self.add_task(&task.spec);
        }
        self.add_login(&task.registry_login);
    }

    pub(super) fn add_container(&mut self, container: &Container) {
        let config = &container.config;
        self.names.extend([container.name.clone(), config.image.clone()]);
        self.add_environment(&config.env);
        self.add_all(config.entrypoint.iter().chain(&config.cmd).flatten());
        self.add_all(config.healthcheck.iter().flat_map(|check| &check.test));
        self.add_labels(&config.labels);
        self.add_labels(&container.host.log_config.config);
    }

    pub(super) fn add_volume(&mut self, volume: &Volume) {
        self.add_labels(&volume.labels);
        self.add_mount_options(&volume.options);
    }

    pub(super) fn into_redactor(self) -> Redactor {
        let Self { credentials, mut values, names } = self;
        let is_public = |value: &str| PUBLIC_WORDS.iter().any(|it| it.eq_ignore_ascii_case(value));
        values.retain(|value| !names.contains(value) && !is_public(value));
        values.extend(credentials);
        // The log escapes quotes and backslashes in its fields.
        let escaped = values.iter().map(|value| {
            let quoted = format!("{value:?}");
            quoted[1..quoted.len() - 1].to_owned()
        });
        let escaped: Vec<_> = escaped.filter(|value| !values.contains(value)).collect();
        Redactor::new(values.into_iter().chain(escaped))
    }

    fn add_service(&mut self, spec: &ServiceSpec) {
        self.add_labels(&spec.labels);
        self.add_task(&spec.task);
        self.add_login(&spec.registry_login);
    }

    fn add_settings(&mut self, settings: &Settings) {
        self.credentials.extend(settings.get(MQTT_PASSWORD).map(str::to_owned));
        self.add(settings.get(MQTT_USERNAME).unwrap_or_default());
    }

    fn add_login(&mut self, login: &[u8]) {
        self.add(&String::from_utf8_lossy(login));
        if let Some(Credentials { password, identity_token, .. }) = Credentials::read(login) {
            self.add_all([&password, &identity_token]);
        }
    }

    fn add_task(&mut self, spec: &TaskSpec) {
        let container = &spec.container;
        self.names.insert(container.image.name.clone());
        self.add_environment(&container.environment);
        self.add_all(container.entrypoint.iter().chain(&container.arguments));
        self.add_all(container.healthcheck.iter().flat_map(|check| &check.test));
        self.add_all(spec.placement.constraints.iter().map(|constraint| &constraint.value));
        self.add_labels(&container.labels);
        spec.log_driver.iter().for_each(|driver| self.add_labels(&driver.options));
        for mount in &container.mounts {
            if let MountKind::Volume { labels, options, .. } = &mount.kind {
                self.add_labels(labels);
                self.add_mount_options(options);
            }
        }
    }

    /// A share's type and address stay, because a failed mount cannot be diagnosed without them.
    fn add_mount_options(&mut self, options: &Labels) {
        let flags = options.get("o").into_iter().flat_map(|flags| flags.split(','));
        for (name, value) in flags.filter_map(|flag| flag.split_once('=')) {
            if name != "addr" {
                self.add(value);
            }
        }
        options.get("device").into_iter().for_each(|device| self.add_url_parts(device));
    }

    fn add_environment(&mut self, variables: &[String]) {
        for variable in variables {
            self.add(variable.split_once('=').map_or(variable, |(_, value)| value));
        }
    }

    fn add_labels(&mut self, labels: &Labels) {
        let private = labels.iter().filter(|(key, _)| !PUBLIC_LABELS.contains(&key.as_str()));
        self.add_all(private.map(|(_, value)| value));
    }

    fn add_all<'a>(&mut self, values: impl IntoIterator<Item = &'a String>) {
        values.into_iter().for_each(|value| self.add(value));
    }

    /// An error may quote only part of a value, so this also adds each line, what a line assigns,
    /// and each word that mixes letters and digits.
    fn add(&mut self, value: &str) {
        for line in value.lines() {
            self.insert(line);
            self.insert(
                line.split_once('=').or_else(|| line.split_once(": ")).unwrap_or_default().1,
            );
            self.add_url_parts(line);
            let words = line.split(|it: char| !it.is_alphanumeric() && !"+-_".contains(it));
            for word in words.filter(|word| word.len() >= WORD_BYTES_MIN) {
                if word.contains(char::is_alphabetic) && word.contains(char::is_numeric) {
                    self.insert(word);
                }
            }
        }
    }

    fn add_url_parts(&mut self, text: &str) {
        urls(text)
            .into_iter()
            .flat_map(|part| text[part].split(':'))
            .for_each(|it| self.insert(it));
    }

    fn insert(&mut self, value: &str) {
        let value = value.trim_matches(|it: char| it.is_whitespace() || "\"'".contains(it));
        if value.len() >= VALUE_BYTES_MIN && !self.values.contains(value) {
            self.values.insert(value.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::settings, *};

    const SETTINGS: &str = r#"
        [board]
        hostname = "pi-1"
        labels = { room = "canary-label" }
        [cluster]
        token = "canary-token"
        join = ["192.0.2.1:7420"]
        [wifi]
        ssid = "C"
        password = 'canary"wifi'
        [images]
        proxy = "http://canary-user:canary-proxy@proxy.example:3128"
        [mqtt]
        url = "mqtt://broker.example"
        username = "canary-name"
        password = "canary-mqtt"
        updates = "https://updates.example/canary-path/rpi.bup"
        [owner]
        password = "canary-admin-password"
    "#;

    fn config() -> Config {
        let key = format!("[cluster]\nkey = \"{}\"", "ca".repeat(32));
        let (config, problems) = Config::read_lenient(&SETTINGS.replace("[cluster]", &key));
        assert_eq!(problems, [""; 0]);
        config
    }

    #[test]
    fn no_credential_of_the_configuration_passes_in_settings_or_text() {
        let settings = settings::allowed(&config());
        let shown = format!("{settings:?}");
        assert!(!shown.contains("canary") && !shown.contains("caca"), "{shown}");
        assert_eq!(settings["images.proxy"], "http://[redacted]@proxy.example:3128");
        assert_eq!([&settings["wifi.ssid"], &settings["board.labels"]], ["[redacted]", "room"]);

        let mut sensitive = Sensitive::default();
        sensitive.add_config(&config());
        let redactor = sensitive.into_redactor();
        let text = format!("{SETTINGS} canary-user canary-proxy {:?}", "canary\"wifi");
        let text = redactor.redact(&(text + &"ca".repeat(32)));
        assert!(!text.contains("canary") && !text.contains("caca"), "{text}");
        assert_eq!(redactor.redact("Wi-Fi \"C\": no link"), "Wi-Fi [redacted]: no link");
    }

    #[test]
    fn parts_of_values_are_redacted_and_names_are_not() {
        let mut sensitive = Sensitive::default();
        sensitive.add_config(&config());
        let environment = ["PEER=pi-1", "LOG=INFO", "DB=postgres://app:sesame@db/shop", "N=42"];
        sensitive.add_environment(&environment.map(str::to_owned));
        sensitive.add("login: \"open wide\"\nrun --as tr0ub4dor now");
        sensitive.add_mount_options(&[("o".into(), "addr=nas.lan,pw=letmein".into())].into());
        let text = "INFO pi-1 42 nas.lan: sesame, open wide, tr0ub4dor, letmein";
        let expected = "INFO pi-1 42 nas.lan: [redacted], [redacted], [redacted], [redacted]";
        assert_eq!(sensitive.into_redactor().redact(text), expected);
    }
}
