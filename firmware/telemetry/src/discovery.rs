//! Home Assistant MQTT discovery: one message per device, with all its entities.

use std::collections::BTreeSet;

use bramble_api_types::replication::ReplicationState;
use bramble_cluster::{ClusterId, NodeId, Service, ServiceMode, Volume, limits};
use serde_json::{Map, Value, json};

use crate::{
    commands::{OFF, ON, PRESS},
    events::Event,
    offers::Offers,
    report::{CONDITIONS, NODE_STATES, NodeReport, truncate},
    topics::{
        cluster_device, node_device, of_cluster, of_member, of_node, of_service, of_volume,
        service_device, volume_device,
    },
};

/// Builds a device's discovery message.
struct Device {
    id: String,
    /// The default state topic of its entities.
    state: String,
    entities: Map<String, Value>,
}

impl Device {
    fn new(id: String, state: String) -> Self {
        Self { id, state, entities: Map::new() }
    }

    /// Adds an entity. `key` is its stable identifier, and `name` its display name.
    fn entity(&mut self, platform: &str, key: &str, name: &str, mut config: Value) {
        let unique = format!("{}_{key}", self.id);
        config["platform"] = platform.into();
        config["unique_id"] = unique.clone().into();
        config["name"] = name.into();
        self.entities.insert(unique, config);
    }

    /// Adds a sensor that reads from the device's state topic.
    fn sensor(&mut self, key: &str, name: &str, mut config: Value) {
        if config["value_template"].is_null() {
            config["value_template"] = format!("{{{{ value_json.{key} }}}}").into();
        }
        self.entity("sensor", key, name, config);
    }

    /// A sensor that is on while the device has problems, and lists them in its attributes.
    fn problems(&mut self) {
        let config = json!({
            "device_class": "problem",
            "value_template": "{{ 'ON' if value_json.has_problems else 'OFF' }}",
            "json_attributes_topic": self.state,
            "json_attributes_template": "{{ {'problems': value_json.problems} | tojson }}",
        });
        self.entity("binary_sensor", "problems", "Problems", config);
    }

    /// Adds a control. `None` makes Home Assistant remove an existing one.
    fn control(&mut self, platform: &str, key: &str, name: &str, config: Option<Value>) {
        match config {
            Some(config) => self.entity(platform, key, name, config),
            None => {
                let removal = json!({"platform": platform});
                self.entities.insert(format!("{}_{key}", self.id), removal);
            }
        }
    }

    /// Builds the message. The device is available while any node in `publishers` is online.
    fn message(self, mut device: Value, publishers: impl IntoIterator<Item = NodeId>) -> Value {
        let topic = |node| json!({"topic": of_node(node, "availability")});
        let availability: Vec<Value> = publishers.into_iter().map(topic).collect();
        device["identifiers"] = json!([self.id]);
        device["manufacturer"] = "Bramble".into();
        json!({
            "device": device,
            "origin": {"name": "Bramble", "sw_version": env!("CARGO_PKG_VERSION")},
            "state_topic": self.state,
            "availability": availability,
            "availability_mode": "any",
            "components": self.entities,
        })
    }
}

/// The discovery message of a node.
pub(crate) fn node_config(node: NodeId, report: &NodeReport, accepts_commands: bool) -> Value {
    let mut builder = Device::new(node_device(node), of_node(node, "state"));
    let flag = |class: &str, key: &str| {
        let template = format!("{{{{ 'ON' if value_json.{key} else 'OFF' }}}}");
        json!({"device_class": class, "entity_category": "diagnostic", "value_template": template})
    };
    for (key, name, is_on, list) in [
        ("problems", "Problems", "has_problems", "problems"),
        ("backups", "Backups", "backup_problems", "backup_problems"),
    ] {
        let mut problems = flag("problem", is_on);
        problems["json_attributes_topic"] = builder.state.clone().into();
        problems["json_attributes_template"] =
            format!("{{{{ {{'problems': value_json.{list}}} | tojson }}}}").into();
        builder.entity("binary_sensor", key, name, problems);
    }
    let backups = (!report.backups.is_empty()).then(|| oldest_backup(&builder.state));
    builder.control("sensor", "oldest_backup", "Oldest backup", backups);
    if report.power.is_some() {
        let undervoltage = flag("problem", "undervoltage");
        builder.entity("binary_sensor", "undervoltage", "Undervoltage", undervoltage);
        builder.entity("binary_sensor", "slowed", "Slowed down", flag("problem", "slowed"));
    }
    if report.sensor_readings.temperature_millicelsius.is_some() {
        let degrees = json!({
            "device_class": "temperature", "state_class": "measurement", "unit_of_measurement": "°C",
            "suggested_display_precision": 0,
        });
        builder.sensor("temperature", "Temperature", degrees);
    }
    let percentage = json!({
        "state_class": "measurement", "unit_of_measurement": "%", "suggested_display_precision": 0,
    });
    builder.sensor("cpu_percent", "Processor", percentage.clone());
    builder.sensor("memory_percent", "Memory", percentage.clone());
    if report.card_wear.is_some() {
        builder.sensor("card_wear", "Card wear", percentage.clone());
    }
    builder.sensor("disk_percent", "Disk", percentage);
    let roles = ["leader", "manager", "worker", "seeking"];
    builder.sensor("role", "Role", json!({"device_class": "enum", "options": roles}));
    builder.sensor("version", "Version", json!({"entity_category": "diagnostic"}));
    let reboots = accepts_commands && report.can_reboot;
    builder.control(
        "button",
        "reboot",
        "Restart",
        reboots.then(|| button(of_node(node, "set/reboot"))),
    );
    if let Some(cluster) = report.cluster {
        let topic = of_member(cluster, node, "state");
        let state = json!({"device_class": "enum", "options": NODE_STATES, "state_topic": topic});
        let tasks = json!({"state_class": "measurement", "state_topic": topic});
        builder.sensor("state", "State", state);
        builder.sensor("tasks", "Tasks", tasks);
        let system =
            || update(topic, accepts_commands.then(|| of_member(cluster, node, "set/update")));
        builder.control("update", "system", "System", report.can_reboot.then(system));
    }
    let member = report.cluster.filter(|_| accepts_commands);
    builder.control("switch", "takes_tasks", "Takes tasks", member.map(|id| takes_tasks(id, node)));
    let mut device =
        json!({"name": report.hostname, "model": "Board", "sw_version": report.version});
    if let Some(cluster) = report.cluster {
        device["via_device"] = cluster_device(cluster).into();
    }
    builder.message(device, [node])
}

