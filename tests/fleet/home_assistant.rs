//! A real Home Assistant shows and controls nodes and services, configured with only the broker's
//! address. `tests/run home-assistant` installs it.

mod route;

use std::{
    collections::BTreeMap,
    env, fs,
    io::{BufRead, BufReader, Write},
    process::{Child, ChildStdin, Stdio},
    sync::{Arc, Mutex},
};

use bramble_tests::figures;
use serde_json::{Value, json};

use crate::{
    lab::Lab,
    telemetry::{Broker, mqtt_lab},
};

/// Each entity's state and attributes, by ID.
type Entities = Arc<Mutex<BTreeMap<String, (String, Value)>>>;

/// A Home Assistant on node 3's network, beside the broker.
struct HomeAssistant {
    process: Child,
    stdin: ChildStdin,
    entities: Entities,
}

impl HomeAssistant {
    fn start(lab: &Lab) -> Self {
        let python = env::var_os("BRAMBLE_HOME_ASSISTANT");
        let python = python.expect("BRAMBLE_HOME_ASSISTANT: use `tests/run home-assistant`");
        let directory = lab.directory().join("home-assistant");
        fs::create_dir(&directory).expect("create the directory");
        let mut process = lab
            .on_node(3, &python.to_string_lossy())
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/home_assistant/home.py"))
            .env("BROKER", "10.67.0.3")
            .env("FOLDER", directory)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("run the program");
        let entities = Entities::default();
        let (reader, states) = (process.stdout.take().expect("a pipe"), Arc::clone(&entities));
        std::thread::spawn(move || {
            for line in BufReader::new(reader).lines().map_while(Result::ok) {
                let line: Value = serde_json::from_str(&line).expect("valid JSON");
                let mut id = line["entity"].as_str().expect("an id").to_owned();
                // Store events by type, because one may immediately follow another.
                if let Some(kind) = line["attributes"]["event_type"].as_str() {
                    id = format!("{id}/{kind}");
                }
                let mut states = states.lock().expect("lock the mutex");
                match line["state"].as_str() {
                    Some(state) => {
                        states.insert(id, (state.to_owned(), line["attributes"].clone()))
                    }
                    None => states.remove(&id),
                };
            }
        });
        let stdin = process.stdin.take().expect("a pipe");
        let home = Self { process, stdin, entities };
        lab.wait("Home Assistant has started", || home.has_state("home", "ready"));
        home
    }

    fn has_state(&self, entity: &str, state: &str) -> bool {
        self.entities
            .lock()
            .expect("lock the mutex")
            .get(entity)
            .is_some_and(|(actual, _)| actual == state)
    }

    /// The number of entities of the named device.
    fn count(&self, device: &str) -> usize {
        let entities = self.entities.lock().expect("lock the mutex");
        entities.keys().filter(|id| id.contains(&format!(".{device}_"))).count()
    }

    fn attribute(&self, entity: &str, name: &str) -> Value {
        let entities = self.entities.lock().expect("lock the mutex");
        entities.get(entity).map(|(_, attributes)| attributes[name].clone()).unwrap_or_default()
    }

    /// Calls a service, as the user interface does.
    fn call(&mut self, domain: &str, service: &str, mut data: Value, entity: &str) {
        data["entity_id"] = entity.into();
        let request = json!({"domain": domain, "service": service, "data": data});
        writeln!(self.stdin, "{request}").expect("write to stdin");
    }
}

