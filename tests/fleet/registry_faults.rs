//! Deployments and updates against a registry that limits, fails and pages its responses.

use std::time::Duration;

use serde_json::json;

use crate::{
    app_store::AppStore, downloads::REGISTRY, http::request, lab::all_output,
    metered_registry::MeteredRegistry, project::Project,
};

const UNATTENDED: &str = "--window 00:00-24:00 --delay 0s";
/// The details of an operation that is still running can contain words such as "failed".
const OPERATION_STATES: &str = "bramble operation ls --format '{{.State}}'";
const STATES: &str = "bramble stack updates --format '{{.State}} {{.NewerTag}} {{.MajorTag}}.'";

/// Writes a Compose file whose services are named after the last part of their repository.
fn compose(project: &Project, images: &[&str]) {
    let mut text = "services:\n".to_owned();
    for image in images {
        let name = image.split(['/', ':']).nth(1).unwrap();
        let policy = "{update_config: {monitor: 1s}, restart_policy: {delay: 100ms}}";
        text += &format!("  {name}: {{image: '{REGISTRY}/{image}', deploy: {policy}}}\n");
    }
    project.write("compose.yaml", &text);
}

fn version(project: &Project, service: &str) -> String {
    project.run(&format!("bramble exec {service} cat /version"))
}

/// Requests an update without a checkpoint, and returns the status.
fn update_directly(project: &Project, stack: &str) -> u16 {
    let path = format!("/bramble/stacks/{stack}/update");
    request(&project.lab.socket(1), "POST", &path, None, Duration::from_secs(60)).unwrap().status
}

/// Checks that a file in `/data` survives the replacement of a service's task.
fn assert_persistent(project: &Project, service: &str) {
    project.run(&format!("bramble exec {service} sh -c 'echo photo >/data/file'"));
    project.run(&format!("bramble service update --force {service}"));
    assert_eq!(project.run(&format!("bramble exec {service} cat /data/file")), "photo");
}

#[tier::wide]
fn each_manifest_is_downloaded_once() {
    let project = Project::new(3);
    let registry = MeteredRegistry::start(&project);
    let images = ["a/web:1", "b/db:1", "c/cache:1"];
    for image in images {
        registry.publish(&format!("{image} --volume /data"));
    }
    compose(&project, &images);
    registry.fail(&json!({"downloads": 6}));
    let downloads = |line: &str| registry.manifest_downloads(|| drop(project.run(line)));
    assert_eq!(downloads("bramble stack deploy shop"), 6);
    let unchanged = "bramble stack diff shop && bramble stack deploy shop && bramble stack updates";
    assert_eq!(downloads(unchanged), 0);

    let leader = project.lab.leader(1).unwrap();
    project.lab.crash(leader);
    project.lab.wait_until_ready();
    project.await_output("bramble exec shop_web cat /repository", "a/web");
    assert_eq!(downloads(unchanged), 0, "a new leader reads the nodes' copies");

    registry.publish("a/web:2");
    compose(&project, &["a/web:2"]);
    let output = project.refused("bramble stack deploy shop", "rate limit");
    assert!(!output.contains("no such image") && !output.contains("Did you mean"), "{output}");
    assert_eq!(version(&project, "shop_web"), "1");
}

#[tier::wide]
fn no_volume_is_temporary_whichever_request_fails() {
    let project = Project::new(1);
    let registry = MeteredRegistry::start(&project);
    for (name, faults) in [
        ("flaky", json!({"every": 3})),
        ("unreadable", json!({"refused": "/blobs/"})),
        ("absent", json!({"refused": "/v2/"})),
    ] {
        let image = format!("{name}/app:1");
        registry.publish(&format!("{image} --volume /data"));
        compose(&project, &[&image]);
        registry.fail(&faults);
        let output = project.run(&format!("bramble stack deploy --detach {name} 2>&1"));
        assert_eq!(output.contains("cannot inspect the image"), name != "flaky", "{output}");
        registry.fail(&json!({"every": 3}));
        project.await_output(
            &format!("bramble exec {name}_app cat /repository"),
            &format!("{name}/app"),
        );
        assert_persistent(&project, &format!("{name}_app"));
        project.run(&format!("bramble stack deploy {name}"));
        assert_eq!(project.run(&format!("bramble exec {name}_app cat /data/file")), "photo");
    }
}

