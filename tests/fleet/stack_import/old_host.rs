//! A one-node lab, and a `dockerd` with the image `app` from which to import the project `shop`.

use std::{
    fs,
    io::{BufRead, BufReader},
    process::{ExitStatus, Stdio},
};

use bramble_images::ImageBuilder;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::{dockerd::Dockerd, images, project::Project};

pub(crate) struct OldHost {
    dockerd: Dockerd,
    pub(crate) project: Project,
    /// Outside the lab's directory, because a path below `/run` belongs to the system.
    disk: TempDir,
}

impl OldHost {
    pub(crate) fn new(compose: &str) -> Self {
        let project = Project::new(1);
        let host = Self {
            dockerd: Dockerd::attach(&project.lab, 1),
            project,
            disk: tempfile::tempdir().unwrap(),
        };
        fs::create_dir(host.disk.path().join("shop")).unwrap();
        host.write("compose.yaml", compose);
        host.run(
            "mkdir -p ../root/bin; cp /usr/bin/busybox ../root/bin; chroot ../root /bin/busybox --install -s /bin
             echo 1 > ../root/version; tar -cC ../root . | old import - app",
        );
        host
    }

    /// Loads an image into the `dockerd`, which may be too old for OCI archives.
    pub(crate) fn load(&self, image: &ImageBuilder, name: &str) {
        images::write(image, name, self.disk.path());
        self.run(&format!("cd ..; skopeo --insecure-policy copy oci-archive:{name}.tar docker-archive:{name}.old:{name}:latest
             old load -i {name}.old"));
    }

    /// Writes a file of the project. `@DISK@` stands for the directory above it.
    pub(crate) fn write(&self, name: &str, text: &str) {
        let text = text.replace("@DISK@", self.disk.path().to_str().unwrap());
        fs::write(self.disk.path().join("shop").join(name), text).unwrap();
    }

    /// Runs a script in the project's directory. `old` and `compose` address the `dockerd`.
    #[track_caller]
    pub(crate) fn run(&self, script: &str) -> String {
        self.project.run(&self.script(script))
    }

    #[track_caller]
    pub(crate) fn refused(&self, script: &str, message: &str) -> String {
        self.project.refused(&self.script(script), message)
    }

    pub(crate) fn await_output(&self, script: &str, text: &str) {
        self.project.await_output(&self.script(script), text);
    }

    /// Starts an import. Once it prints `text`, closes its output, signals it and runs `then`.
    pub(crate) fn interrupt(
        &self,
        options: &str,
        text: &str,
        signal: Signal,
        then: &str,
    ) -> ExitStatus {
        let mut command = self.project.command("sh");
        command.args(["-c", &self.script(&format!("exec $IMPORT -y {options} 2>&1"))]);
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
        let has_printed = lines.inspect(|line| println!("{line}")).any(|line| line.contains(text));
        kill_process(Pid::from_child(&child), signal).unwrap();
        self.run(if has_printed { then } else { "" });
        let status = child.wait().unwrap();
        assert!(has_printed, "the import ended before `{text}`");
        status
    }

    /// Whether a service's container runs, and its restart policy.
    pub(crate) fn state(&self, service: &str) -> String {
        let format = "{{.State.Running}} {{.HostConfig.RestartPolicy.Name}}";
        self.run(&format!("old inspect -f '{format}' shop-{service}-1"))
    }

    pub(crate) fn script(&self, script: &str) -> String {
        let (disk, socket) = (self.disk.path().display(), self.dockerd.host());
        format!(
            "set -e; cd {disk}/shop; export XDG_STATE_HOME={disk}/state
             IMPORT='bramble stack import shop --from {socket}'
             old() {{ DOCKER_HOST={socket} docker \"$@\"; }}
             compose() {{ DOCKER_HOST={socket} \"$BRAMBLE_DOCKER_COMPOSE\" \"$@\"; }}
             {script}"
        )
    }
}

impl Drop for OldHost {
    fn drop(&mut self) {
        self.project.shell(&self.script("old rm -f $(old ps -aq)"));
    }
}
