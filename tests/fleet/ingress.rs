//! Host names reach their services through Caddy, on every node and after the loss of one.

pub(crate) mod avahi;
mod caddy_image;
pub(crate) mod fixture;
pub(crate) mod http;
mod ports;
mod streams;
mod upstreams;

use self::{
    avahi::Avahi,
    fixture::{FLOATING, Home, PROXY},
    ports::{add_router, check_routes, create_routes},
    streams::Backend,
};
use crate::prefetch::await_spare;

#[tier::wide]
fn names_are_routed_and_announced_through_restarts_and_node_loss() {
    let mut home = Home::new(3);
    add_router(&home);
    // Global tasks are not replaced if a daemon restarts slowly.
    create_routes(&home, "--mode global --constraint node.hostname==board2");
    for node in 1..=3 {
        check_routes(&home, node);
    }
    home.project.refused(
        "docker service create -d -l bramble.ingress=photos.local:80 app",
        "photos.local is already routed to service photos",
    );
    let backend = Backend::new(&home);
    backend.a_websocket_outlives_both_daemons();
    backend.an_upload_of_two_gigabytes_arrives_intact();
    drop(backend);

    let avahi = a_conflict_is_reported_until_the_device_is_renamed(&home);
    a_name_follows_a_failover(&mut home, &avahi);

    let (project, lab) = (&home.project, &home.project.lab);
    let holder = home.floating_ip_holder();
    lab.wait("the name has the floating IP", || avahi.resolve("photos.local") == Some(FLOATING));
    project.run(&format!("docker node update --availability drain board{holder}"));
    lab.wait("the holder is drained", || lab.container_processes(holder).is_empty());
    check_routes(&home, FLOATING);
    home.await_page(holder, "https://bramble.local", "[200]");

    project.run("docker service rm photos");
    lab.wait("the name is withdrawn", || avahi.resolve("photos.local").is_none());
    assert_eq!(avahi.resolve("printer.local"), Some(FLOATING));
}

fn a_conflict_is_reported_until_the_device_is_renamed(home: &Home) -> Avahi {
    const WARNING: &str = "printer.local is already used by the device at 10.67.0.200";
    const WARNINGS: &str =
        "docker node inspect -f {{.Description.Engine.Labels}} board1 board2 board3";
    let printer = Avahi::start(home, "printer");
    home.create("printer", "-l bramble.ingress=printer.local:8000 --replicas 3");
    home.project.await_output(WARNINGS, WARNING);
    drop(printer);
    let laptop = Avahi::start(home, "laptop");
    home.project.lab.wait("the name is announced", || {
        !home.project.run(WARNINGS).contains(WARNING) && laptop.resolve("printer.local").is_some()
    });
    laptop
}

fn a_name_follows_a_failover(home: &mut Home, avahi: &Avahi) {
    let lost = avahi.resolve("photos.local").expect("the name is announced");
    home.project.node = lost % 3 + 1;
    let (project, lab) = (&home.project, &home.project.lab);
    for service in ["photos", "blog"] {
        project.run(&format!(
            "docker service update -d --constraint-rm node.hostname==board2 {service}"
        ));
    }
    await_spare(project, lost);
    lab.cut(lost);
    lab.wait("the name resolves to a live node", || {
        let node = avahi.resolve("photos.local").filter(|node| *node != lost);
        node.is_some_and(|node| home.get(node, "https://photos.local", &[]).contains("photos for"))
    });
    lab.heal(lost);
    lab.wait_until_ready();
    lab.wait("every node runs the proxy", || lab.running(lost, PROXY).len() == 3);
    home.await_page(lost, "https://photos.local", "photos for");
}