/// The last backup of the volume that has gone longest without one.
fn oldest_backup(topic: &str) -> Value {
    json!({
        "device_class": "timestamp",
        "value_template": "{{ value_json.oldest_backup }}",
        "json_attributes_topic": topic,
        "json_attributes_template": "{{ {'volumes': value_json.backups} | tojson }}",
    })
}

/// A switch that drains the node when off. The leader publishes its state.
fn takes_tasks(cluster: ClusterId, node: NodeId) -> Value {
    json!({
        "state_topic": of_member(cluster, node, "state"),
        "value_template": "{{ 'on' if value_json.takes_tasks else 'off' }}",
        "command_topic": of_member(cluster, node, "set/tasks"),
        "payload_on": ON,
        "payload_off": OFF,
    })
}

/// An `update` entity, which is installable if it has a command topic.
fn update(state: String, install: Option<String>) -> Value {
    let mut update =
        json!({"state_topic": state, "value_template": "{{ value_json['update'] | tojson }}"});
    if let Some(topic) = install {
        update["command_topic"] = topic.into();
        update["payload_install"] = PRESS.into();
    }
    update
}

fn button(topic: String) -> Value {
    json!({"device_class": "restart", "command_topic": topic, "payload_press": PRESS})
}

/// The discovery message of the cluster, the parent of all other devices.
pub(crate) fn cluster(id: ClusterId, managers: &BTreeSet<NodeId>, accepts_commands: bool) -> Value {
    let mut builder = Device::new(cluster_device(id), of_cluster(id, "state"));
    builder.problems();
    builder.sensor("leader", "Leader", json!({}));
    for (key, name) in
        [("boards_ready", "Boards"), ("services", "Services"), ("tasks_running", "Tasks")]
    {
        builder.sensor(key, name, json!({"state_class": "measurement"}));
    }
    let lost = json!({
        "state_class": "measurement",
        "json_attributes_topic": builder.state.clone(),
        "json_attributes_template": "{{ {'boards': value_json.lost_boards | default([])} | tojson }}",
    });
    builder.sensor("boards_down", "Lost boards", lost);
    let event = json!({
        "state_topic": of_cluster(id, "event"),
        "event_types": Event::NAMES,
        "value_template": "{{ dict(value_json, event_type=value_json.event) | tojson }}",
    });
    builder.entity("event", "event", "Event", event);
    let updates = json!({
        "value_template": "{{ 'off' if value_json.holds_updates else 'on' }}",
        "command_topic": of_cluster(id, "set/updates"),
        "payload_on": ON,
        "payload_off": OFF,
    });
    builder.control("switch", "updates", "Updates", accepts_commands.then_some(updates));
    builder.message(json!({"name": "Bramble", "model": "Cluster"}), managers.iter().copied())
}

