//! Plans and deploys a Compose project through the API, as the dashboard does.

use std::process::Command;

use serde_json::{Value, json};

use crate::{lab::Lab, network_faults::with_busybox};

const COMPOSE: &str = "
services:
  web:
    image: busybox
    entrypoint: [/begin.sh]
    volumes: ['./begin.sh:/begin.sh', './conf/site.conf:/etc/site.conf:ro']
";
/// `#!/bin/sh`, then `cat /etc/site.conf; exec sleep 9999`.
const BEGIN: &str = "IyEvYmluL3NoCmNhdCAvZXRjL3NpdGUuY29uZjsgZXhlYyBzbGVlcCA5OTk5Cg==";
/// `listen here`
const SITE: &str = "bGlzdGVuIGhlcmUK";

/// Posts JSON to the second node.
fn post(lab: &Lab, path: &str, body: &Value) -> Value {
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--header", "Content-Type: application/json", "--data-binary"]);
    curl.arg(body.to_string()).arg("--unix-socket").arg(lab.socket(2));
    let output = curl.arg(format!("http://board{path}")).output().expect("curl is installed");
    serde_json::from_slice(&output.stdout).expect("JSON")
}

#[tier::wide]
fn a_stack_that_a_dashboard_sends_is_planned_first_and_runs_with_its_files() {
    let lab = with_busybox(2);
    let mut body = json!({"Compose": COMPOSE, "Files": {"begin.sh": BEGIN}});
    let refused = post(&lab, "/bramble/stacks/shop", &body);
    assert!(refused.to_string().contains("./conf/site.conf was not found"), "{refused}");
    body["Files"]["conf/site.conf"] = SITE.into();
    let planned = post(&lab, "/bramble/stacks/shop?dry-run=1", &body);
    assert_eq!(planned["Changes"][1]["Name"], "shop_conf-site.conf", "{planned}");
    assert_eq!(planned["Changes"].as_array().map(Vec::len), Some(3), "{planned}");
    let deployed = post(&lab, "/bramble/stacks/shop", &body);
    assert_eq!(deployed["Changes"], planned["Changes"]);
    lab.wait("the service reads the uploaded file", || {
        lab.docker(1, &["service", "logs", "--raw", "shop_web"]).contains("listen here")
    });
    let again = post(&lab, "/bramble/stacks/shop", &body);
    assert_eq!(again["Changes"], json!([]), "{again}");
    body["Compose"] = "services: {web: {image: busybox, ports: [x]}}".into();
    let refused = post(&lab, "/bramble/stacks/shop", &body);
    let message = refused["message"].as_str().unwrap_or_default();
    assert!(message.starts_with("compose.yaml:1: services.web.ports: "), "{message}");
}
