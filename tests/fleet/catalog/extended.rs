//! The catalogue's longer tests.

use std::time::Duration;

use serde_json::{Value, json};

use super::{INSTALL, NOTES, get_icon};
use crate::{app_store::AppStore, http, ingress::fixture::Home, project::Project};

const UPDATE: &str = "bramble stack update notes --monitor 1s";

/// An entry with one service, which has these keys.
fn entry(keys: &str) -> String {
    format!("services: {{app: {{image: busybox, {keys}}}}}\nx-casaos: {{main: app}}")
}

/// The status of an installation through the API, which has none of the CLI's checks.
fn install(project: &Project, name: &str, body: &Value) -> u16 {
    let path = format!("/bramble/apps/test/org.example.{name}/install");
    let socket = project.lab.socket(project.node);
    http::request(&socket, "POST", &path, Some(body), Duration::from_secs(60)).unwrap().status
}

#[tier::deep]
fn each_conversion_rule_yields_a_running_application() {
    let home = Home::new(1);
    let (project, store) = (&home.project, AppStore::start(&home.project.lab));
    for (name, keys) in [
        ("data", "volumes: ['/DATA/AppData/$AppID/config:/config', '/DATA/Media:/media']"),
        ("user", "user: '1234', volumes: ['/DATA/AppData/$AppID:/data']"),
        ("devices", "devices: ['/dev/video99:/dev/video99']"),
        ("keys", "environment: {POSTGRES_USER: postgres, POSTGRES_PASSWORD: postgres}"),
        ("socket", "volumes: ['/var/run/docker.sock:/var/run/docker.sock']"),
    ] {
        store.publish(name, &entry(keys));
    }
    store.publish("notes", NOTES);
    let output = project.run("bramble app show data");
    for text in ["2024-05-06", "Test Store", "All about data.", "/DATA/Media"] {
        assert!(output.contains(text), "{output}");
    }

    project.run(&format!("{INSTALL} data -d --protect --location /DATA/Media=./films"));
    project
        .await_output("bramble exec data_app touch /config/a /media/b && echo written", "written");
    project.run("cd ../1/data/volumes && ls data.config/data/a data.films/data/b");
    let protection = project.lab.get(1, "/bramble/protection").unwrap();
    assert_eq!(protection["Applications"][0]["IsProtected"], true, "{protection}");
    project.run(&format!("{INSTALL} user && bramble exec user_app touch /data/file"));
    assert!(project.run(&format!("{INSTALL} devices 2>&1")).contains("/dev/video99"));

    project.run(&format!("POSTGRES_PASSWORD='a$b \"#c' {INSTALL} keys --set POSTGRES_PASSWORD"));
    let variables = "bramble exec keys_app sh -c 'echo \"$POSTGRES_USER $POSTGRES_PASSWORD\"'";
    assert_eq!(project.run(variables), "postgres a$b \"#c");

    project.refused(&format!("{INSTALL} socket --yes"), "--allow api-socket");
    assert_eq!(install(project, "socket", &json!({})), 409);
    let stale = json!({"Answers": {"Consents": ["api-socket"], "Digest": "other"}});
    assert_eq!(install(project, "socket", &stale), 412);
    project.run(&format!("printf 'y\\nn\\ny\\n' | script -qec '{INSTALL} socket' /dev/null"));
    project.run("bramble exec socket_app test -S /var/run/docker.sock");

    project.run("docker run -d -p 8080:80 busybox");
    for (stack, port) in [("notes", 8081), ("notes-2", 8082)] {
        project.run(&format!("{INSTALL} notes -d"));
        let password = project.run(&format!("bramble app passwords {stack} ADMIN_PASSWORD"));
        home.await_page(1, &format!("http://{stack}.local/key"), &password);
        home.await_page(1, &format!("http://10.67.0.1:{port}/key"), &password);
    }
    let password = project.run("bramble app passwords notes");
    project.run(
        "bramble stack rm notes && docker secret rm $(docker secret ls -q -f name=bramble-app)",
    );
    assert!(project.run(&format!("{INSTALL} notes --dry-run")).contains("notes-3_app"));
    project.refused(&format!("{INSTALL} notes --name notes"), "new passwords would not open");
    project.run(&format!("{INSTALL} notes --name notes --set '{password}'"));

    store.publish("user", &entry("volumes: ['/DATA/AppData/$AppID/other:/srv']"));
    project.run("bramble stack rm user notes");
    assert_eq!(project.run("bramble app passwords notes"), password);
    assert!(project.run(&format!("{INSTALL} user 2>&1")).contains("keeps the removed version"));
    project.run("bramble exec user_app ls /data/file");
}