#[tier::wide]
fn a_release_moves_together_or_not_at_all() {
    let project = Project::new(1);
    let registry = MeteredRegistry::start(&project);
    let versions =
        || ["photos_server", "photos_learning"].map(|service| version(&project, service));
    registry.publish("photos/server:v2.7.2");
    registry.publish("photos/learning:v2.7.2-arm --version v2.7.2");
    compose(&project, &["photos/server:v2.7.2", "photos/learning:v2.7.2-arm"]);
    registry.fail(&json!({"every": 3, "padded": "learning"}));
    project.run("bramble stack deploy photos");

    registry.publish("photos/server:v2.7.5");
    assert!(project.run("bramble stack updates").contains("learning:v2.7.5-arm is not published"));
    registry.publish("photos/learning:v2.7.5-arm --version v2.7.5");
    registry.fail(&json!({"refused": "learning"}));
    project.run(&format!("bramble stack auto-update photos {UNATTENDED}"));
    assert_eq!(project.run(STATES), "unknown  .\nunknown  .");
    project.refused("bramble stack update photos --tag server=v2.7.5", "failed to look up");
    compose(&project, &["photos/server:v2.7.5", "photos/learning:v2.7.5-arm"]);
    project.refused("bramble stack deploy photos", "must be updated together");
    assert_eq!(versions(), ["v2.7.2"; 2]);

    registry.fail(&json!({"every": 3, "padded": "learning"}));
    project.await_output(OPERATION_STATES, "succeeded");
    assert_eq!(versions(), ["v2.7.5"; 2]);

    project.run("bramble stack auto-update photos --off");
    registry.publish("photos/server:v3.0.0");
    project.refused("bramble stack update photos --tag server=v3.0.0", "is not published");
    let held = "--tag server=v3.0.0 --tag photos_learning=v2.7.5-arm --dry-run";
    let plan = project.run(&format!("bramble stack update photos {held} 2>&1"));
    assert!(plan.contains("server:v3.0.0") && !plan.contains("learning:v3"), "{plan}");
    registry.publish("photos/learning:v3.0.0-arm --version v3.0.0");
    project.run("bramble stack update photos --tag server=v3.0.0");
    assert_eq!(versions(), ["v3.0.0"; 2]);
}

#[tier::wide]
fn a_long_list_is_read_to_its_end_and_old_builds_are_not_offered() {
    let project = Project::new(1);
    let registry = MeteredRegistry::start(&project);
    for release in [
        "14.3.9 --year 2021",
        "20.04.1 --year 2021",
        "5.1.2",
        "5.9.0 --year 2024",
        "5.2.0",
        "6.0.0",
    ] {
        registry.publish(&format!("media/torrents:{release}"));
    }
    compose(&project, &["media/torrents:5.1.2"]);
    project.run("bramble stack deploy media");
    registry.fail(&json!({"every": 3, "padded": "torrents"}));
    let requests = registry.requests_of(|| {
        project.lab.wait("the list is complete", || {
            let states = project.run(STATES);
            assert!(["unknown  .", "current 5.2.0 6.0.0."].contains(&&*states), "{states}");
            states.starts_with("current")
        });
    });
    let pages = requests.iter().filter(|line| line.contains("/tags/")).count();
    assert!(pages < 400, "201 pages took {pages} requests");
    let plan = project.run("bramble stack update media --tag torrents=20.04.1 --dry-run 2>&1");
    assert!(plan.contains("was built before the running image"), "{plan}");
}

#[tier::wide]
fn a_lost_task_keeps_its_image_while_the_registry_is_down() {
    let project = Project::new(1);
    let registry = MeteredRegistry::start(&project);
    registry.publish("home/app:1 --volume /data");
    registry.publish("home/app:2 --volume /data --volume /media");
    compose(&project, &["home/app:1"]);
    project.run("bramble stack deploy home && bramble exec home_app touch /data/old");
    registry.fail(&json!({"refused": "/v2/"}));
    compose(&project, &["home/app:2"]);
    project.run("bramble stack deploy --detach home");
    project.lab.kill(1);
    project.lab.start(1);
    project.await_output("bramble exec home_app cat /version /repository", "1home/app");
    project.run("bramble exec home_app ls /data/old");

    registry.recover();
    project.await_output("bramble exec home_app cat /version /repository", "2home/app");
    project
        .run("bramble exec home_app touch /media/film && bramble service update --force home_app");
    project.run("bramble exec home_app ls /data/old /media/film");
}

