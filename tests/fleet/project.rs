//! A lab with a `busybox` image, and a shell in a copy of `tests/fixtures/compose`.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Command, Output},
};

use bramble_images::{FileContent, ImageBuilder};

use crate::lab::{Lab, all_output, binary};

pub(crate) struct Project {
    pub(crate) lab: Lab,
    /// The node that the shell's clients use.
    pub(crate) node: u8,
    directory: PathBuf,
}

impl Project {
    pub(crate) fn new(nodes: u8) -> Self {
        let lab = Lab::up(nodes);
        let directory = lab.directory().join("project");
        fs::create_dir_all(directory.join("bin")).unwrap();
        std::os::unix::fs::symlink(binary(), directory.join("bin/bramble")).unwrap();
        ImageBuilder::new()
            .file("bin/busybox", FileContent::Copy("/usr/bin/busybox".into()), 0o755)
            .directory("tmp", 0o1777)
            .write_archive(
                &"base".parse().unwrap(),
                File::create(directory.join("base.tar")).unwrap(),
            )
            .unwrap();
        let project = Self { lab, node: 1, directory };
        // A shell as PID 1 ignores SIGTERM, which would cost ten seconds for each task.
        project.write("base/Dockerfile", "FROM base\nRUN [\"/bin/busybox\", \"--install\", \"-s\", \"/bin\"]\nSTOPSIGNAL SIGKILL\nCMD sleep 1d\n");
        project.run(concat!("cp -r '", env!("CARGO_MANIFEST_DIR"), "/fixtures/compose/.' ."));
        project.run("docker load -i base.tar && docker build -t busybox base");
        project
    }

    /// Copies an image to every node, so that a test can lose any of them at once.
    pub(crate) fn spread_image(&self, image: &str, nodes: u8) {
        for node in 1..=nodes {
            let container = self.lab.docker(node, &["create", image, "sh"]);
            self.lab.docker(node, &["rm", "--volumes", container.trim()]);
        }
    }

    /// Makes a manager a worker, which has no copy of the cluster's state.
    pub(crate) fn demote(&self, node: u8) {
        self.run(&format!("docker node demote board{node}"));
        let managers = "docker node ls --format '{{.Hostname}}:{{.ManagerStatus}}:'";
        self.await_output(managers, &format!("board{node}::"));
    }

    pub(crate) fn write(&self, path: &str, content: &str) {
        let path = self.directory.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    pub(crate) fn shell(&self, line: &str) -> Output {
        self.command("timeout").args(["120", "sh", "-c", line]).output().unwrap()
    }

    /// A program with the shell's directory and environment.
    pub(crate) fn command(&self, program: &str) -> Command {
        let path = format!("{}/bin:{}", self.directory.display(), std::env::var("PATH").unwrap());
        let mut command = Command::new(program);
        command
            .current_dir(&self.directory)
            .env("DOCKER_HOST", self.lab.docker_host(self.node))
            .env("DOCKER_BUILDKIT", "0")
            .env("PATH", path);
        command
    }

    /// The standard output of a command that must succeed.
    #[track_caller]
    pub(crate) fn run(&self, line: &str) -> String {
        let output = self.shell(line);
        assert!(output.status.success(), "{line}: {}", all_output(&output));
        String::from_utf8_lossy(&output.stdout).trim().to_owned()
    }

    /// The output of a command that must fail with a message.
    #[track_caller]
    pub(crate) fn refused(&self, line: &str, message: &str) -> String {
        let output = self.shell(line);
        assert!(
            !output.status.success() && all_output(&output).contains(message),
            "{line}: {}",
            all_output(&output)
        );
        all_output(&output)
    }

    /// Waits until a command prints a text.
    pub(crate) fn await_output(&self, line: &str, text: &str) {
        let mut last = PrintOnPanic(String::new());
        self.lab.wait(&format!("`{line}` prints `{text}`"), || {
            last.0 = all_output(&self.shell(line));
            last.0.contains(text)
        });
    }

    /// Whether a node gets a page from an address in the lab.
    pub(crate) fn reaches(&self, node: u8, address: &str) -> bool {
        self.lab
            .on_node(node, "curl")
            .args(["-sf", "-m", "2", "--noproxy", "*", address])
            .output()
            .unwrap()
            .status
            .success()
    }
}

struct PrintOnPanic(String);

impl Drop for PrintOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("last output: {}", self.0);
        }
    }
}