#[tier::wide]
fn a_new_entry_keeps_edits_and_data_and_is_reverted_if_it_fails() {
    let mut home = Home::new(2);
    home.project.node = 3 - home.project.lab.leader(1).unwrap();
    let (project, store) = (&home.project, AppStore::start(&home.project.lab));
    store.publish("notes", NOTES);
    project
        .run(&format!("{INSTALL} notes && bramble exec notes_app sh -c 'echo kept >/data/note'"));
    assert!(project.run(&format!("{} -I", get_icon("notes"))).contains("sandbox"));
    project.run("bramble stack export notes -o saved && sed -i s/light/dark/ $(find saved -name compose.yaml)");
    project.run("$(find saved -name bramble-deploy.sh)");
    let offered = "bramble stack updates notes --format '{{.AppVersion}}'";
    let state = "bramble exec notes_app sh -c 'echo $RELEASE $THEME $(cat /data/note)'";
    assert_eq!(project.run(offered), "");

    let second =
        NOTES.replace("one", "two").replace("1.0", "2.0").replace("/files:", "/new/files:");
    store.publish("notes", &second);
    assert_eq!(project.run(offered), "2.0");
    assert_eq!(project.run(&format!("{UPDATE} --images-only")), "Stack notes is up to date");
    let plan = project.run(UPDATE);
    assert!(plan.contains("Checkpoint:  notes.files") && plan.contains("RELEASE"), "{plan}");
    assert_eq!(project.run(&format!("{state} && {offered}")), "two dark kept");

    for (old, new, message) in [
        ("    user:", "    cap_add: [NET_ADMIN]\n    user:", "needs your consent"),
        ("/new/files:/data", "/other:/srv", "--allow-mount-changes"),
        ("cd /data;", "rm -f /data/note; exit 1;", "images and data were restored"),
    ] {
        store.publish("notes", &second.replace("2.0", "3.0").replace(old, new));
        project.refused(UPDATE, message);
        assert_eq!(project.run(state), "two dark kept");
    }
    assert_eq!(project.run("bramble app ls --format '{{.Version}}'"), "2.0");

    home.computer.issue_credential(&project.lab, "viewer", &["--read-only"]);
    for (arguments, is_allowed) in [
        ("search", true),
        ("passwords notes", false),
        ("install notes", false),
        ("source rm test", false),
    ] {
        let mut client = home.computer.command(crate::lab::binary().to_str().unwrap());
        client.env("DOCKER_CERT_PATH", home.computer.bundle("viewer"));
        client.args(["-H", "tcp://10.67.0.1:2376", "app"]).args(arguments.split(' '));
        assert_eq!(client.output().unwrap().status.success(), is_allowed, "{arguments}");
    }
}

#[tier::deep]
fn a_bad_entry_or_store_affects_only_itself() {
    let project = Project::new(1);
    let store = AppStore::start(&project.lab);
    let (good, url) = (entry("init: true"), store.url());
    let file = "apps/org.example.good/docker-compose.yml";
    project.write("private.env", "PRIVATE=1");
    let private = project.run("realpath private.env");
    store.publish_with("good", &good, json!({"title": "Good\u{1b}[2J", "icon": "/icon.png"}));
    store.publish_with("mainframe", &good, json!({"architectures": ["s390x"]}));
    store.publish_with("foreign", &good, json!({"compose_url": "http://10.67.0.200:8089/../x"}));
    store.publish_with("moved", &good, json!({"compose_url": format!("/moved/{file}")}));
    store.publish_with("away", &good, json!({"compose_url": format!("/away/{file}")}));
    store.publish_with("slow", &good, json!({"compose_url": "/slow/file"}));
    store.write("slow/file", "#".repeat(100_000));
    store.publish("huge", &"#".repeat(300_000));
    store.publish("invalid", "services: [");
    store.publish("reader", &entry(&format!("env_file: ['{private}']")));

    let version = || project.lab.get(1, "/bramble/cluster").unwrap()["version"].as_u64().unwrap();
    let listing = project.run("bramble app search 2>&1");
    assert!(
        listing.contains("1 for other architectures, 1 invalid") && !listing.contains('\u{1b}'),
        "{listing}"
    );
    for (name, message) in [
        ("mainframe", "that the nodes can run"),
        ("away", "which is another server"),
        ("slow", "within 10 s"),
        ("huge", "larger than 256 KiB"),
        ("invalid", "cannot use the store's entry"),
        ("reader", "cannot read other files"),
        ("good --name 'a b'", "name"),
    ] {
        project.refused(&format!("{INSTALL} {name}"), message);
    }
    assert_eq!(install(&project, "mainframe", &json!({})), 422);
    let before = version();
    project.run(&format!("bramble app search --refresh && {INSTALL} moved --dry-run"));
    assert_eq!(version(), before);

    store.write("icon.png", "<html><svg/></html>");
    assert!(project.run(&get_icon("good")).contains("no valid icon"));
    store.write("icon.png", "<?xml version=\"1.0\"?><svg onload=\"alert(1)\"/>");
    let headers = project.run(&format!("{} -I", get_icon("good")));
    for text in ["image/svg+xml", "sandbox", "attachment", "nosniff"] {
        assert!(headers.contains(text), "{headers}");
    }

    store.write("huge.json", " ".repeat(9 << 20));
    for (arguments, message) in [
        (format!("more {url}/huge.json"), "larger than"),
        (format!("more {url}/absent"), "status 404"),
        (format!("test {url}/moved"), "already exists"),
        (format!("more file://{private}"), "invalid source"),
    ] {
        project.refused(&format!("bramble app source add {arguments}"), message);
    }
    project.run(&format!("cp ../store/www/index.json ../store/www/copy.json && bramble app source add more {url}/copy.json"));
    assert_eq!(project.run("bramble app search -q good"), "test/good\nmore/good");
    store.write("index.json", "<html>");
    assert_eq!(project.run("bramble app search -q good --refresh"), "more/good");
    assert_eq!(project.run("cat ../store/other.log && bramble stack ls -q"), "");
    project.run("bramble app source rm test more");
    assert_eq!(project.run("bramble app source ls -q"), "");
}
