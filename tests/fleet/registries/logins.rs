//! Stored registry logins, against Debian's registry.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Child, Stdio},
};

use bramble_images::{FileContent, ImageBuilder};
use bramble_tests::registry;

use crate::project::Project;

/// A password of the user `me`, and its bcrypt hash.
type Password = (&'static str, &'static str);

const FIRST: Password =
    ("firstword", "$2y$05$bramblebramblebrambleO/PdkMReoW5hiBu.L98vpxioIBUeZHj2");
const SECOND: Password =
    ("secondword", "$2y$05$bramblebramblebrambleOFS.mAU5tnzWUt4syrd4Gq6hsrVjKIzu");
const IDLE: &str = "command: busybox sleep 1d, stop_signal: SIGKILL";
const CURL: &str = "curl -s --fail-with-body --unix-socket ${DOCKER_HOST#unix://} -H Content-Type:application/json";

/// A registry on one port of each node's loopback interface.
struct Registry {
    address: String,
    directory: PathBuf,
    password: &'static str,
    servers: Vec<Child>,
}

impl Registry {
    fn start(project: &Project, port: u16, password: Password) -> Self {
        let (lab, address) = (&project.lab, format!("127.0.0.1:{port}"));
        let directory = lab.directory().join(format!("registry-{port}"));
        fs::create_dir_all(&directory).unwrap();
        let auth = format!(
            "auth:\n  htpasswd:\n    realm: lab\n    path: {}/users\n",
            directory.display()
        );
        let config = registry::configure(&directory, &address, &auth);
        let log = File::create(directory.join("log")).unwrap();
        let mut registry = Self { address, directory, password: "", servers: Vec::new() };
        registry.set_password(password);
        for node in 1..=lab.nodes {
            let mut server = lab.on_node(node, "docker-registry");
            server.arg("serve").arg(&config).stdout(Stdio::null()).stderr(log.try_clone().unwrap());
            registry.servers.push(server.spawn().unwrap());
            lab.wait("the registry listens", || {
                let mut curl = lab.on_node(node, "curl");
                curl.args(["--noproxy", "*", &registry.address]).output().unwrap().status.success()
            });
        }
        registry
    }

    fn set_password(&mut self, (password, hash): Password) {
        fs::write(self.directory.join("users"), format!("me:{hash}\n")).unwrap();
        self.password = password;
    }

    /// Publishes an image with `version` in `/version`, without the cluster, which must pull it.
    fn publish(&self, project: &Project, name: &str, version: &str) {
        let Self { address, password, .. } = self;
        let (file, archive) = (self.directory.join("version"), self.directory.join("image.tar"));
        fs::write(&file, version).unwrap();
        ImageBuilder::new()
            .file("bin/busybox", FileContent::Copy("/usr/bin/busybox".into()), 0o755)
            .file("version", FileContent::Copy(file), 0o644)
            .write_archive(&name.parse().unwrap(), File::create(&archive).unwrap())
            .unwrap();
        let mut copy = project.lab.on_node(1, "skopeo");
        copy.args(["--insecure-policy", "copy", "--quiet", "--dest-tls-verify=false"]);
        copy.arg(format!("--dest-creds=me:{password}"));
        copy.arg(format!("oci-archive:{}", archive.display()));
        assert!(copy.arg(format!("docker://{address}/{name}")).status().unwrap().success());
    }

    fn log_in(&self, project: &Project) {
        let Self { address, password, .. } = self;
        project.run(&format!(
            "echo {password} | bramble registry login -u me --password-stdin {address}"
        ));
    }

