//! The outage of a single replica during a failover and during an update.

use std::time::{Duration, Instant};

use bramble_tests::figures;

use crate::{
    downloads::Registry,
    prefetch::{await_spare, create_web, push},
    project::Project,
};

fn answers(project: &Project, node: u8) -> bool {
    let mut curl = project.lab.on_node(node, "curl");
    curl.args(["-sf", "-m", "0.2", "--noproxy", "*", "127.0.0.1:8080"]);
    curl.output().unwrap().status.success()
}

#[tier::release]
fn a_large_image_fails_over_without_its_registry() {
    let project = Project::new(3);
    let lab = &project.lab;
    let registry = Registry::attach(lab);
    create_web(&project, &push(&registry, lab, "large", 200_000_000));
    drop(registry);
    let lost = lab.running(1, "web")[0];
    await_spare(&project, lost);

    let started = Instant::now();
    lab.cut(lost);
    lab.wait("the service responds again", || answers(&project, lost % 3 + 1));
    figures::record("failover-large-image", started.elapsed().as_secs_f64(), "s");
}

#[tier::release]
fn a_slow_download_does_not_lengthen_the_outage_of_an_update() {
    let project = Project::new(3);
    let lab = &project.lab;
    let registry = Registry::attach(lab);
    create_web(&project, &push(&registry, lab, "old", 1_000));
    let new = push(&registry, lab, "new", 20_000_000);
    registry.limit_bandwidth("10mbit");

    project.run(&format!("docker service update -d --image {new} web"));
    let (mut responded_at, mut outage) = (Instant::now(), Duration::ZERO);
    lab.wait("the new version responds", || {
        let service = lab.get(1, "/services/web");
        let is_updated = service.is_some_and(|it| it["UpdateStatus"]["State"] == "completed");
        let is_up = answers(&project, 1);
        if is_up {
            outage = outage.max(responded_at.elapsed());
            responded_at = Instant::now();
        }
        is_updated && is_up
    });
    figures::record("update-outage", outage.as_secs_f64(), "s");
}
