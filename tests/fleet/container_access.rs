//! Operations on a running container, through any node.

use std::{
    fs::{self, File},
    io::Write,
    process::{Command, Stdio},
};

use bramble_images::{FileContent, ImageBuilder};

use crate::lab::{Lab, all_output};

/// Two nodes, and on the first a container `box` that has busybox and a volume.
fn lab_with_box() -> Lab {
    let lab = Lab::up(2);
    let archive = lab.directory().join("box.tar");
    ImageBuilder::new()
        .file("bin/busybox", FileContent::Copy("/usr/bin/busybox".into()), 0o755)
        .directory("tmp", 0o1777)
        .command(["/bin/busybox", "sleep", "1000"])
        .write_archive(
            &"box".parse().expect("a name"),
            File::create(&archive).expect("create the file"),
        )
        .expect("these tests need the package busybox-static");
    lab.docker(1, &["load", "-i", archive.to_str().expect("a path")]);
    lab.docker(
        1,
        &["run", "-d", "--name", "box", "--stop-timeout", "0", "-v", "box-data:/data", "box"],
    );
    lab
}

#[tier::wide]
fn a_container_is_accessible_through_any_node() {
    let lab = lab_with_box();
    for node in [1, 2] {
        let exec = |line: &str| {
            lab.try_docker(node, &["exec", "-w", "/tmp", "box", "busybox", "sh", "-c", line])
        };
        let output = exec("busybox pwd; echo no >&2; exit 7");
        assert_eq!(output.status.code(), Some(7), "{}", all_output(&output));
        assert_eq!((&output.stdout[..], &output.stderr[..]), (&b"/tmp\n"[..], &b"no\n"[..]));
        let missing = lab.try_docker(node, &["exec", "box", "no-such-program"]);
        assert_eq!(missing.status.code(), Some(127), "{}", all_output(&missing));
        assert_eq!(echoed_bytes(&lab, node, 4 << 20), 4 << 20);
        let terminal = "stty rows 33 cols 101; docker exec -it box busybox stty size";
        let output = Command::new("script")
            .env("DOCKER_HOST", format!("unix://{}", lab.socket(node).display()))
            .args(["-qec", terminal, "/dev/null"])
            .stdin(Stdio::null())
            .output()
            .expect("these tests need `script`");
        assert!(all_output(&output).contains("33 101"), "{}", all_output(&output));
        check_copy(&lab, node);
        assert!(lab.docker(node, &["top", "box", "-o", "pid,cmd"]).contains("sleep 1000"));
        let used = lab.docker(node, &["stats", "--no-stream", "--format", "{{.PIDs}}", "box"]);
        assert_eq!(used.trim(), "1");
        assert!(lab.docker(node, &["diff", "box"]).contains("A /tmp/in"));
        assert_eq!(lab.try_docker(node, &["exec", "nobody", "true"]).status.code(), Some(1));
    }
    lab.docker(2, &["stop", "box"]);
    check_copy(&lab, 2);
    assert_eq!(lab.try_docker(2, &["exec", "box", "busybox"]).status.code(), Some(1));
    lab.docker(2, &["commit", "box", "again:v1"]);
    let found = lab.docker(1, &["run", "--rm", "again:v1", "busybox", "cat", "/tmp/in"]);
    assert_eq!(found, "text");
}

/// Sends `bytes` bytes through the container, and returns the number echoed.
fn echoed_bytes(lab: &Lab, node: u8, bytes: usize) -> usize {
    let mut client = Command::new("docker")
        .env("DOCKER_HOST", format!("unix://{}", lab.socket(node).display()))
        .args(["exec", "-i", "box", "busybox", "cat"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("a docker client");
    let mut input = client.stdin.take().expect("a pipe");
    let writer = std::thread::spawn(move || input.write_all(&vec![7; bytes]));
    let output = client.wait_with_output().expect("wait for exit");
    writer.join().expect("join the thread").expect("write the input");
    output.stdout.len()
}

/// Copies files to and from the container's root file system and a volume.
fn check_copy(lab: &Lab, node: u8) {
    let (source, copy) = (lab.directory().join("in"), lab.directory().join("out"));
    fs::write(&source, "text").expect("write the file");
    for directory in ["/tmp", "/data"] {
        let target = format!("box:{directory}/");
        lab.docker(node, &["cp", source.to_str().expect("a path"), &target]);
        lab.docker(node, &["cp", &format!("{target}in"), copy.to_str().expect("a path")]);
        assert_eq!(fs::read_to_string(&copy).expect("read the file"), "text");
        fs::remove_file(&copy).expect("remove the file");
    }
}

#[tier::wide]
fn a_missing_bind_source_is_created_on_the_data_partition() {
    let lab = crate::network_faults::with_busybox(1);
    let source = lab.directory().join("missing");
    let bind = format!("--volume={}:/data", source.display());
    lab.docker(1, &["run", "--name=box", &bind, "busybox", "sh", "-c", "echo text >/data/file"]);
    assert!(!source.exists(), "an appliance's root is lost at the next boot");
    let stored = lab.directory().join(format!("1/data/paths{}/file", source.display()));
    let copied = lab.directory().join("copied");
    lab.docker(1, &["cp", "box:/data/file", copied.to_str().expect("a path")]);
    for file in [stored, copied] {
        assert_eq!(fs::read_to_string(file).expect("read the file"), "text\n");
    }
}
