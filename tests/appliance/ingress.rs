//! Ingress on the appliance's kernel. The machine is a PC, because the Caddy is this host's.

#[path = "../fleet/ingress/caddy_image.rs"]
mod caddy_image;

use crate::{
    busybox,
    command::{all_output, test_input},
    computer::Computer,
    machine::{API_READY, BOOT, Machine, Model, Settings},
    segment::Segment,
};

#[tier::deep]
fn a_route_and_the_dashboard_share_the_web_ports_of_an_appliance() {
    let segment = Segment::new();
    let mut node = Machine::with(&segment, 1, Settings { model: Model::Pc, ..Settings::default() });
    node.boot().wait_for(API_READY, BOOT * 3);
    let computer = Computer::new(&segment);
    computer.claim_and_log_in("https://bramble.local");
    let host = format!("tcp://{}:2376", node.address());
    let run = |program: &str, arguments: &[&str]| {
        let output = computer.run(program, &[&["-H", &host], arguments].concat());
        assert!(output.status.success(), "{arguments:?}: {}", all_output(&output));
    };
    let [application, proxy] = ["app.tar", "caddy.tar"].map(|name| computer.directory.join(name));
    busybox::write_image(Model::Pc, &[], &application);
    caddy_image::write(&proxy);
    computer.wait("the credentials are accepted", || {
        computer.run("docker", &["-H", &host, "node", "ls"]).status.success()
    });
    for archive in [application, proxy] {
        run("docker", &["load", "-i", archive.to_str().unwrap()]);
    }
    let bramble = test_input("BRAMBLE_BINARY");
    run(bramble.to_str().unwrap(), &["ingress", "config", "--image", caddy_image::NAME]);
    let create = ["service", "create", "-d", "--name=app", "-l", "bramble.ingress=app.local:8000"];
    let script = "echo routed > /tmp/index.html; exec httpd -f -p 8000 -h /tmp";
    run("docker", &[&create[..], &[busybox::IMAGE, "sh", "-c", script]].concat());
    computer
        .wait("the route responds", || computer.browse("http://app.local", &[]).1 == "routed\n");
    let await_dashboard = |is_proxied: bool| {
        computer.wait(&format!("the dashboard responds; proxied: {is_proxied}"), || {
            let (_, page) = computer.browse("https://bramble.local", &["--include"]);
            page.contains(r#"id="sign-in""#) && page.contains("Caddy") == is_proxied
        });
    };
    await_dashboard(true);
    run("docker", &["service", "rm", "app"]);
    await_dashboard(false);
}
