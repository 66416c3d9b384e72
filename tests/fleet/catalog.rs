//! Applications from a store of our own: installation, conversion, updates and bad input.

mod extended;

use crate::{
    app_store::AppStore, computer::Computer, ingress::fixture::Home, lab::all_output,
    project::Project,
};

const INSTALL: &str = "bramble app install";
/// A web server that is not root. Like a database, it accepts only its first password.
const NOTES: &str = r#"name: notes
services:
  app:
    image: busybox
    user: "1234"
    command: [sh, -c, 'cd /data; [ -f key ] || echo "$$ADMIN_PASSWORD" >key; grep -qxF -e "$$ADMIN_PASSWORD" key && exec httpd -f -p 8000']
    environment:
      ADMIN_PASSWORD: changeme
      RELEASE: one
      THEME: light
    ports: ["8080:8000"]
    volumes: ["/DATA/AppData/$AppID/files:/data"]
x-casaos: {main: app, port_map: "8080", version: "1.0"}
"#;

#[tier::core]
fn an_application_is_installed_opened_by_name_and_reinstalled_with_its_password() {
    let home = Home::new(1);
    let (project, store) = (&home.project, AppStore::start(&home.project.lab));
    store.publish("notes", NOTES);
    project.run("bramble app ls && bramble app source ls && bramble stack updates");
    assert_eq!(store.requests(), 0);
    assert_eq!(project.run("bramble app search -q NOTES"), "test/notes");
    assert!(project.run(&format!("{INSTALL} notes --dry-run")).contains("notes_app"));
    assert_eq!(project.run("bramble stack ls -q && bramble config ls -q"), "");

    let output = project.run(&format!("{INSTALL} notes 2>&1"));
    let password = project.run("bramble app passwords notes ADMIN_PASSWORD");
    assert!(output.contains("http://notes.local") && !output.contains(&password), "{output}");
    assert!(password.len() >= 16 && !project.lab.diagnostics().contains(&password));
    home.await_page(1, "http://notes.local/key", &password);
    project.refused(&format!("{INSTALL} notes --name notes"), "already exists");

    project.run("bramble exec notes_app cp /data/key /data/old && bramble app uninstall notes");
    project.refused("bramble app uninstall notes", "no application `notes` is installed");
    assert_eq!(project.run("bramble config ls -q"), "");
    project.run("docker service create -d --name other -p 8080:80 busybox");
    project.run(&format!("{INSTALL} notes"));
    assert_eq!(project.run("bramble app passwords notes ADMIN_PASSWORD"), password);
    assert_eq!(project.run("docker secret ls -q --filter name=bramble-app"), "");
    home.await_page(1, "http://notes.local/old", &password);

    project.run("bramble settings set time.zone=Asia/Tokyo");
    project.run("bramble stack update notes --monitor 1s");
    assert!(project.run("docker service inspect notes_app").contains("TZ=Asia/Tokyo"));

    project.run("bramble exec notes_app rm /data/key && docker stack rm notes");
    let output = project.run(&format!("{INSTALL} notes --set ADMIN_PASSWORD=new --yes 2>&1"));
    let recovery = "bramble app passwords notes ADMIN_PASSWORD_PREVIOUS";
    assert!(output.contains(recovery) && !output.contains(&password), "{output}");
    assert_eq!(project.run(recovery), password);

    drop(store);
    project.refused("bramble app search --refresh", "cannot be reached");
    project.run(&format!(
        "{} | cmp - ../store/www/apps/org.example.notes/icon.png",
        get_icon("notes")
    ));
    assert_eq!(project.run("bramble stack update notes"), "Stack notes is up to date");
}

