//! Entries of the real stores run their real programs. The steps are in `tests/real_apps/main.py`.

use crate::{computer::Computer, ingress::fixture::prepare, lab::Lab};

/// The client computer stands in for Docker Hub.
const MIRROR: &str = "
[images]
mirrors = ['http://10.67.0.200:5000']
insecure_registries = ['10.67.0.200:5000']
";

#[tier::deep]
fn ihatemoney_keeps_its_bills_in_mariadb() {
    install_update_and_restore("ihatemoney");
}

#[tier::deep]
fn mailpit_keeps_its_mail_and_an_edited_compose_file() {
    install_update_and_restore("mailpit");
}

#[tier::deep]
fn node_red_keeps_its_flows_without_root() {
    install_update_and_restore("nodered");
}

#[tier::deep]
fn ntfy_keeps_its_messages_and_an_uploaded_configuration() {
    install_update_and_restore("ntfysh");
}

#[tier::deep]
fn transmission_keeps_its_torrents_and_a_generated_password() {
    install_update_and_restore("transmission");
}

fn install_update_and_restore(application: &str) {
    let lab = Lab::up(1);
    lab.configure(1, |text| text + MIRROR);
    lab.wait_until_ready();
    prepare(&lab);
    // The script mounts a directory for its own Avahi, and its servers end with its PID namespace.
    let mut script = Computer::attach(&lab).command("unshare");
    script.args(["--pid", "--kill-child", "--mount-proc", "/usr/bin/python3", "-Bu"]);
    script.args([concat!(env!("CARGO_MANIFEST_DIR"), "/real_apps/main.py"), application]);
    script.current_dir(lab.directory()).env("DOCKER_HOST", lab.docker_host(1));
    assert!(script.status().unwrap().success(), "{application} failed");
}
