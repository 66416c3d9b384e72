//! Builds with the real Docker CLI, buildx and BuildKit. Run by `tests/run buildkit`.

use std::{
    env, fs,
    time::{Duration, Instant},
};

use super::{BUILDER, IMAGE, client_with_plugins};
use crate::{
    lab::{Lab, all_output},
    project::Project,
};

/// Whether the suite has named a buildkitd.
pub(crate) fn is_selected() -> bool {
    env::var_os("BRAMBLE_BUILDKIT_DAEMON").is_some()
}

/// Gives nodes stand-ins for the images of BuildKit and of its Dockerfile frontend.
pub(crate) fn import_images(lab: &Lab, nodes: &[u8]) {
    assert!(is_selected(), "run `tests/run buildkit --daemon PATH --frontend PATH`");
    let hosts = Vec::from_iter(nodes.iter().map(|node| lab.docker_host(*node))).join(" ");
    let script = format!(
        r#"set -e; mkdir -p buildkit/bin buildkit/run buildkit/tmp buildkit/etc frontend
        runc=$(PATH=$BRAMBLE_DOCKERD_PATH command -v runc)
        cp "$BRAMBLE_BUILDKIT_DAEMON" buildkit/bin/buildkitd; cp "$runc" buildkit/bin
        cp -L --parents $(ldd "$runc" | grep -o '[[:space:]]/[^ ]*') buildkit
        cp "$BRAMBLE_BUILDKIT_FRONTEND" frontend/frontend
        for host in {hosts}; do
            tar -c -C buildkit . | docker -H $host import -c 'ENTRYPOINT ["/bin/buildkitd"]' - {IMAGE}
        done
        tar -c -C frontend . | docker -H $host import -c 'ENTRYPOINT ["/frontend"]' - docker/dockerfile:1
        rm -r buildkit frontend"#
    );
    let mut shell = std::process::Command::new("sh");
    let output = shell.args(["-c", &script]).current_dir(lab.directory()).output().unwrap();
    assert!(output.status.success(), "{}", all_output(&output));
}

/// A project whose shell runs `default` before a command to be a client without variables.
fn project(nodes: u8) -> (Project, String) {
    let project = Project::new(nodes);
    import_images(&project.lab, &[1]);
    let client = client_with_plugins(&project.lab);
    (project, format!("unset DOCKER_BUILDKIT; export DOCKER_CONFIG={client}; set -e"))
}

/// A Dockerfile, the options of its build, and a script that must succeed in its image.
struct Case {
    file: &'static str,
    options: &'static str,
    check: &'static str,
}

const fn case(file: &'static str, options: &'static str, check: &'static str) -> Case {
    Case { file, options, check }
}

const CASES: [Case; 19] = [
    case("# syntax=docker/dockerfile:1\nFROM busybox\nRUN echo 1 >/one", "", "grep 1 /one"),
    case(
        "FROM busybox\nCOPY <<END /text\nhere\nEND\nRUN <<END\ncp /text /two\nEND",
        "",
        "grep here /two",
    ),
    case(
        "FROM busybox\nRUN --mount=type=cache,target=/c touch /c/x\nRUN --mount=type=cache,target=/c cp /c/x /",
        "",
        "test -e /x -a ! -e /c/x",
    ),
    case(
        "FROM busybox\nRUN --mount=type=bind,source=a,target=/m cp /m/b/file /",
        "",
        "grep original /file",
    ),
    case(
        "FROM busybox\nRUN --mount=type=tmpfs,target=/t touch /t/x /made",
        "",
        "test -e /made -a ! -e /t/x",
    ),
    case("FROM busybox\nCOPY --link a/b/file /linked", "", "grep original /linked"),
    case("FROM busybox\nCOPY --chmod=u=rwx,go= a/b/file /f", "", "test $(stat -c %a /f) = 700"),
    case("FROM busybox\nCOPY --parents a/b/file /p/", "", "test -f /p/a/b/file"),
    case("FROM busybox\nCOPY --exclude=*.md a /e", "", "test -f /e/b/file -a ! -e /e/notes.md"),
    case("FROM busybox\nARG TARGETOS\nRUN echo $TARGETOS >/os", "", "grep linux /os"),
    case("FROM busybox AS unused\nRUN false\nFROM busybox\nRUN touch /used", "", "test -e /used"),
    case("FROM busybox\nARG V=v1.2\nENV W=${V#v}", "", "test $W = 1.2"),
    case(
        "FROM busybox AS base\nARG DIR=/srv/app\nFROM base\nWORKDIR ${DIR}/data",
        "",
        "test $PWD = /srv/app/data",
    ),
    case("FROM busybox\nCOPY . /context", "", "test -f /context/a/b/file -a ! -e /context/token"),
    case(
        "FROM busybox\nRUN --mount=type=secret,id=token wc -c </run/secrets/token >/n",
        "--secret id=token,src=token",
        "grep 6 /n && test ! -e /run/secrets/token",
    ),
    case(
        "FROM busybox\nCOPY --from=other file /other",
        "--build-context other=a/b",
        "grep original /other",
    ),
    case("FROM busybox\nRUN touch /plain", "--progress plain", "test -e /plain"),
    case(
        "FROM busybox\nADD --unpack=false a.tar /kept/\nADD --unpack=true a.tar /u/",
        "",
        "test -f /kept/a.tar -a -f /u/a/b/file",
    ),
    case(
        "FROM busybox AS seed\nRUN mkdir /s && touch /s/x\nFROM busybox\nRUN --mount=type=cache,from=seed,source=/s,target=/c cp /c/x /",
        "",
        "test -e /x",
    ),
];