    fn saw_wrong_password(&self) -> bool {
        fs::read_to_string(self.directory.join("log"))
            .unwrap()
            .contains("error authenticating user")
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}

#[tier::wide]
fn a_worker_pulls_and_builds_from_two_registries() {
    let mut project = Project::new(2);
    let (one, two) =
        (Registry::start(&project, 5001, FIRST), Registry::start(&project, 5002, SECOND));
    for (registry, name) in [(&one, "web"), (&two, "db"), (&one, "tool"), (&two, "parent")] {
        registry.publish(&project, name, name);
    }
    project.node = 3 - project.lab.leader(1).unwrap();
    let placement =
        format!("deploy: {{placement: {{constraints: [node.hostname==board{}]}}}}", project.node);
    let service = |port, name| {
        format!("  {name}: {{image: '127.0.0.1:{port}/{name}', {IDLE}, {placement}}}\n")
    };
    project
        .write("app.yaml", &format!("services:\n{}{}", service(5001, "web"), service(5002, "db")));
    let deploy = "bramble stack deploy --detach -c app.yaml app";
    one.log_in(&project);
    project.refused(deploy, "bramble registry login 127.0.0.1:5002");
    two.log_in(&project);
    assert_eq!(project.run("docker run --rm 127.0.0.1:5001/tool busybox cat /version"), "tool");
    project.write("child/Dockerfile", "FROM 127.0.0.1:5002/parent\nCOPY Dockerfile /");
    project.run("docker build child");
    project.run(deploy);
    project.await_output("bramble exec app_web busybox cat /version", "web");
    project.await_output("bramble exec app_db busybox cat /version", "db");
    assert!(!one.saw_wrong_password() && !two.saw_wrong_password());

    let listing =
        project.run("bramble registry ls --format '{{.Registry}} {{.Username}} {{.Services}}'");
    assert_eq!(listing, "127.0.0.1:5001 me app_web\n127.0.0.1:5002 me app_db");
    let output = project.run(&format!(
        "set -e; {CURL} localhost/bramble/registries; docker service inspect app_web app_db
         bramble doctor --output bundle.tar.gz || true; tar -xzOf bundle.tar.gz"
    )) + &project.lab.diagnostics();
    assert!(!output.contains(FIRST.0) && !output.contains(SECOND.0));
    let internal = format!("{CURL} -d '\"127.0.0.1:5001\"' localhost/bramble/registry-credentials");
    project.refused(&internal, "only nodes");
    project.run("bramble registry logout http://127.0.0.1:5001/");
    project.refused("docker pull 127.0.0.1:5001/tool", "denied");
    project.refused("bramble registry logout 127.0.0.1:5001", "no login is stored");
}

#[tier::wide]
fn a_requests_login_stays_with_its_registry_and_a_new_password_replaces_it() {
    let project = Project::new(1);
    let (mut one, two) =
        (Registry::start(&project, 5001, FIRST), Registry::start(&project, 5002, SECOND));
    one.publish(&project, "web", "old");
    two.publish(&project, "db", "db");
    two.log_in(&project);
    let service = |port, name| format!("{name}: {{image: '127.0.0.1:{port}/{name}', {IDLE}}}");
    let compose = format!("services: {{{}, {}}}", service(5001, "web"), service(5002, "db"));
    project.write("request.json", &serde_json::json!({"Compose": compose}).to_string());
    let deploy = |address: &str| {
        let login =
            serde_json::json!({"username": "me", "password": FIRST.0, "serveraddress": address});
        let header = format!("X-Registry-Auth:$(echo '{login}' | basenc --base64url -w0)");
        format!("{CURL} -H {header} -d @request.json localhost/bramble/stacks/app")
    };
    project.run(&deploy(&one.address));
    project.await_output("bramble exec app_web busybox cat /version", "old");
    project.await_output("bramble exec app_db busybox cat /version", "db");
    assert!(!two.saw_wrong_password());

    let login = "bramble registry login -u me --password-stdin";
    project.refused(&format!("echo wrong | {login} 127.0.0.1:5002"), "incorrect username or");
    assert!(two.saw_wrong_password());
    project.refused(&format!("echo | {login} 127.0.0.1:5002"), "are required");
    project.refused(&format!("echo x | {login} me@127.0.0.1:5002"), "invalid registry");
    project.run("docker pull 127.0.0.1:5002/db");

    one.set_password(SECOND);
    one.publish(&project, "web", "new");
    let (check, tasks) =
        (format!("{CURL} localhost/bramble/stacks/app/updates"), "docker stack ps -q app");
    assert!(!project.run(&check).contains("outdated"));
    let before = project.run(tasks);
    one.log_in(&project);
    assert!(project.run(&check).contains("outdated"));
    assert_eq!(project.run(tasks), before);
    project.run("bramble service update --detach --image 127.0.0.1:5001/web app_web");
    project.await_output("bramble exec app_web busybox cat /version", "new");
}

mod extended {
    use super::{FIRST, IDLE, Project, Registry};

