//! `docker build` on a node, with the Docker CLI. `transcripts` builds the tutorials' Dockerfiles.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
};

use crate::{
    lab::{Lab, all_output},
    network_faults::with_busybox,
};

/// Writes a build context.
fn context(lab: &Lab, name: &str, files: &[(&str, &str)]) -> PathBuf {
    let directory = lab.directory().join("contexts").join(name);
    for (path, content) in files {
        let path = directory.join(path);
        fs::create_dir_all(path.parent().expect("a directory")).expect("create the directory");
        fs::write(&path, content).expect("write the file");
        let mode = if content.starts_with("#!") { 0o755 } else { 0o644 };
        fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("set the mode");
    }
    directory
}

/// Runs `docker build` as a client without BuildKit does.
fn client(lab: &Lab, arguments: &[&str], context: &Path) -> Command {
    let mut command = Command::new("docker");
    command.env("DOCKER_HOST", lab.docker_host(1)).env("DOCKER_BUILDKIT", "0");
    command.arg("build").args(arguments).arg(context);
    command
}

fn try_build(lab: &Lab, arguments: &[&str], context: &Path) -> Output {
    client(lab, arguments, context).output().expect("the docker client is installed")
}

fn build(lab: &Lab, arguments: &[&str], context: &Path) -> String {
    let output = try_build(lab, arguments, context);
    assert!(output.status.success(), "docker build {arguments:?}: {}", all_output(&output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

#[tier::wide]
fn prune_keeps_the_current_and_previous_image_of_a_service_after_their_tag_moved() {
    let lab = with_busybox(1);
    let release = |version: u8| {
        let file = format!("FROM busybox\nENV VERSION={version}\nCMD sleep 1000\n");
        let directory = context(&lab, "app", &[("Dockerfile", &file)]);
        build(&lab, &["-q", "-t", "app"], &directory).trim().to_owned()
    };
    let exists = |image: &str| lab.try_docker(1, &["image", "inspect", image]).status.success();
    let previous = release(1);
    lab.docker(1, &["service", "create", "--detach", "--name=app", "--replicas=0", "app"]);
    let current = release(2);
    lab.docker(1, &["service", "update", "--detach", "--image=app", "app"]);
    let unused = release(3);
    release(4);
    for prune in [["image", "prune", "-f"], ["image", "prune", "-af"], ["system", "prune", "-af"]] {
        lab.docker(1, &prune);
        assert_eq!([&previous, &current, &unused].map(|it| exists(it)), [true, true, false]);
    }
    lab.docker(1, &["service", "rollback", "--detach", "app"]);
    lab.docker(1, &["service", "scale", "--detach", "app=1"]);
    lab.wait("the previous version runs", || lab.running(1, "app").len() == 1);
    let task = lab.docker(1, &["ps", "--quiet"]);
    assert_eq!(lab.docker(1, &["exec", task.trim(), "sh", "-c", "echo $VERSION"]), "1\n");
}

#[tier::wide]
fn a_tag_that_moves_on_one_node_leaves_its_old_image_on_every_other() {
    let project = crate::project::Project::new(2);
    let lab = &project.lab;
    project.write("app/Dockerfile", "FROM busybox\nARG V\nENV V=$V\n");
    let build = |node: u8, name: &str, version: &str| {
        let host = lab.docker_host(node);
        project.run(&format!("docker -H {host} build -t {name} --build-arg V={version} app"));
    };
    let versions =
        || [1, 2].map(|node| lab.docker(node, &["run", "--rm", "app", "sh", "-c", "echo $V"]));
    build(1, "app", "old");
    build(2, "app", "new");
    assert_eq!(versions(), ["new\n"; 2]);
    build(1, "other", "old");
    assert_eq!(versions(), ["new\n"; 2]);
    build(1, "next", "next");
    lab.docker(1, &["tag", "next", "app"]);
    assert_eq!(versions(), ["next\n"; 2]);
    lab.docker(2, &["rmi", "app"]);
    project.refused("docker image inspect app", "No such image");
}

#[tier::core]
fn a_repeated_build_uses_the_cache_and_yields_the_same_image() {
    let lab = with_busybox(1);
    let file = "FROM busybox\nARG WORD=a\nCOPY start /\nRUN /start > /made\nCMD cat /made\n";
    let directory =
        context(&lab, "twice", &[("Dockerfile", file), ("start", "#!/bin/sh\necho $WORD\n")]);
    assert!(build(&lab, &["-t", "made"], &directory).contains("Successfully tagged made:latest"));
    let known = lab.docker(1, &["images", "-q", "--no-trunc", "made"]);
    assert_eq!(build(&lab, &["-q"], &directory), known);
    let again = build(&lab, &[], &directory);
    assert_eq!(
        (again.matches("Step ").count(), again.matches("Using cache").count()),
        (5, 4),
        "{again}"
    );
    assert_eq!(lab.docker(1, &["run", "--rm", "made"]), "a\n");
}

#[tier::wide]
fn a_build_reports_failures_and_stops_when_its_client_disconnects() {
    let lab = with_busybox(1);
    let file =
        "FROM busybox\nRUN echo \"made $(id -u)\" > /made && cat /made\nRUN echo no >&2; exit 3\n";
    let failing = context(&lab, "failing", &[("Dockerfile", file)]);
    let failed = try_build(&lab, &[], &failing);
    let output_text = all_output(&failed);
    assert_eq!(failed.status.code(), Some(3), "{output_text}");
    for expected in ["made 0\n", "no\n", "The command '/bin/sh -c echo no >&2; exit 3' returned"] {
        assert!(output_text.contains(expected), "`{expected}` is missing: {output_text}");
    }
    assert!(
        all_output(&try_build(&lab, &[], &failing)).contains("Using cache"),
        "finished steps are cached"
    );

    let file = "FROM busybox\nRUN echo begun; sleep 1000\n";
    let endless = context(&lab, "endless", &[("Dockerfile", file)]);
    let mut client = client(&lab, &[], &endless).stdout(Stdio::null()).spawn().expect("a client");
    lab.wait("the command runs", || !lab.container_processes(1).is_empty());
    client.kill().and_then(|()| client.wait()).expect("wait for exit");
    lab.wait("the command exits too", || lab.container_processes(1).is_empty());
    let mounts = format!("/proc/{}/mounts", lab.supervisor(1));
    lab.wait("nothing stays mounted", || {
        !fs::read_to_string(&mounts).expect("the node has power").contains("/build-")
    });
}

/// Each file in `fixtures/dockerfiles` starts with `# Check:` and a script to run in its image.
/// The builds share a cache, so stages that differ only in a flag also test the cache keys.
#[tier::wide]
fn buildkit_dockerfiles_produce_the_expected_files() {
    let lab = with_busybox(1);
    let files = [("a/b/file", "original"), ("a/notes.md", ""), ("README.md", "")];
    let directory = context(&lab, "features", &files);
    let fixtures = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/dockerfiles");
    let mut failures = Vec::new();
    for entry in fs::read_dir(fixtures).expect("the fixtures") {
        let entry = entry.expect("a fixture");
        let text = fs::read_to_string(entry.path()).expect("a Dockerfile");
        let check = text.lines().find_map(|line| line.strip_prefix("# Check: ")).expect("a check");
        let file = directory.join(entry.file_name()).display().to_string();
        fs::write(&file, &text).expect("a copy");
        let mut output = try_build(&lab, &["-t", "case", "-f", &file], &directory);
        if output.status.success() {
            output = lab.try_docker(1, &["run", "--rm", "case", "sh", "-exc", check]);
        }
        if !output.status.success() {
            failures.push(format!("{file}: {}", all_output(&output)));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));

    let file = "FROM busybox\nRUN --mount=type=secret,id=token,required true\n";
    let output = try_build(&lab, &[], &context(&lab, "secret", &[("Dockerfile", file)]));
    assert!(all_output(&output).contains("required secret"), "{}", all_output(&output));
}