#[tier::deep]
fn every_kind_of_dockerfile_gives_the_right_image() {
    let (mut project, default) = project(2);
    project.write("kinds/a/b/file", "original");
    project.write("kinds/a/notes.md", "");
    project.write("kinds/token", "secret");
    project.write("kinds/Dockerfile.dockerignore", "token\n");
    project.run("cd kinds; tar -cf a.tar a");
    project.node = 2;
    let build = |file: &str, options: &str| {
        project.write("kinds/Dockerfile", file);
        project.run(&format!("{default}; cd kinds; docker build {options} ."))
    };
    for Case { file, options, check } in CASES {
        build(file, &format!("-t case {options}"));
        let output = project.lab.try_docker(1, &["run", "--rm", "case", "sh", "-exc", check]);
        assert!(output.status.success(), "{file}: {}", all_output(&output));
    }
    let cross = "FROM --platform=$BUILDPLATFORM busybox AS compile\nARG TARGETARCH\n\
                 RUN echo $TARGETARCH >/arch\nFROM scratch\nCOPY --from=compile /arch /\n";
    build(cross, "-t cross --platform linux/arm64");
    assert_eq!(project.run("docker image inspect -f {{.Architecture}} cross"), "arm64");
    build(cross, "--platform linux/arm64 -o out");
    assert_eq!(project.run("cat kinds/out/arch"), "arm64");
    build(cross, "-t both --platform linux/amd64,linux/arm64");
    for architecture in ["amd64", "arm64"] {
        build("FROM both", &format!("--platform linux/{architecture} -o {architecture}"));
        assert_eq!(project.run(&format!("cat kinds/{architecture}/arch")), architecture);
    }
}

#[tier::deep]
fn each_client_replaces_the_image_and_finds_the_clusters_bases() {
    let (project, default) = project(2);
    let run = |line: &str| project.run(&format!("{default}; cd app; {line}"));
    project.write("app/compose.yaml", "services: {web: {build: ., image: app}}");
    let builds = [
        ("busybox", "docker build -t app ."),
        ("ghcr.io/home/base", "docker buildx build -t app ."),
        ("registry.example.org/base", "docker buildx build --load -t app ."),
        ("localhost:5000/base", "docker compose build"),
        ("app", "docker build --pull -t app ."),
    ];
    for (version, (base, command)) in builds.into_iter().enumerate() {
        project.lab.docker(2, &["tag", "busybox", base]);
        project.write("app/Dockerfile", &format!("FROM {base}\nRUN echo {version} >/version\n"));
        run(command);
        let found = project.lab.docker(2, &["run", "--rm", "app", "cat", "/version"]);
        assert_eq!(found.trim(), version.to_string(), "{command}");
    }
    project.write("app/Dockerfile", "FROM busybox\nRUN echo new >/version\nCMD sleep 1d");
    let id = run("docker build -q .");
    assert_eq!(run("docker build -q ."), id, "a cached build gives the same image");
    assert_eq!(run(&format!("docker image inspect -f {{{{.Id}}}} {id}")), id);
    assert_eq!(run(&format!("docker run --rm {id} cat /version")), "new");
    let container = run("docker compose up -d --build >&2; docker compose ps -q");
    assert_eq!(run("docker compose up -d --build >&2; docker compose ps -q"), container);
    run(
        "docker build --push -t localhost:5000/pushed . && docker run --rm localhost:5000/pushed ls",
    );

    project.write("app/Dockerfile", "FROM busybox\nRUN grep 127.0.0.11 /etc/resolv.conf\n");
    run("docker build .");
    project.write("app/Dockerfile", "FROM absent\n");
    let offline = project.refused(&format!("{default}; docker build app"), "absent");
    assert!(!offline.contains("not found"), "{offline}");
    project.write("app/Dockerfile", "FROM busybox\nRUN echo broken; exit 3\n");
    project.refused(&format!("{default}; docker build -t app app"), "exit code: 3");
    assert_eq!(run("docker run --rm app cat /version"), "new");
    run("docker builder prune --all --force");
}

#[tier::deep]
fn an_idle_builder_stops_with_its_cache_within_the_limit() {
    let (project, default) = project(1);
    let lab = &project.lab;
    project.write("app/Dockerfile", "FROM busybox\nRUN date +%s >/built\n");
    let build = format!("{default}; docker build -q -t app app");
    let first = project.run(&build);
    let workers = project.run(&format!("{default}; docker buildx inspect"));
    assert!(workers.contains("Max Used Space: 2GiB"), "{workers}");
    let started = Instant::now();
    while !project.run(BUILDER).is_empty() {
        assert!(started.elapsed() < Duration::from_secs(180), "the builder still runs");
        std::thread::sleep(Duration::from_secs(1));
    }
    assert!(lab.container_processes(1).is_empty());
    assert!(project.run("bramble problems").contains("No problems"));
    assert!(fs::read_dir(lab.directory().join("1/data/buildkit")).unwrap().count() > 0);
    assert_eq!(project.run(&build), first, "the cache outlives the builder");
}