impl Drop for HomeAssistant {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tier::deep]
fn home_assistant_shows_and_controls_nodes_and_services() {
    let lab = mqtt_lab();
    let _broker = Broker::start(&lab);
    let mut home = HomeAssistant::start(&lab);
    for node in 1..=3 {
        let name = format!("board{node}");
        lab.wait("each node is a device", || {
            home.has_state(&format!("sensor.{name}_state"), "ready")
                && home.has_state(&format!("binary_sensor.{name}_problems"), "off")
                && home.has_state(&format!("switch.{name}_takes_tasks"), "on")
        });
    }
    lab.wait("the cluster is a device", || home.has_state("sensor.bramble_boards", "3"));

    let create = ["service", "create", "--quiet", "--name", "web", "--replicas", "2", "whoami"];
    lab.docker(1, &create);
    lab.wait("the service is a device", || {
        home.has_state("sensor.web_state", "running") && home.has_state("sensor.web_running", "2")
    });
    home.call("number", "set_value", json!({"value": 4}), "number.web_replicas");
    lab.wait("the service is scaled", || home.has_state("sensor.web_running", "4"));
    assert_eq!(lab.running(1, "web").len(), 4);
    let forced =
        || lab.get(1, "/services/web").map(|it| it["Spec"]["TaskTemplate"]["ForceUpdate"].clone());
    home.call("button", "press", json!({}), "button.web_restart");
    lab.wait("the tasks are restarted", || {
        forced() == Some(1.into()) && home.has_state("sensor.web_state", "running")
    });
    lab.wait("no update is offered", || home.has_state("update.web_image", "off"));
    lab.docker(1, &["create", "--name", "newer", "whoami"]);
    let newer = lab.docker(1, &["commit", "--change", "ENV VERSION=2", "newer", "whoami"]);
    lab.wait("a newer image is offered", || {
        // Home Assistant installs nothing while the restart is still being monitored.
        let is_idle =
            home.entities.lock().expect("lock the mutex")["update.web_image"].1["in_progress"] == false;
        is_idle && home.has_state("update.web_image", "on")
    });
    home.call("update", "install", json!({}), "update.web_image");
    lab.wait("the update is installed", || {
        home.has_state("update.web_image", "off") && home.has_state("sensor.web_state", "running")
    });
    assert!(lab.docker(1, &["service", "inspect", "web"]).contains(newer.trim()));
    home.call("switch", "turn_off", json!({}), "switch.board1_takes_tasks");
    lab.wait("the node is drained", || {
        home.has_state("sensor.board1_state", "drained") && !lab.running(2, "web").contains(&1)
    });
    home.call("switch", "turn_on", json!({}), "switch.board1_takes_tasks");
    lab.wait("the node is active", || home.has_state("sensor.board1_state", "ready"));

    // A cut link does not even close connections. The broker is on node 3's network.
    let lost = lab.leader(3).filter(|leader| *leader != 3).unwrap_or(2);
    let name = format!("board{lost}");
    lab.cut(lost);
    let elapsed = lab.wait("a lost node is unavailable", || {
        home.has_state(&format!("binary_sensor.{name}_problems"), "unavailable")
    });
    figures::record("home-assistant-offline", elapsed.as_secs_f64(), "s");
    lab.wait("an event is fired", || {
        home.attribute("event.bramble_event/board_down", "board") == name.as_str()
    });
    lab.wait("the service keeps running", || {
        home.has_state("sensor.web_state", "running") && home.has_state("sensor.web_running", "4")
    });

    lab.docker(3, &["service", "rm", "web"]);
    lab.wait("a removed service is gone", || home.count("web") == 0);
    lab.docker(3, &["node", "rm", "--force", &name]);
    lab.wait("a removed node is gone", || home.count(&name) == 0);
}

#[tier::deep]
fn a_failed_update_check_is_not_shown_as_up_to_date() {
    let lab = mqtt_lab();
    let _broker = Broker::start(&lab);
    let home = HomeAssistant::start(&lab);
    lab.docker(1, &["service", "create", "--quiet", "--name", "web", "whoami"]);
    lab.wait("no update is offered", || home.has_state("update.web_image", "off"));
    lab.docker(1, &["service", "update", "--detach", "--image", "127.0.0.1:1/web", "web"]);
    lab.wait("the check fails", || home.has_state("update.web_image", "unavailable"));
    assert!(home.has_state("sensor.web_running", "1"));
    lab.docker(1, &["service", "update", "--detach", "--image", "whoami", "web"]);
    lab.wait("the check succeeds", || home.has_state("update.web_image", "off"));
}
