//! A lab with restic's image, and an SFTP server whose disk outlives the lab.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Child, Stdio},
};

use bramble_images::{FileContent, ImageBuilder};

use crate::{
    computer::{Computer, ip},
    project::Project,
};

/// Everything that a restore needs besides the recovery key.
pub(crate) const REPOSITORY: &str = "sftp://pi@10.67.0.200:2022/repository --image restic \
                                     --ssh-key disk/client --known-hosts disk/known-hosts";

/// Runs in its own namespaces, with its own user database. OpenSSH 10 starts helper programs from
/// a fixed path, where the unpacked package has not installed them.
const SERVER: &str = "mount -t tmpfs none /run; mkdir /run/sshd; mount --bind passwd /etc/passwd
    mount --bind ${0%/sbin/sshd}/lib/openssh /usr/lib/openssh
    exec $0 -Def /dev/null -h $PWD/server -o ListenAddress=10.67.0.200:2022 -o StrictModes=no \
    -o AuthorizedKeysFile=$PWD/client.pub -o KexAlgorithms=curve25519-sha256 \
    -o \"Subsystem sftp internal-sftp -d $PWD/files\"";

pub(crate) struct Site {
    pub(crate) project: Project,
    pub(crate) computer: Computer,
    server: Child,
}

impl Site {
    /// The shell sees `disk` under that name, and the recovery key as `disk/key`.
    pub(crate) fn new(nodes: u8, disk: &Path) -> Self {
        let project = Project::new(nodes);
        project.run(&format!(
            "ln -s {} disk && ln -s {} bin/restic",
            disk.display(),
            program("RESTIC").display()
        ));
        if !disk.join("key").exists() {
            project.run(
                "set -e; cd disk; mkdir files; bramble cluster recovery-key key
                 for name in client server; do ssh-keygen -q -t ed25519 -N '' -f $name; done
                 echo \"[10.67.0.200]:2022 $(cat server.pub)\" > known-hosts",
            );
            write_image(&project, disk);
        }
        project.run("docker load -i disk/restic.tar");
        let computer = Computer::attach(&project.lab);
        let mut unshare = computer.command("unshare");
        unshare
            .args(["--mount", "--pid", "--kill-child", "sh", "-ec", SERVER])
            .arg(program("SSHD"));
        let server = unshare.current_dir(disk).stderr(Stdio::null()).spawn().unwrap();
        let site = Self { project, computer, server };
        site.project.lab.wait("the SFTP server listens", || {
            !site.computer.command("ss").arg("-Hltn").output().unwrap().stdout.is_empty()
        });
        site
    }

    /// Sets the server's network link `up` or `down`.
    pub(super) fn set_link(&self, state: &str) {
        ip(&self.computer.network, &["link", "set", "eth0", state]);
    }

    /// The node of a service's only task, once it runs.
    pub(super) fn node_of(&self, service: &str) -> u8 {
        let (lab, mut nodes) = (&self.project.lab, Vec::new());
        lab.wait(&format!("{service} runs"), || {
            nodes = lab.running(self.project.node, service);
            nodes.len() == 1
        });
        nodes[0]
    }

    /// Runs a script in a service's container.
    pub(crate) fn exec(&self, service: &str, script: &str) -> String {
        let (lab, node) = (&self.project.lab, self.node_of(service));
        let id = lab.docker(node, &["ps", "-q", "--filter", &format!("name={service}")]);
        lab.docker(node, &["exec", id.trim(), "sh", "-ec", script]).trim().to_owned()
    }

    /// A file in a service's volume, as the test sees it.
    pub(super) fn file(&self, service: &str, volume: &str, name: &str) -> PathBuf {
        let (lab, node) = (&self.project.lab, self.node_of(service));
        let path = lab.docker(node, &["volume", "inspect", "-f", "{{.Mountpoint}}", volume]);
        format!("/proc/{}/root{}/{name}", lab.supervisor(node), path.trim()).into()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

fn program(name: &str) -> PathBuf {
    let variable = format!("BRAMBLE_{name}");
    std::env::var_os(&variable).unwrap_or_else(|| panic!("tests/run sets {variable}")).into()
}

fn write_image(project: &Project, disk: &Path) {
    fs::write(disk.join("passwd"), "pi:*:0:0::/:/bin/sh\nsshd:x:9:9::/:\n").unwrap();
    let mut image = ImageBuilder::new()
        .file("usr/bin/restic", FileContent::Copy(program("RESTIC")), 0o755)
        .file("usr/bin/sleep", FileContent::Copy("/usr/bin/sleep".into()), 0o755)
        .file("etc/passwd", FileContent::Copy(disk.join("passwd")), 0o644);
    let files = project.run("echo /usr/bin/ssh; ldd /usr/bin/ssh");
    for path in files.split_whitespace().filter(|word| word.starts_with('/')) {
        image = image.file(path, FileContent::Copy(path.into()), 0o755);
    }
    let archive = File::create(disk.join("restic.tar")).unwrap();
    image.write_archive(&"restic".parse().unwrap(), archive).unwrap();
}
