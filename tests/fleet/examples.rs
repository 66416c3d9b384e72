//! The dashboards in `examples/`, with the real Node-RED and Prometheus. Run by `tests/run examples`.

use std::{collections::BTreeSet, env, fs};

use serde_json::Value;

use crate::{dashboard::browse, programs::build_image, project::Project, telemetry::MOSQUITTO};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");

fn project() -> Project {
    let project = Project::new(3);
    project.run(&format!("cp -r {EXAMPLES} ."));
    project
}

/// The image that an example names, which a stand-in replaces.
fn image(example: &str, repository: &str) -> String {
    let file = fs::read_to_string(format!("{EXAMPLES}/{example}/compose.yaml")).unwrap();
    file.split_whitespace().find(|word| word.starts_with(repository)).unwrap().to_owned()
}

#[tier::deep]
fn node_red_shows_a_lost_node_whichever_node_it_is() {
    let project = project();
    let lab = &project.lab;
    project.run(MOSQUITTO);
    // The program is mounted, because three copies of its files would take minutes to unpack.
    let node = env::var("BRAMBLE_NODEJS").expect("run `tests/run examples`");
    let prefix = node.trim_end_matches("/bin/node");
    let packages = env::var("BRAMBLE_NODE_RED").expect("run `tests/run examples`");
    let dockerfile = "FROM busybox\nRUN mkdir -m 777 /data\nUSER 1000\nENV HOME=/data\n\
         CMD /node/bin/node /packages/node_modules/node-red/red.js --userDir /data flows.json";
    project.write("image/Dockerfile", dockerfile);
    project.run(&format!("docker build -t {} image", image("node-red", "nodered/")));
    project.spread_image("eclipse-mosquitto:2", 3);
    project.spread_image(&image("node-red", "nodered/"), 3);
    let mounts = format!(
        "'{prefix}:/node:ro', '{packages}:/packages:ro', '/lib:/lib:ro', '/lib64:/lib64:ro'"
    );
    let programs = format!("services: {{node-red: {{volumes: [{mounts}]}}}}");
    project.write("examples/node-red/compose.override.yaml", &programs);
    project.run("bramble settings set mqtt.broker=builtin mqtt.username=bramble 'mqtt.password=open $esame'");
    project.run("MQTT_PASSWORD='open $esame' bramble stack deploy -c examples/node-red node-red");
    let mut roles = BTreeSet::new();
    for lost in 1..=3 {
        let viewer = lost % 3 + 1;
        lab.wait("the page is served", || {
            project.reaches(lost, &format!("http://10.67.0.{viewer}:1880/bramble"))
        });
        for service in ["mqtt_broker", "node-red_node-red"] {
            if lab.until(service, || lab.running(viewer, service).pop()) == lost {
                roles.insert(service);
            }
        }
        browse(lab, "node_red.py", &[("LOST", &lost.to_string())]);
        lab.wait_until_ready();
    }
    assert_eq!(roles.len(), 2, "both programs have lost their node");
}

/// The series that a query returns, through a node's published port.
fn query(project: &Project, node: u8, expression: &str) -> Vec<Value> {
    let mut curl = project.lab.on_node(node, "curl");
    curl.args([
        "-sf",
        "-m",
        "3",
        "--noproxy",
        "*",
        "--data-urlencode",
        &format!("query={expression}"),
    ]);
    let output = curl.arg(format!("http://10.67.0.{node}:9090/api/v1/query")).output().unwrap();
    let response: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    response["data"]["result"].as_array().cloned().unwrap_or_default()
}

#[tier::deep]
fn prometheus_scrapes_every_node_through_a_failover_and_fills_every_panel() {
    let project = project();
    let lab = &project.lab;
    let prometheus = env::var("BRAMBLE_PROMETHEUS").expect("run `tests/run examples`");
    let rest = "RUN mkdir /prometheus && chown nobody /prometheus\nUSER nobody\nVOLUME /prometheus\n\
                ENTRYPOINT [\"/usr/bin/prometheus\"]";
    build_image(&project, &image("monitoring", "prom/"), &prometheus, "", rest);
    project.spread_image(&image("monitoring", "prom/"), 3);
    // No package has Grafana.
    project.run(&format!("docker tag busybox {}", image("monitoring", "grafana/")));
    project.run("examples/monitoring/deploy && examples/monitoring/deploy");
    let notes = "services: {db: {image: busybox, volumes: [data:/data], deploy: {labels: \
                 {bramble.backup: '@daily', bramble.backup.to: 'board1/backups:'}}}}\nvolumes: {data: {}}";
    project.write("notes.yaml", notes);
    project.run("bramble stack deploy -c notes.yaml notes && bramble volume backup notes_data");
    let await_series = |node: u8, expression: &str, count: usize| {
        lab.wait(expression, || query(&project, node, expression).len() >= count);
    };
    await_series(1, "up == 1", 3);
    let dashboard = fs::read(format!("{EXAMPLES}/monitoring/dashboard.json")).unwrap();
    let dashboard: Value = serde_json::from_slice(&dashboard).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let queries = Vec::from_iter(panels.filter_map(|panel| panel["targets"][0]["expr"].as_str()));
    assert!(queries.len() >= 10, "{queries:?}");
    queries.iter().for_each(|expression| await_series(1, expression, 1));
    assert_eq!(
        query(&project, 1, "ALERTS{severity='critical', alertstate='firing'}"),
        [Value::Null; 0]
    );

    let lost = lab.running(1, "monitoring_prometheus")[0];
    let other = lost % 3 + 1;
    lab.kill(lost);
    await_series(other, "up == 1", 2);
    await_series(other, &format!("ALERTS{{alertname='NodeDown', instance='board{lost}'}}"), 1);
    lab.start(lost);
    await_series(other, "up == 1", 3);
}
