//! `/grpc` and `/session`, against `tests/fake_buildkit.rs`. `real` has the tests with BuildKit itself.

pub(crate) mod real;

use std::{
    fs::{self, File},
    io::{Read, Write},
    os::unix::net::UnixStream,
    path::Path,
};

use bramble_images::{FileContent, ImageBuilder};
use http_body_util::{BodyExt, Full};
use hyper::{Request, body::Bytes};
use hyper_util::rt::{TokioExecutor, TokioIo};

use crate::{lab::Lab, project::Project};

const IMAGE: &str = "moby/buildkit:v0.32.2";
const BUILDER: &str = "docker ps --all --quiet --filter label=bramble.buildkit";

/// Creates a client configuration with buildx and Compose, and returns its directory.
pub(crate) fn client_with_plugins(lab: &Lab) -> String {
    let plugins = lab.directory().join("client/cli-plugins");
    fs::create_dir_all(&plugins).unwrap();
    for (variable, name) in [("BRAMBLE_BUILDX", "buildx"), ("BRAMBLE_DOCKER_COMPOSE", "compose")] {
        let program = std::env::var_os(variable).expect("use tests/run");
        std::os::unix::fs::symlink(program, plugins.join(format!("docker-{name}"))).unwrap();
    }
    format!("{}/client", lab.directory().display())
}

fn upgrade(socket: &Path, path: &str, headers: &str) -> UnixStream {
    let mut stream = UnixStream::connect(socket).unwrap();
    stream.set_read_timeout(Some(std::time::Duration::from_secs(60))).unwrap();
    let upgrade = "Host: node\r\nConnection: Upgrade\r\nUpgrade: h2c\r\n";
    write!(stream, "POST {path} HTTP/1.1\r\n{upgrade}{headers}\r\n").unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        stream.read_exact(&mut byte).unwrap();
        head.extend(byte);
    }
    assert!(head.starts_with(b"HTTP/1.1 101"), "{}", String::from_utf8_lossy(&head));
    stream
}

fn field(number: u8, value: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, u8::try_from(value.len()).unwrap()], value].concat()
}

/// Builds `name` as buildx would, and returns the response's headers, body and trailers as text.
fn solve(socket: &Path, reference: &str, name: &str) -> String {
    solve_with(socket, reference, name, &[])
}

/// [`solve`] with more encoded fields in the request.
fn solve_with(socket: &Path, reference: &str, name: &str, fields: &[u8]) -> String {
    let attribute = [field(1, b"name"), field(2, name.as_bytes())].concat();
    let exporter = [field(1, b"moby"), field(2, &attribute)].concat();
    let message =
        [field(1, reference.as_bytes()), field(3, b"moby"), field(13, &exporter)].concat();
    let message = [&message, fields].concat();
    let body = [&[0, 0, 0, 0, u8::try_from(message.len()).unwrap()], &message[..]].concat();
    let stream = upgrade(socket, "/grpc", "");
    stream.set_nonblocking(true).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let stream = TokioIo::new(tokio::net::UnixStream::from_std(stream).unwrap());
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let request = Request::post("http://localhost/moby.buildkit.v1.Control/Solve");
        let response = sender.send_request(request.body(Full::new(Bytes::from(body))).unwrap());
        let (head, body) = response.await.unwrap().into_parts();
        let body = body.collect().await.unwrap();
        format!("{:?} {:?} {:?}", head.headers, body.trailers().cloned(), body.to_bytes())
    })
}

fn load_fake_buildkit(project: &Project) {
    let archive = project.lab.directory().join("buildkit.tar");
    let program = FileContent::Copy(env!("CARGO_BIN_EXE_fake-buildkit").into());
    let image = ImageBuilder::new().file("buildkitd", program, 0o755).entrypoint(["/buildkitd"]);
    image.write_archive(&IMAGE.parse().unwrap(), File::create(&archive).unwrap()).unwrap();
    project.run(&format!("docker load -i {}", archive.display()));
}