/// The discovery message of a service.
pub(crate) fn service(
    id: ClusterId,
    managers: &BTreeSet<NodeId>,
    service: &Service,
    offers: &Offers,
    accepts_commands: bool,
) -> Value {
    let mut builder = Device::new(service_device(service.id), of_service(id, service.id, "state"));
    let nodes = json!({
        "device_class": "enum",
        "options": CONDITIONS,
        "json_attributes_topic": builder.state.clone(),
        "json_attributes_template": "{{ {'boards': value_json.boards} | tojson }}",
    });
    builder.sensor("state", "State", nodes);
    builder.problems();
    builder.sensor("running", "Running", json!({"state_class": "measurement"}));
    builder.sensor("replicas", "Wanted", json!({"state_class": "measurement"}));
    builder.sensor("image", "Image", json!({"entity_category": "diagnostic"}));
    let is_scaled = accepts_commands && matches!(service.spec.mode, ServiceMode::Replicated { .. });
    let scale = json!({
        "value_template": "{{ value_json.replicas }}",
        "command_topic": of_service(id, service.id, "set/replicas"),
        "command_template": "{{ value | int }}",
        "min": 0, "max": limits::REPLICAS, "step": 1, "mode": "box",
    });
    builder.control("number", "scale", "Replicas", is_scaled.then_some(scale));
    let restart = || button(of_service(id, service.id, "set/restart"));
    builder.control("button", "restart", "Restart", accepts_commands.then(restart));
    let install = accepts_commands.then(|| of_service(id, service.id, "set/update"));
    let mut image = update(builder.state.clone(), install);
    if offers.unknown.contains(&service.id) && offers.image_for(service).is_none() {
        // The entity has no state for a failed check, and would otherwise show "Up-to-date".
        let template = "{{ 'offline' if value_json.update_check_failed else 'online' }}";
        image["availability"] = json!([{"topic": builder.state, "value_template": template}]);
    }
    builder.entity("update", "update", "Image", image);
    let device = json!({
        "name": service.spec.name,
        "model": "Service",
        "sw_version": truncate(&service.spec.task.container.image.name),
        "via_device": cluster_device(id),
    });
    builder.message(device, managers.iter().copied())
}

/// The discovery message of a replicated volume.
pub(crate) fn volume(id: ClusterId, managers: &BTreeSet<NodeId>, volume: &Volume) -> Value {
    let mut builder = Device::new(volume_device(volume.copy.id), of_volume(id, volume.copy.id));
    builder.sensor(
        "state",
        "State",
        json!({"device_class": "enum", "options": ReplicationState::REPLICATED}),
    );
    builder.problems();
    builder.sensor("primary", "Primary", json!({}));
    builder.sensor("copies_in_sync", "Copies in sync", json!({"state_class": "measurement"}));
    builder.sensor(
        "sync_percent",
        "Sync",
        json!({"state_class": "measurement", "unit_of_measurement": "%"}),
    );
    let device =
        json!({"name": volume.copy.name, "model": "Volume", "via_device": cluster_device(id)});
    builder.message(device, managers.iter().copied())
}

#[cfg(test)]
mod tests {
    use bramble_host::mailbox::Throttled;

    use super::*;
    use crate::{
        report::node_state,
        sample::{CLUSTER, node},
    };

    fn entity<'device>(device: &'device Value, key: &str) -> &'device Value {
        &device["components"][format!("{}_{key}", node_device(node(7)))]
    }

    #[test]
    fn every_node_entity_reads_a_field_of_its_report() {
        let mut report = NodeReport {
            hostname: "pi-1".to_owned(),
            problems: vec!["there is no network cable".to_owned()],
            backup_problems: vec!["overdue".to_owned()],
            backups: [("db".to_owned(), Some(bramble_cluster::Timestamp::from_millis(1_000)))]
                .into(),
            cluster: Some(CLUSTER),
            power: Some(Throttled::from_flags(1)),
            ..NodeReport::default()
        };
        report.sensor_readings.temperature_millicelsius = Some(48_500);
        let (device, state) = (node_config(node(7), &report, false), node_state(node(7), &report));
        assert_eq!(device["device"]["via_device"], cluster_device(CLUSTER));
        assert_eq!(device["state_topic"], of_node(node(7), "state"));
        for (name, config) in device["components"].as_object().unwrap() {
            let Some(template) = config["value_template"].as_str() else { continue };
            if config.get("state_topic").is_some() {
                continue;
            }
            let (_, key) = template.split_once("value_json.").unwrap();
            let key = key.split([' ', '}']).next().unwrap();
            assert!(state.get(key).is_some(), "{name} reads {key}");
        }
        assert_eq!((&state["has_problems"], &state["undervoltage"]), (&true.into(), &true.into()));
        assert_eq!(state["backup_problems"][0], "overdue");
        assert_eq!(state["oldest_backup"], "1970-01-01T00:00:01Z");
        assert_eq!(state["problems"][0], "there is no network cable");
    }

    #[test]
    fn a_node_has_only_the_controls_that_it_accepts() {
        let mut report = NodeReport { cluster: Some(CLUSTER), ..NodeReport::default() };
        let removal = |platform: &str| json!({"platform": platform});
        assert_eq!(
            *entity(&node_config(node(7), &report, false), "takes_tasks"),
            removal("switch")
        );
        let host = node_config(node(7), &report, true);
        assert_eq!(*entity(&host, "reboot"), removal("button"));
        let topic = of_member(CLUSTER, node(7), "set/tasks");
        assert_eq!(entity(&host, "takes_tasks")["command_topic"], topic);
        report.can_reboot = true;
        let appliance = node_config(node(7), &report, true);
        assert_eq!(entity(&appliance, "reboot")["command_topic"], of_node(node(7), "set/reboot"));
    }
}