#[tier::wide]
fn no_service_of_a_stack_starts_its_new_version_before_all_images_have_arrived() {
    let project = Project::new(1);
    let registry = MeteredRegistry::start(&project);
    let define = |version: &str| {
        let service = |name: &str, rest: &str, keys: &str| {
            registry.publish(&format!("{name}/app:{version}"));
            let command = format!("[sh, -c, 'echo {name}$$(cat /version) >>/data/log; {rest}']");
            format!(
                "  {name}: {{image: '{REGISTRY}/{name}/app:{version}', command: {command}, volumes: ['data:/data'], {keys}}}\n"
            )
        };
        let services = [
            service("migrate", "true", "restart: 'no'"),
            service(
                "web",
                "sleep 1d",
                "depends_on: {migrate: {condition: service_completed_successfully}}",
            ),
            service("worker", "sleep 1d", "depends_on: [web]"),
        ];
        project.write(
            "compose.yaml",
            &format!("services:\n{}volumes: {{data: {{}}}}", services.concat()),
        );
    };
    let log = || project.run("cat ../1/data/volumes/shop_data/data/log");
    // `worker` starts once `web` has a process, which may not have written its line yet.
    let assert_starts = |version: &str| {
        let lines = || {
            Vec::from_iter(log().lines().filter(|line| line.contains(version)).map(str::to_owned))
        };
        let mut started = project
            .lab
            .until("the stack is updated", || Some(lines()).filter(|lines| lines.len() >= 3));
        started[1..].sort();
        assert_eq!(started, ["migrate", "web", "worker"].map(|name| format!("{name}{version}")));
    };
    define("1");
    project.run("bramble stack deploy shop");
    define("2");
    registry.fail(&json!({"refused": "web/app/blobs"}));
    project.run("bramble stack deploy --detach shop");
    project.await_output("docker image ls --format {{.Repository}}:{{.Tag}}", "worker/app:2");
    project.run("docker kill $(docker ps -q)");
    project.lab.wait("both services restart", || log().lines().count() == 5);
    assert!(!log().contains('2'), "{}", log());

    registry.recover();
    assert_starts("2");
    assert_eq!(log().lines().count(), 8, "{}", log());

    // The rollback of any one service holds the others, also once all images have arrived.
    for (version, service) in [("3", "web"), ("4", "worker"), ("5", "migrate")] {
        define(version);
        registry.fail(&json!({"refused": "web/app/blobs"}));
        project.run("bramble stack deploy --detach shop");
        let images = "docker image ls --format {{.Repository}}:{{.Tag}}";
        project.await_output(images, &format!("worker/app:{version}"));
        project.run(&format!("bramble service rollback --detach shop_{service}"));
        registry.recover();
        project.run(&format!("docker pull {REGISTRY}/web/app:{version}"));
        project.await_output("bramble problems || true", "was rolled back before it ran");
        assert!(!log().contains(version), "{}", log());

        project.run("bramble stack deploy shop");
        assert_starts(version);
    }
}

#[tier::wide]
fn a_volume_that_is_added_after_the_pull_does_not_cancel_the_rollback() {
    let project = Project::new(1);
    let registry = MeteredRegistry::start(&project);
    registry.publish("home/app:1");
    registry.publish("home/app:2 --volume /cache");
    compose(&project, &["home/app:1"]);
    project.run("bramble stack deploy home");
    project.write(
        "compose.yaml",
        &format!("services: {{app: {{image: '{REGISTRY}/home/app:2', command: [cat, /absent]}}}}"),
    );
    registry.fail(&json!({"refused": "/blobs/"}));
    assert!(
        project
            .run("bramble stack deploy --detach --rollback home 2>&1")
            .contains("cannot inspect")
    );
    registry.recover();
    project.await_output(OPERATION_STATES, "failed");
    assert_eq!(version(&project, "home_app"), "1");
}