#[tier::wide]
fn pull_keeps_a_loaded_base_image_on_a_worker_too() {
    let project = Project::new(3);
    load_fake_buildkit(&project);
    project.demote(3);
    let pull = field(7, &[field(1, b"image-resolve-mode"), field(2, b"pull")].concat());
    for node in [1, 3] {
        let built = solve_with(&project.lab.socket(node), "build", &format!("app:{node}"), &pull);
        assert!(built.contains(r#""grpc-status": "0""#), "node {node}: {built}");
        assert_eq!(project.run(&format!("docker run --rm app:{node} sh -c 'echo $BUILT'")), "yes");
    }
}

#[tier::wide]
fn a_build_stores_its_image_or_fails_and_the_builder_runs_only_on_demand() {
    let project = Project::new(2);
    let lab = &project.lab;
    load_fake_buildkit(&project);
    let builders = || project.run(&format!("DOCKER_HOST={} {BUILDER}", lab.docker_host(2)));
    drop(upgrade(&lab.socket(2), "/grpc", ""));
    assert_eq!(builders(), "", "a client's probe starts nothing");

    // Node 1 has both the builder's image and the base image.
    let built = solve(&lab.socket(2), "build", "app:1,example.org/app");
    assert!(built.contains(r#""grpc-status": "0""#), "{built}");
    assert!(built.contains("docker.io/library/app:1,example.org/app:latest"), "{built}");
    for name in ["app:1", "example.org/app"] {
        assert_eq!(project.run(&format!("docker run --rm {name} sh -c 'echo $BUILT'")), "yes");
    }
    assert!(!project.run("docker images --all").contains("build-"));
    assert_eq!(lab.docker(2, &["ps", "--all", "--quiet"]), "");
    project.run("docker create --name own --label bramble.buildkit=x busybox");
    assert_eq!(project.run("docker ps --all --format {{.Names}}"), "own");

    assert!(solve(&lab.socket(2), "fail", "lost").contains("the step failed"));
    assert!(solve(&lab.socket(2), "forget", "lost").contains("produced%20no%20image"));
    project.refused("docker image inspect lost", "No such image");

    let mut session = upgrade(&lab.socket(2), "/session", "X-Docker-Expose-Session-Uuid: id-\r\n");
    session.write_all(b"files").unwrap();
    let mut received = [0; 8];
    session.read_exact(&mut received).unwrap();
    assert_eq!(&received, b"id-files");
    lab.docker(2, &["system", "prune", "--force"]);
    assert_ne!(builders(), "", "a prune leaves a running build alone");

    lab.crash(2);
    lab.wait_until_ready();
    lab.wait("the next daemon removes the builder", || builders().is_empty());
    assert!(solve(&lab.socket(2), "build", "app:2").contains(r#""grpc-status": "0""#));
    let cache = lab.directory().join("2/data/buildkit");
    assert!(cache.exists());
    lab.wait("a prune deletes the idle builder's cache", || {
        lab.docker(2, &["system", "prune", "--force"]);
        !cache.exists()
    });
    assert_eq!(builders(), "");
}

#[tier::wide]
fn without_buildkits_image_every_build_fails_and_names_the_built_in_builder() {
    let project = Project::new(1);
    let client = client_with_plugins(&project.lab);
    project.write("app/Dockerfile", "FROM busybox\n");
    project.write("app/compose.yaml", "services: {web: {build: ., image: app}}");
    for command in ["docker build -t app .", "docker compose build"] {
        let line = format!("cd app; unset DOCKER_BUILDKIT; DOCKER_CONFIG={client} {command}");
        project.refused(&line, "set DOCKER_BUILDKIT=0");
    }
    assert_eq!(project.run("docker ps --all --quiet"), "", "buildx started no builder of its own");
    project.run(&format!("DOCKER_CONFIG={client} docker build -t app app"));
    project.run("docker image inspect app");
}
