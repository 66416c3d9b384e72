//! Image pulls from Debian's registry, running beside the nodes.

mod logins;

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use bramble_tests::registry;

use crate::{
    lab::{Lab, all_output, write_small_whoami},
    project::Project,
};

/// The htpasswd entry for user `me` with password `secret`.
const USERS: &str = "me:$2y$05$bramblebramblebrambleOydK3OTYkCRItGyMvoTK21eltV1cjzxy\n";

/// A registry on each node's 127.0.0.1:5001. The instances share storage and log separately.
struct Registry {
    directory: PathBuf,
    servers: Vec<Child>,
}

impl Registry {
    fn start(lab: &Lab) -> Self {
        let directory = lab.directory().with_extension("registry");
        fs::create_dir_all(&directory).expect("create the directory");
        let users = directory.join("users");
        fs::write(&users, USERS).expect("write the file");
        let log_in = format!("auth:\n  htpasswd:\n    realm: lab\n    path: {}\n", users.display());
        let config = registry::configure(&directory, "127.0.0.1:5001", &log_in);
        let serve = |node| {
            let log = File::create(log(&directory, node)).expect("create the file");
            let mut server = lab.on_node(node, "docker-registry");
            server.arg("serve").arg(&config).stdout(log).stderr(Stdio::null());
            server.spawn().expect("docker-registry is installed (tests/run installs it)")
        };
        let servers = (1..=lab.nodes).map(serve).collect();
        Self { directory, servers }
    }

    /// Pushes the built-in service's image.
    fn fill(&self, lab: &Lab, name: &str) {
        let archive = self.directory.join("whoami.tar");
        write_small_whoami(archive.to_str().expect("a path"));
        lab.wait("the registry responds", || {
            let mut copy: Command = lab.on_node(1, "skopeo");
            copy.args(["--insecure-policy", "copy", "--dest-tls-verify=false"]);
            copy.args(["--dest-creds", "me:secret"]);
            copy.arg(format!("oci-archive:{}", archive.display())).arg(format!("docker://{name}"));
            let output = copy.output().expect("skopeo is installed (tests/run installs it)");
            if !output.status.success() {
                println!("{}", all_output(&output));
            }
            output.status.success()
        });
    }

    /// The blobs served, one entry per request.
    fn served_blobs(&self) -> Vec<String> {
        let nodes = 1..=u8::try_from(self.servers.len()).expect("a small number");
        let logs = nodes.map(|node| fs::read_to_string(log(&self.directory, node)));
        let logs: String = logs.map(|log| log.expect("a log")).collect();
        let blob_request = |line: &str| {
            let request = line.split('"').nth(1)?.strip_prefix("GET ")?.to_owned();
            let is_served = line.contains("\" 200 ") && line.contains("bramble/");
            (is_served && request.contains("/blobs/")).then_some(request)
        };
        logs.lines().filter_map(blob_request).collect()
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _ = server.kill();
            let _ = server.wait();
        }
        let _ = fs::remove_dir_all(&self.directory);
    }
}

fn log(directory: &Path, node: u8) -> PathBuf {
    directory.join(format!("{node}.log"))
}

#[tier::wide]
fn an_image_is_pulled_and_a_service_distributes_it_to_all_nodes_with_one_download() {
    let lab = Lab::up(3);
    let registry = Registry::start(&lab);
    registry.fill(&lab, "127.0.0.1:5001/whoami:1");
    let private = lab.try_docker(1, &["pull", "localhost:5001/whoami:1"]);
    assert!(
        all_output(&private).contains("may require 'docker login'"),
        "{}",
        all_output(&private)
    );
    // The client stores the credentials and sends them with the service.
    let client = registry.directory.join("client");
    let config = ["--config", client.to_str().expect("a path")];
    let as_user = |node, extra: &[&str]| lab.try_docker(node, &[&config, extra].concat());
    let log_in = ["login", "--username", "me", "--password", "secret", "localhost:5001"];
    let logged_in = as_user(2, &log_in);
    assert!(logged_in.status.success(), "{}", all_output(&logged_in));
    let create = ["service", "create", "--quiet", "--name", "web", "--mode", "global"];
    let image = ["--with-registry-auth", "localhost:5001/whoami:1"];
    let created = as_user(2, &[&create[..], &image].concat());
    assert!(created.status.success(), "{}", all_output(&created));
    lab.wait("the service runs everywhere", || lab.running(1, "web").len() == 3);
    let mut blobs = registry.served_blobs();
    blobs.sort_unstable();
    let count = blobs.len();
    blobs.dedup();
    // The configuration is fetched once more to check the platform.
    assert!(count <= blobs.len() + 1 && blobs.len() == 2, "{count} requests for {blobs:?}");

    let pulled = all_output(&as_user(3, &["pull", "localhost:5001/whoami:1"]));
    assert!(pulled.contains("Status: Image is up to date for localhost:5001/whoami:1"), "{pulled}");
    let create_missing = ["service", "create", "--with-registry-auth", "localhost:5001/nosuch"];
    let missing = as_user(1, &create_missing);
    let output = all_output(&missing);
    assert!(!missing.status.success() && output.contains("manifest unknown"), "{output}");

    // Removal through any node applies to all.
    let image_count = |node| {
        let images =
            lab.get(node, &format!("/images/json?node=board{node}")).expect("list the images");
        images.as_array().expect("a list").len()
    };
    assert_eq!([1, 2, 3].map(image_count), [1; 3]);
    lab.docker(1, &["service", "rm", "web"]);
    let remove = ["image", "rm", "localhost:5001/whoami:1"];
    lab.wait("no container uses it", || lab.try_docker(3, &remove).status.success());
    assert_eq!([1, 2, 3].map(image_count), [0; 3]);
}