#[tier::wide]
fn a_moving_tag_waits_until_all_images_have_the_same_version() {
    let project = Project::new(1);
    let registry = MeteredRegistry::start(&project);
    let publish = |name: &str, version: &str| {
        registry.publish(&format!("photos/{name}:latest --version {version}"))
    };
    let versions =
        || ["photos_server", "photos_learning"].map(|service| version(&project, service));
    publish("server", "1.0.0");
    publish("learning", "1.0.0");
    compose(&project, &["photos/server:latest", "photos/learning:latest"]);
    project.run("bramble stack deploy photos");
    publish("server", "1.2.0");
    for faults in [json!({"refused": "/blobs/"}), json!({})] {
        registry.fail(&faults);
        for options in ["--service server --allow-mount-changes", "-c compose.yaml"] {
            project.refused(&format!("bramble stack update photos {options}"), "different");
        }
        assert_eq!(update_directly(&project, "photos"), 409);
    }
    publish("learning", "1.1.0");
    project.run(&format!("bramble stack auto-update photos {UNATTENDED}"));
    assert!(
        project.run("bramble stack updates").contains("not installed unattended: the other images")
    );
    project.run("bramble stack auto-update photos --off");
    assert_eq!(versions(), ["1.0.0"; 2]);
    publish("learning", "1.2.0");
    project.run("bramble stack update photos --service server");
    assert_eq!(versions(), ["1.2.0"; 2]);

    publish("server", "1.3.0 --volume /data");
    publish("learning", "1.3.0");
    assert_eq!(update_directly(&project, "photos"), 200);
    project.await_output("bramble exec photos_server cat /version", "1.3.0");
    assert_persistent(&project, "photos_server");
}

#[tier::wide]
fn a_release_in_a_swarm_stack_waits_for_all_of_its_images() {
    let project = Project::new(1);
    let registry = MeteredRegistry::start(&project);
    let images = ["photos/server:latest", "photos/learning:latest"];
    let publish =
        |version| images.map(|image| registry.publish(&format!("{image} --version {version}")));
    publish("1.0.0");
    compose(&project, &images);
    project.run("docker stack deploy --detach=false -c compose.yaml photos");
    publish("1.1.0");
    // The plan reads the configurations, so that only the layers fail.
    project.run("bramble stack update photos --dry-run");
    registry.fail(&json!({"refused": "learning/blobs"}));
    assert_eq!(update_directly(&project, "photos"), 200);
    let status = "docker service inspect --format '{{.UpdateStatus.Message}}' photos_server";
    project.await_output(status, "photos/learning");
    assert_eq!(version(&project, "photos_server"), "1.0.0");
    assert_eq!(project.run(STATES), "outdated  .\noutdated  .");
    project.refused("bramble stack update photos", "an earlier update has not finished");

    registry.recover();
    for service in ["photos_server", "photos_learning"] {
        project.await_output(&format!("bramble exec {service} cat /version"), "1.1.0");
    }
}

#[tier::wide]
fn a_pinned_entry_is_updated_unattended_within_its_major_version() {
    let project = Project::new(1);
    let registry = MeteredRegistry::start(&project);
    let store = AppStore::start(&project.lab);
    let publish = |tag: &str| {
        let digest = registry.publish(&format!("notes/app:{tag}"));
        let app = format!(
            "{{image: '{REGISTRY}/notes/app:{tag}@{digest}', volumes: ['/DATA/AppData/notes/files:/data']}}"
        );
        store.publish(
            "notes",
            &format!("name: notes\nservices:\n  app: {app}\nx-casaos: {{main: app}}\n"),
        );
    };
    publish("1.0.0");
    project.run("bramble app install notes && bramble exec notes_app touch /data/note");
    publish("2.0.0");
    project.run(&format!("bramble stack auto-update notes {UNATTENDED}"));
    project.await_output(
        "bramble stack updates",
        "not installed unattended: it is another major version",
    );
    assert!(!all_output(&project.shell("bramble problems")).contains("never updated"));

    publish("1.1.0");
    registry.fail(&json!({"every": 3}));
    project.run("bramble stack auto-update notes --window 00:00-24:00 --delay 1s");
    project.await_output(OPERATION_STATES, "succeeded");
    assert_eq!(project.run("bramble exec notes_app cat /version /data/note"), "1.1.0");
    assert!(project.run("bramble stack export notes").contains("app:1.1.0@sha256:"));
}
