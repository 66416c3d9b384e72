//! Nodes report to a real MQTT broker across its restarts. Needs mosquitto and its clients.

use std::{
    fs,
    io::{BufRead, BufReader},
    process::{Child, Stdio},
    sync::{Arc, Mutex},
};

use crate::{
    lab::{Lab, all_output},
    project::Project,
};

/// A mosquitto on node 3's network, where the nodes reach it by a real address.
pub struct Broker {
    process: Child,
}

impl Broker {
    pub fn start(lab: &Lab) -> Self {
        Self::with(lab, "")
    }

    /// Starts it with additional configuration lines.
    pub fn with(lab: &Lab, settings: &str) -> Self {
        Self::on_node(lab, 3, settings)
    }

    fn on_node(lab: &Lab, node: u8, settings: &str) -> Self {
        let config = lab.directory().join("mosquitto.conf");
        let text = "listener 1883 0.0.0.0\nallow_anonymous true\npersistence false\nuser root\n";
        fs::write(&config, [text, settings].concat()).expect("the configuration is written");
        let process = lab.on_node(node, "mosquitto").arg("-c").arg(&config).spawn();
        Self { process: process.expect("mosquitto is installed (tests/run installs it)") }
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Collects the messages published from now on, as `topic payload` lines.
struct Listener {
    process: Child,
    lines: Arc<Mutex<Vec<String>>>,
}

impl Listener {
    fn start(lab: &Lab) -> Self {
        lab.wait("the broker listens", || {
            let mut probe = lab.on_node(3, "mosquitto_pub");
            probe.args(["-h", "10.67.0.3", "-t", "probe", "-n"]);
            probe.output().is_ok_and(|output| output.status.success())
        });
        let mut process = lab
            .on_node(3, "mosquitto_sub")
            .args(["-h", "10.67.0.3", "-v", "-t", "bramble/#"])
            .stdout(Stdio::piped())
            .spawn()
            .expect("mosquitto_sub is installed (tests/run installs it)");
        let lines = Arc::new(Mutex::new(Vec::new()));
        let (reader, received) = (process.stdout.take().expect("a pipe"), Arc::clone(&lines));
        std::thread::spawn(move || {
            for line in BufReader::new(reader).lines().map_while(Result::ok) {
                received.lock().expect("lock the mutex").push(line);
            }
        });
        Self { process, lines }
    }

    /// The last matching line.
    fn find(&self, predicate: impl Fn(&str) -> bool) -> String {
        let lines = self.lines.lock().expect("lock the mutex");
        lines.iter().rfind(|line| predicate(line)).expect("a matching line").clone()
    }

    fn has(&self, predicate: impl Fn(&str) -> bool) -> bool {
        self.lines.lock().expect("lock the mutex").iter().any(|line| predicate(line))
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Three nodes that report to [`Broker`] and accept commands from it.
pub fn mqtt_lab() -> Lab {
    let lab = Lab::with_whoami(3);
    for node in 1..=3_u8 {
        lab.configure(node, |text| {
            text + "\n[mqtt]\nurl = \"mqtt://10.67.0.3\"\ncommands = true\n"
        });
    }
    lab.wait_until_ready();
    lab
}

#[tier::core]
fn nodes_report_to_a_broker_across_its_restarts() {
    let lab = mqtt_lab();
    let broker = Broker::start(&lab);
    let listener = Listener::start(&lab);
    for node in 1..=3 {
        let name = format!("\"hostname\":\"board{node}\"");
        lab.wait("each node reports its state", || {
            listener.has(|line| line.contains("/state") && line.contains(&name))
        });
    }
    let online = || {
        let lines = listener.lines.lock().expect("lock the mutex");
        lines.iter().filter(|line| line.ends_with("/availability online")).count()
    };
    lab.wait("all nodes are online", || online() >= 3);
    lab.docker(
        1,
        &["service", "create", "--quiet", "--name", "told", "--network", "host", "whoami"],
    );
    lab.wait("the service is reported", || {
        listener.has(|line| line.contains("\"name\":\"told\"") && line.contains("\"running\":1"))
    });
    let publish = |lab: &Lab, topic: &str, payload: &str, extra: &[&str]| {
        let mut publish = lab.on_node(3, "mosquitto_pub");
        publish.args(["-h", "10.67.0.3", "-t", topic, "-m", payload]).args(extra);
        assert!(publish.status().expect("run the program").success());
    };
    let services = lab.get(1, "/services").expect("a list");
    let id = services[0]["ID"].as_str().expect("an id").to_owned();
    let state = listener.find(|line| line.contains(&id) && line.contains("/state"));
    let replicas = state.split_once("/state").expect("a topic").0.to_owned() + "/set/replicas";
    // The broker replays the retained message to the next leader, which must ignore it.
    publish(&lab, &replicas, "3", &["--retain"]);
    publish(&lab, &replicas, "two", &[]);
    publish(&lab, &replicas, "2", &[]);
    lab.wait("the service is scaled by a message", || {
        listener.has(|line| line.contains("\"name\":\"told\"") && line.contains("\"running\":2"))
    });
    let lost = lab.leader(3).filter(|leader| *leader != 3).unwrap_or(2);
    let name = format!("board{lost}");
    lab.kill(lost);
    lab.wait("the loss is reported", || {
        listener.has(|line| line.contains("board_down") && line.contains(&name))
    });
    lab.wait("the node is reported offline", || {
        listener.has(|line| line.ends_with("/availability offline"))
    });
    lab.start(lost);
    lab.wait_until_ready();
    let service = lab.get(3, "/services/told").expect("a response");
    assert_eq!(service["Spec"]["Mode"]["Replicated"]["Replicas"], 2);

    // Everything is republished to a broker that lost its state.
    drop(listener);
    drop(broker);
    let broker = Broker::start(&lab);
    let listener = Listener::start(&lab);
    lab.wait("everything is republished", || {
        listener.has(|line| line.contains("\"name\":\"told\""))
            && (1..=3).all(|node| {
                listener.has(|line| line.contains(&format!("\"hostname\":\"board{node}\"")))
            })
    });
    drop(listener);
    drop(broker);
}

/// Debian's mosquitto, in place of the official image.
pub(crate) const MOSQUITTO: &str = r"mkdir -p -m 1777 root/bin root/tmp && cp /bin/busybox /usr/sbin/mosquitto /usr/bin/mosquitto_passwd root/bin &&
    ln -s busybox root/bin/sh && cp --parents $(ldd root/bin/mosquitto* | grep -o '\s/[^ ]*' | sort -u) root &&
    tar -c -C root . | docker import - eclipse-mosquitto:2";

#[tier::wide]
fn the_cluster_runs_a_builtin_broker_and_installs_a_newer_image_through_it() {
    let lab = Lab::up(2);
    let mut shell = lab.on_node(1, "sh");
    shell
        .args(["-c", MOSQUITTO])
        .current_dir(lab.directory())
        .env("DOCKER_HOST", lab.docker_host(1));
    assert!(shell.status().is_ok_and(|status| status.success()));
    lab.docker(1, &["tag", "eclipse-mosquitto:2", "web"]);
    let id = lab
        .docker(1, &["service", "create", "--detach", "--name", "web", "--replicas", "0", "web"]);
    let mqtt = "\n[mqtt]\nbroker = 'builtin'\nusername = 'home'\npassword = 'open $esame'\ncommands = true\n";
    (1..=2).for_each(|node| lab.configure(node, |text| text + mqtt));
    let client = |program, extra: &[&str]| {
        all_output(
            &lab.on_node(1, program).args(["-h", "10.67.0.2"]).args(extra).output().expect(program),
        )
    };
    let login = ["-u", "home", "-P", "open $esame"];
    let retained = |topic: &str| {
        client("mosquitto_sub", &[&login[..], &["-v", "-W", "1", "-t", topic]].concat())
    };
    lab.wait("both nodes report", || {
        retained("bramble/board/+/availability").matches("online").count() == 2
    });
    assert!(client("mosquitto_sub", &["-W", "5", "-t", "#"]).contains("not authorised"));
    assert!(!lab.docker(1, &["service", "inspect", "mqtt_broker"]).contains("esame"));

    lab.docker(1, &["create", "--name", "newer", "web", "sh"]);
    let newer = lab.docker(1, &["commit", "--change", "ENV VERSION=2", "newer", "web"]);
    let state = format!("bramble/cluster/+/service/{}/state", id.trim());
    let reports_version =
        |field: &str| retained(&state).contains(&format!("\"{field}_version\":\"{newer:.19}"));
    lab.wait("the update is offered", || reports_version("latest"));
    assert!(!reports_version("installed"));
    let cluster = lab.docker(1, &["info", "--format", "{{.Swarm.Cluster.ID}}"]);
    let install = state.replace('+', cluster.trim()).replace("/state", "/set/update");
    client("mosquitto_pub", &[&login[..], &["-t", &install, "-m", "press"]].concat());
    lab.wait("the update is installed", || reports_version("installed"));
}

#[tier::wide]
fn a_subscriber_that_reconnects_late_learns_that_the_brokers_node_is_lost() {
    let project = Project::new(3);
    let lab = &project.lab;
    project.run(MOSQUITTO);
    project.spread_image("eclipse-mosquitto:2", 3);
    project.run("bramble settings set mqtt.broker=builtin mqtt.username=home mqtt.password=sesame");
    let retained = |node: u8, topic: &str| {
        let mut client = lab.on_node(node, "mosquitto_sub");
        client.args(["-h", &format!("10.67.0.{node}"), "-u", "home", "-P", "sesame"]);
        client.args(["--retained-only", "-C", "1", "-W", "1", "-t", topic]);
        serde_json::from_slice::<serde_json::Value>(&client.output().unwrap().stdout).ok()
    };
    lab.until("the broker has the state", || retained(1, "bramble/cluster/+/state"));
    let lost = lab.running(1, "mqtt_broker")[0];
    let name = format!("board{lost}");
    let id = project.run(&format!("docker node inspect -f {{{{.ID}}}} {name}"));
    let other = lost % 3 + 1;
    lab.kill(lost);
    let loss = lab.until("the loss is among the retained events", || {
        let recent = retained(other, "bramble/cluster/+/events")?;
        recent["events"].as_array()?.iter().find(|event| event["event"] == "board_down").cloned()
    });
    assert_eq!([&loss["board"], &loss["board_id"]], [&name, &id]);
    let state = lab.until("the state", || retained(other, "bramble/cluster/+/state"));
    assert_eq!(state["lost_boards"], serde_json::json!([name]));
}

#[tier::core]
fn the_update_button_restores_the_data_and_withdraws_a_failed_image() {
    let project = Project::new(1);
    let lab = &project.lab;
    let _broker = Broker::on_node(lab, 1, "");
    project.write(
        "compose.yaml",
        "services: {app: {image: app, volumes: ['data:/data'], deploy: {restart_policy: {delay: 100ms}}}}\nvolumes: {data: {}}",
    );
    project.run("docker tag busybox app && bramble stack deploy shop");
    project.run("bramble exec shop_app touch /data/photo");
    project.run("bramble settings set mqtt.url=mqtt://10.67.0.1 mqtt.commands=true");
    let cluster = project.run("docker info --format '{{.Swarm.Cluster.ID}}'");
    let service = project.run("docker service inspect --format '{{.ID}}' shop_app");
    let state = format!("bramble/cluster/{cluster}/service/{service}/state");
    let client = |program: &str, arguments: &[&str]| {
        lab.on_node(1, program).args(["-h", "10.67.0.1"]).args(arguments).output().unwrap()
    };
    let await_state = |text: &str| {
        lab.wait(&format!("the service's state has {text}"), || {
            all_output(&client("mosquitto_sub", &["-C", "1", "-W", "1", "-t", &state]))
                .contains(text)
        });
    };
    let latest_version = || {
        let id = project.run("docker image inspect --format '{{.Id}}' app");
        format!("\"latest_version\":\"{id:.19}")
    };
    let install = |instruction: &str| {
        project.write("app/Dockerfile", &format!("FROM busybox\n{instruction}"));
        project.run("docker build -t app app");
        await_state(&latest_version());
        let button = state.replace("/state", "/set/update");
        assert!(client("mosquitto_pub", &["-t", &button, "-m", "press"]).status.success());
    };
    let original = latest_version();
    await_state(&original);

    install("VOLUME /moved");
    await_state("Not installed: a service could start without its data");

    install("CMD rm -f /data/photo; exit 1");
    project.await_output("bramble operation ls --format '{{.State}}'", "failed");
    project.await_output("bramble exec shop_app ls /data", "photo");
    await_state(&original);
}

#[tier::wide]
fn an_election_leaves_the_builtin_broker_and_a_users_stack_as_they_are() {
    let project = Project::new(1);
    let lab = &project.lab;
    project.run(MOSQUITTO);
    project.write("own.yml", "services: {broker: {image: busybox}}");
    project.run("bramble stack deploy -c own.yml mqtt");
    let mqtt = "\n[mqtt]\nbroker = 'builtin'\nusername = 'home'\npassword = 'first'\n";
    lab.configure(1, |text| text + mqtt);
    project.await_output("docker node inspect board1", "you have a stack named mqtt");
    assert!(project.run("docker service ls").contains("busybox"));

    project.run("bramble stack rm mqtt");
    let stack = || lab.get(1, "/bramble/stacks").unwrap_or_default()[0].clone();
    lab.wait("the broker is a system stack", || stack()["Owner"] == "system");
    project
        .run("docker service update -d --env-add EDITED=1 mqtt_broker && bramble stack stop mqtt");
    project.run("docker tag busybox eclipse-mosquitto:2");
    let spec = "docker service inspect -f '{{json .Spec.TaskTemplate.ContainerSpec}}' mqtt_broker";
    let secret = || lab.get(1, "/secrets/mqtt_login").map(|secret| secret["Version"].clone());
    let (edited, version) = (project.run(spec), secret());
    // The new login shows that the next leader has reviewed the stack.
    lab.configure(1, |text| text.replace("'first'", "'second'"));
    lab.wait("the login changes", || secret().is_some_and(|now| Some(now) != version));
    assert_eq!(project.run(spec), edited);
    assert_eq!(stack()["Stopped"], true);
    project.run("bramble stack start mqtt");
    lab.wait("the broker accepts the new login", || {
        let message = ["-h", "10.67.0.1", "-u", "home", "-P", "second", "-t", "test", "-n"];
        lab.on_node(1, "mosquitto_pub").args(message).output().unwrap().status.success()
    });
}

#[tier::wide]
fn a_standby_reports_the_loss_of_its_manager() {
    let project = Project::new(2);
    let lab = &project.lab;
    let manager = lab.leader(1).expect("a leader");
    let standby = 3 - manager;
    project.await_output(&format!("bramble rehearse --lose board{manager}"), "--force-new-cluster");
    let _broker = Broker::on_node(lab, standby, "");
    project.run(&format!("bramble settings set mqtt.url=mqtt://10.67.0.{standby}"));
    let id = project.run(&format!("docker node inspect -f {{{{.ID}}}} board{standby}"));
    let state = || {
        let mut client = lab.on_node(standby, "mosquitto_sub");
        client.args(["-C", "1", "-W", "1", "-t", &format!("bramble/board/{id}/state")]);
        all_output(&client.output().unwrap())
    };
    let loss = format!("board{standby} cannot reach board{manager}");
    lab.wait("the standby reports", || state().contains("has_problems"));
    assert!(!state().contains("quorum"));
    lab.kill(manager);
    let report =
        lab.until("the loss is reported", || Some(state()).filter(|text| text.contains(&loss)));
    assert!(report.contains("\"has_problems\":true"), "{report}");
    lab.start(manager);
    lab.wait("the problem ends", || {
        let state = state();
        state.contains("has_problems") && !state.contains("quorum")
    });
}