#[tier::wide]
fn a_stack_follows_its_tag_in_a_private_registry() {
    let project = Project::new(1);
    let registry = Registry::start(&project.lab);
    let image = "localhost:5001/app:1";
    registry.fill(&project.lab, "127.0.0.1:5001/app:1");
    let docker = "docker --config client";
    project.write("app.yaml", &format!("services: {{web: {{image: '{image}'}}}}"));
    project.run(&format!("{docker} login -u me -p secret localhost:5001"));
    project.run(&format!("{docker} stack deploy --with-registry-auth -c app.yaml app"));
    let check = || project.lab.get(1, "/bramble/stacks/app/updates").expect("a list")[0].clone();
    assert_eq!(check()["State"], "current");

    project.run(&format!("docker tag busybox {image} && {docker} push {image}"));
    project.run(&format!("docker image rm --force {image}"));
    let found = check();
    assert_eq!(found["State"], "outdated");
    let update = "curl -s --fail-with-body --unix-socket ${DOCKER_HOST#unix://} -X POST \
                  localhost/bramble/stacks/app/update";
    project.run(update);
    assert_eq!(check()["Running"], found["Latest"]);
    project.await_output("bramble exec app_web ls /bin", "busybox");

    drop(registry);
    assert_eq!(check()["State"], "unknown");
    project.refused(update, "failed to look up");
}

#[tier::wide]
fn a_moved_tag_is_installed_only_on_request() {
    let project = Project::new(1);
    let registry = Registry::start(&project.lab);
    let (image, docker) = ("localhost:5001/app:1", "docker --config client");
    registry.fill(&project.lab, "127.0.0.1:5001/app:1");
    let write = |setting: &str| {
        let service = format!("image: '{image}', deploy: {{update_config: {{monitor: 100ms}}}}");
        project.write("app.yaml", &format!("services: {{web: {{{service}, {setting}}}}}"));
    };
    let deploy = |setting: &str, options: &str| {
        write(setting);
        let output = project.run(&format!("bramble stack deploy -c app.yaml app {options} 2>&1"));
        let format = "{{.Spec.TaskTemplate.ContainerSpec.Image}}";
        (project.run(&format!("docker service inspect -f {format} app_web")), output)
    };
    write("pull_policy: never");
    project.refused("bramble stack deploy -c app.yaml app", "its pull_policy is never");
    write("");
    project.run(&format!("{docker} login -u me -p secret localhost:5001"));
    project.run(&format!("{docker} stack deploy --with-registry-auth -c app.yaml app"));
    let (old, _) = deploy("", "");

    project.run(&format!("docker tag busybox {image} && {docker} push {image}"));
    project.run(&format!("docker image rm --force {image}"));
    assert_eq!(deploy("pull_policy: missing", "").0, old);
    assert_eq!(deploy("pull_policy: never", "").0, old);
    assert_eq!(deploy("environment: [A=1]", "--resolve-image changed").0, old);
    let (new, _) = deploy("", "");
    assert_ne!(new, old);

    project.run("bramble stack rollback app");
    let (kept, output) = deploy("", "");
    assert!(kept == old && output.contains("was rolled back"), "{output}");
    assert_eq!(deploy("", "--resolve-image always").0, new);
}