#[tier::wide]
fn a_search_reads_descriptions_and_names_those_that_it_could_not() {
    let project = Project::new(1);
    let store = AppStore::start(&project.lab);
    for name in ["album", "broken", "immich", "photoview"] {
        store.publish(name, NOTES);
    }
    store.write("apps/org.example.album/meta.json", r#"{"description": "Shows each photo."}"#);
    store.write("apps/org.example.broken/meta.json", "{");
    let found = project.run("bramble app search -q photo 2>warnings");
    assert_eq!(found, "test/immich\ntest/photoview\ntest/album");
    assert!(
        project.run("cat warnings").contains("descriptions of 1 entries could not be searched")
    );
    let requests = store.requests();
    assert_eq!(project.run("bramble app search -q shows"), "test/album");
    assert_eq!(store.requests(), requests);
}

#[tier::wide]
fn an_installation_prints_the_user_name_and_neither_the_default_nor_the_new_password() {
    let project = Project::new(1);
    let store = AppStore::start(&project.lab);
    store.publish("memos", &NOTES.replace("THEME: light", "ADMIN_USER: keeper"));
    let details = r#"{"tips": {"before_install": "Default password: `changeme`"}}"#;
    store.write("apps/org.example.memos/meta.json", details);
    let output = project.run(&format!("{INSTALL} memos 2>&1"));
    let password = project.run("bramble app passwords memos ADMIN_PASSWORD");
    for expected in ["password: `[ADMIN_PASSWORD]`", "for ADMIN_PASSWORD: keeper", "First steps:"] {
        assert!(output.contains(expected), "{output}");
    }
    assert!(!output.contains("changeme") && !output.contains(&password), "{output}");
}

#[tier::wide]
fn the_daily_check_is_off_by_default_and_never_calls_an_unchecked_application_current() {
    let project = Project::new(1);
    let store = AppStore::start(&project.lab);
    store.publish("notes", NOTES);
    project.run(&format!("{INSTALL} notes"));
    store.publish("notes", &NOTES.replace(r#""1.0""#, r#""2.0""#).replace("one", "two"));
    let results = "curl -s --noproxy '*' --unix-socket ${DOCKER_HOST#unix://} localhost/bramble/app-updates \
        | jq -c '[.IsAutomatic, (.Applications[] | .State, .Versions)]'";
    assert_eq!(project.run(results), "[false]");

    project.run("bramble settings set apps.check-updates=true");
    project.await_output(results, r#"[true,"outdated",["2.0"]]"#);
    assert!(project.run("bramble app ls").contains("1.0"));
    project.run("bramble settings set apps.check-updates=");
    project.run("bramble stack update notes --monitor 1s");
    assert_eq!(project.run(results), "[false]");

    drop(store);
    project.run("bramble stack updates");
    assert_eq!(project.run(results), r#"[false,"unknown",[]]"#);
}

/// Node 2 is not the leader, and has to ask it for the passwords.
#[tier::wide]
fn read_only_credentials_see_neither_passwords_nor_mounted_files() {
    let project = Project::new(2);
    let store = AppStore::start(&project.lab);
    store.publish("notes", NOTES);
    project.run(&format!("{INSTALL} notes"));
    let password = project.run("bramble app passwords notes ADMIN_PASSWORD");
    let compose = "services:\n  web: {image: busybox, volumes: ['./certs:/certs:ro']}\n";
    project.write("private/compose.yaml", compose);
    project.write("private/certs/key.pem", "private key");
    project.run("cd private && bramble stack deploy private");

    let computer = Computer::attach(&project.lab);
    computer.issue_credential(&project.lab, "guest", &["--read-only"]);
    let task = project.run("docker service ps -q --no-trunc notes_app | head -1");
    let container = project.run(&format!(
        "docker inspect --type task -f '{{{{.Status.ContainerStatus.ContainerID}}}}' {task}"
    ));
    let image = project.run(
        "docker service inspect private_web | grep bramble.content | grep -o 'sha256:[0-9a-f]*' | head -1",
    );
    let layer =
        project.run(&format!("docker image inspect -f '{{{{index .RootFS.Layers 0}}}}' {image}"));
    for node in 1..=2 {
        project.lab.wait("the node accepts the guest", || computer.is_authorized(node, "guest"));
        let docker = |arguments: &[&str]| computer.try_docker(node, "guest", arguments);
        for object in ["notes_app", task.as_str(), container.as_str()] {
            let output = all_output(&docker(&["inspect", object]));
            assert!(output.contains("THEME=light") && !output.contains(&password), "{output}");
        }
        assert!(docker(&["save", "busybox"]).status.success());
        let output = all_output(&docker(&["save", image.as_str()]));
        assert!(output.contains("holds a stack's files"), "{output}");

        let bundle = computer.bundle("guest");
        let mut curl = computer.command("curl");
        curl.args(["--silent", "--insecure", "--noproxy", "*"]);
        curl.arg("--cert").arg(bundle.join("cert.pem")).arg("--key").arg(bundle.join("key.pem"));
        curl.arg(format!("https://10.67.0.{node}:5000/v2/busybox/blobs/{layer}"));
        let output = all_output(&curl.output().expect("curl is installed"));
        assert!(output.contains("holds a stack's files"), "{output}");
    }
}

/// The command that downloads an icon.
fn get_icon(name: &str) -> String {
    format!(
        "curl -s --noproxy '*' --unix-socket ${{DOCKER_HOST#unix://}} localhost/bramble/apps/test/org.example.{name}/icon"
    )
}
