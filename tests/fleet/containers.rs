//! Standalone containers, driven by the Docker CLI.

use std::{
    fs::{self, File},
    io::Write,
    process::{Command, Output, Stdio},
    time::Duration,
};

use bramble_images::{FileContent, ImageBuilder};

use crate::{
    http::request,
    lab::{Lab, all_output},
};

/// A single-node lab with an image `shell` that runs the busybox shell.
fn lab_with_shell() -> Lab {
    let lab = Lab::up(1);
    let mut image = ImageBuilder::new()
        .file("bin/busybox", FileContent::Copy("/usr/bin/busybox".into()), 0o755)
        .directory("tmp", 0o1777)
        .command(["/bin/sh"]);
    for applet in ["cat", "echo", "kill", "ls", "sh", "sleep", "stty", "true", "wc"] {
        image = image.symlink(&format!("bin/{applet}"), "busybox");
    }
    let archive = lab.directory().join("shell.tar");
    let file = File::create(&archive).expect("create the file");
    image
        .write_archive(&"shell".parse().expect("a name"), file)
        .expect("these tests need the package busybox-static");
    lab.docker(1, &["load", "-i", archive.to_str().expect("a path")]);
    lab
}

/// Runs the client with `input` on standard input, and returns its output and exit status.
fn run_with_input(lab: &Lab, arguments: &[&str], input: &str) -> Output {
    let mut client = Command::new("docker")
        .env("DOCKER_HOST", format!("unix://{}", lab.socket(1).display()))
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("a docker client");
    let mut stdin = client.stdin.take().expect("a pipe");
    stdin.write_all(input.as_bytes()).expect("write to stdin");
    drop(stdin);
    client.wait_with_output().expect("wait for exit")
}

fn inspect(lab: &Lab, name: &str, format: &str) -> String {
    lab.docker(1, &["inspect", "--format", format, name]).trim().to_owned()
}