    #[tier::deep]
    fn the_cli_reads_dockers_credential_stores() {
        let project = Project::new(1);
        let registry = Registry::start(&project, 5001, FIRST);
        for name in ["tool", "parent", "web"] {
            registry.publish(&project, name, name);
        }
        project.run(&format!("docker --config docker login -u me -p {} 127.0.0.1:5001", FIRST.0));
        let (bramble, pull) = ("DOCKER_CONFIG=docker bramble", "image pull 127.0.0.1:5001/tool");
        project.run(&format!("{bramble} {pull}"));
        project.write("child/Dockerfile", "FROM 127.0.0.1:5001/parent\nCOPY Dockerfile /");
        project.write("app.yaml", &format!("services: {{child: {{build: child, {IDLE}}}}}"));
        project.run(&format!("{bramble} stack deploy --detach -c app.yaml app"));
        let response = serde_json::json!({"Username": "me", "Secret": FIRST.0});
        let helper =
            format!("#!/bin/sh\n[ \"$1 $(cat)\" = 'get 127.0.0.1:5001' ] && echo '{response}'");
        project.write("helper", &helper);
        project.run("install helper bin/docker-credential-test");
        project.write("docker/config.json", r#"{"credsStore": "absent"}"#);
        project.refused(&format!("{bramble} {pull}"), "cannot run docker-credential-absent");
        for config in [
            r#"{"credsStore": "test"}"#,
            r#"{"credsStore": "absent", "credHelpers": {"127.0.0.1:5001": "test"}}"#,
        ] {
            project.write("docker/config.json", config);
            project.run(&format!("{bramble} {pull}"));
        }
        assert_eq!(project.run("bramble registry ls -q"), "");
        project.run(&format!(
            "{bramble} service create -d --with-registry-auth --name web --stop-signal SIGKILL \
             127.0.0.1:5001/web busybox sleep 1d"
        ));
        project.await_output("bramble exec web busybox cat /version", "web");
        project.run("bramble registry logout 127.0.0.1:5001");
        project.run(&format!("{bramble} registry login 127.0.0.1:5001 && bramble {pull}"));
    }

    #[tier::deep]
    fn a_login_is_added_changed_and_removed_on_the_dashboard() {
        let project = Project::new(1);
        let _registry = Registry::start(&project, 5001, FIRST);
        crate::dashboard::browse(
            &project.lab,
            "registry_logins.py",
            &[("REGISTRY_PASSWORD", FIRST.0)],
        );
        assert_eq!(project.run("bramble registry ls -q"), "");
    }

    #[tier::deep]
    fn a_cluster_backup_restores_logins() {
        let saved = tempfile::tempdir().unwrap();
        let bramble = format!("cd '{}' && bramble cluster", saved.path().display());
        let old = Project::new(1);
        Registry::start(&old, 5001, FIRST).log_in(&old);
        old.run(&format!("{bramble} recovery-key key && {bramble} backup --key-file key file"));
        drop(old);

        let project = Project::new(1);
        let registry = Registry::start(&project, 5001, FIRST);
        registry.publish(&project, "tool", "tool");
        project.run(&format!("{bramble} restore --key-file key file"));
        assert_eq!(project.run("docker run --rm 127.0.0.1:5001/tool busybox cat /version"), "tool");
    }
}
