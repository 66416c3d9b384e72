//! The settings for all nodes. These operations run on the leader.

use bramble_api_types::settings::ListedSettings;
use bramble_cluster::{
    ClusterSpec, ClusterState, Command, Feature, Labels,
    settings::{KEYS, MQTT_BROKER, MQTT_OVERRIDE_LABEL, MQTT_PASSWORD},
};

use crate::{Control, ControlError};

/// The settings, without the password.
pub fn list(state: &ClusterState) -> ListedSettings {
    let settings = state.settings();
    let public = KEYS.into_iter().filter(|key| *key != MQTT_PASSWORD);
    let nodes = state.task_nodes().filter(|node| !node.has_left).map(|node| &node.description);
    let nodes = nodes.filter(|node| node.engine_labels.contains_key(MQTT_OVERRIDE_LABEL));
    let mut mqtt_overrides = Vec::from_iter(nodes.map(|node| node.hostname.clone()));
    mqtt_overrides.sort();
    ListedSettings {
        values: public
            .filter_map(|key| Some((key.to_owned(), settings.get(key)?.to_owned())))
            .collect(),
        has_mqtt_password: settings.get(MQTT_PASSWORD).is_some(),
        mqtt_overrides,
    }
}

/// A node whose `bramble.toml` configures the built-in broker, and so decides its login.
pub fn builtin_broker_node(state: &ClusterState) -> Option<&str> {
    let mut nodes = state.task_nodes().filter(|node| !node.has_left).map(|node| &node.description);
    let node = nodes.find(|node| {
        node.engine_labels.get(MQTT_OVERRIDE_LABEL).is_some_and(|it| it == "builtin")
    })?;
    Some(&node.hostname)
}

/// Makes all of the changes or none. An empty value restores the default.
pub async fn change(control: &Control, changes: &Labels) -> Result<(), ControlError> {
    let state = control.cluster.state();
    let cluster = state.cluster().ok_or(ControlError::Discovering)?;
    let settings = cluster.spec.settings.changed(changes, (control.cluster.now)())?;
    if settings == cluster.spec.settings {
        return Ok(());
    }
    state.require(Feature::Settings)?;
    if settings.get(MQTT_BROKER).is_some()
        && changes.keys().any(|key| key.starts_with("mqtt."))
        && let Some(node) = builtin_broker_node(&state)
    {
        return Err(ControlError::Conflict(format!(
            "bramble.toml on {node} already configures the built-in broker: use the URL \
             mqtt://127.0.0.1 with the same login, or remove [mqtt] from that file"
        )));
    }
    let spec = ClusterSpec { settings, ..cluster.spec.clone() };
    control
        .cluster
        .change(Command::UpdateCluster { version: cluster.version, spec })
        .await
        .map(drop)
}