/// Ctrl-P, Ctrl-Q detaches and leaves the container running.
fn check_detach_keys(lab: &Lab) {
    let mut client = Command::new("script")
        .env("DOCKER_HOST", format!("unix://{}", lab.socket(1).display()))
        .args(["-qec", "docker run -it --name left shell cat", "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .expect("these tests need `script`");
    lab.wait("the container runs", || lab.docker(1, &["ps", "--quiet"]).lines().count() == 1);
    // The terminal swallows Ctrl-Q until the client enables raw mode.
    lab.wait("the client detaches", || {
        let result = client.stdin.as_mut().expect("a pipe").write_all(b"\x10\x11");
        result.is_err() || client.try_wait().expect("a client").is_some()
    });
    client.wait().expect("wait for exit");
    assert_eq!(inspect(lab, "left", "{{.State.Status}}"), "running");
    lab.docker(1, &["rm", "--force", "left"]);
}

#[tier::core]
fn docker_run_behaves_as_on_docker() {
    let lab = lab_with_shell();
    let run = |arguments: &[&str]| lab.try_docker(1, &[&["run", "--rm"], arguments].concat());
    let output = run(&["shell", "sh", "-c", "echo out; echo err >&2; exit 7"]);
    assert_eq!(output.status.code(), Some(7), "{}", all_output(&output));
    assert_eq!((&output.stdout[..], &output.stderr[..]), (&b"out\n"[..], &b"err\n"[..]));
    assert_eq!(run(&["shell", "no-such-program"]).status.code(), Some(127));
    assert_eq!(run(&["shell", "/tmp"]).status.code(), Some(126));
    assert_eq!(run(&["--log-driver", "magic", "shell"]).status.code(), Some(125));
    // All input arrives, followed by end of file.
    let text = "0123456789\n".repeat(50_000);
    let echoed = run_with_input(&lab, &["run", "--rm", "-i", "shell", "cat"], &text);
    assert_eq!(echoed.stdout.len(), text.len(), "{}", String::from_utf8_lossy(&echoed.stderr));
    check_detach_keys(&lab);
    // Removing a container frees its name.
    assert_eq!(run(&["--name", "once", "shell", "true"]).status.code(), Some(0));
    assert_eq!(run(&["--name", "once", "shell", "true"]).status.code(), Some(0));
    assert_eq!(lab.docker(1, &["ps", "--all", "--quiet"]), "");
}

#[tier::wide]
fn a_container_persists_until_it_is_removed() {
    let lab = lab_with_shell();
    let line = "echo run >> /runs; cat /runs; exec sleep 1000";
    let id = lab.docker(
        1,
        &["run", "-d", "--name", "one", "--stop-timeout", "0", "shell", "sh", "-c", line],
    );
    assert_eq!(id.trim().len(), 64);
    lab.wait("the container logs output", || lab.docker(1, &["logs", "one"]) == "run\n");
    let conflict = lab.try_docker(1, &["create", "--name", "one", "shell"]);
    assert!(
        all_output(&conflict).contains("is already in use by container"),
        "{}",
        all_output(&conflict)
    );
    lab.docker(1, &["stop", "one"]);
    assert_eq!(inspect(&lab, "one", "{{.State.Status}} {{.State.ExitCode}}"), "exited 137");
    assert_eq!(lab.docker(1, &["ps", "--quiet"]), "");
    lab.docker(1, &["start", "one"]);
    // Its files and logs persist.
    lab.wait("the container logs again", || lab.docker(1, &["logs", "one"]) == "run\nrun\nrun\n");
    lab.docker(1, &["pause", "one"]);
    assert!(lab.docker(1, &["ps", "--format", "{{.Status}}"]).contains("(Paused)"));
    lab.docker(1, &["unpause", "one"]);
    lab.docker(1, &["rename", "one", "other"]);
    let refused = lab.try_docker(1, &["rm", "other"]);
    assert!(all_output(&refused).contains("container is running"), "{}", all_output(&refused));
    // The container survives a daemon crash, and the new daemon adopts it.
    let before = inspect(&lab, "other", "{{.State.Pid}} {{.State.StartedAt}}");
    lab.crash(1);
    let status = |lab: &Lab| lab.try_docker(1, &["ps", "--format", "{{.Names}}"]);
    lab.wait("the next daemon responds", || status(&lab).stdout == b"other\n");
    assert_eq!(inspect(&lab, "other", "{{.State.Pid}} {{.State.StartedAt}}"), before);
    lab.docker(1, &["kill", "other"]);
    lab.wait("the exit is recorded", || inspect(&lab, "other", "{{.State.ExitCode}}") == "137");
    lab.docker(1, &["rm", &id.trim()[..12]]);
    assert_eq!(lab.docker(1, &["ps", "--all", "--quiet"]), "");
}

#[tier::wide]
fn restart_policies_apply_after_an_exit_and_a_node_restart() {
    let lab = lab_with_shell();
    let run = |policy: &str, name: &str, line: &str| {
        let arguments =
            ["run", "-d", "--restart", policy, "--name", name, "shell", "sh", "-c", line];
        lab.docker(1, &arguments)
    };
    run("on-failure:2", "failing", "exit 3");
    run("always", "lasting", "exec sleep 1000");
    run("unless-stopped", "stopped", "exec sleep 1000");
    run("no", "single", "exec sleep 1000");
    lab.wait("the restart limit is reached", || {
        let state = "{{.State.Status}} {{.RestartCount}} {{.State.ExitCode}}";
        inspect(&lab, "failing", state) == "exited 2 3"
    });
    lab.docker(1, &["stop", "--time", "0", "stopped"]);
    lab.kill(1);
    lab.start(1);
    let running = || {
        let mut names: Vec<String> =
            String::from_utf8_lossy(&lab.try_docker(1, &["ps", "--format", "{{.Names}}"]).stdout)
                .lines()
                .map(str::to_owned)
                .collect();
        names.sort();
        names
    };
    lab.wait("`always` containers restart", || running() == ["lasting"]);
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(running(), ["lasting"]);
}

/// `xargs` starts its commands with `vfork`, which a single request to freeze can miss.
#[tier::wide]
fn a_container_that_keeps_starting_processes_can_be_paused() {
    let lab = lab_with_shell();
    let line = "busybox yes | busybox xargs -n 1 /bin/true";
    lab.docker(1, &["run", "-d", "--name", "one", "shell", "sh", "-c", line]);
    let post = |route: &str| {
        let path = format!("/containers/one/{route}");
        request(&lab.socket(1), "POST", &path, None, Duration::from_secs(20)).unwrap().status
    };
    let read_cgroups = |process: u32| fs::read_to_string(format!("/proc/{process}/cgroup")).ok();
    let cgroups = lab.container_processes(1).into_iter().find_map(read_cgroups).unwrap();
    let state_file = match cgroups.lines().find_map(|line| line.split(":freezer:").nth(1)) {
        Some(cgroup) => format!("/sys/fs/cgroup/freezer{cgroup}/freezer.state"),
        None => format!("/sys/fs/cgroup{}/cgroup.events", cgroups.trim().trim_start_matches("0::")),
    };
    for _ in 0..200 {
        assert_eq!(post("pause"), 204);
        let state = fs::read_to_string(&state_file).unwrap();
        assert!(state.contains("FROZEN") || state.contains("frozen 1"), "{state}");
        assert_eq!(post("unpause"), 204);
    }
}
