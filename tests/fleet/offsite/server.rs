//! A node and a distant REST server, which DNS calls `backup.test` and mDNS `nas.local`.

use std::{
    fs::{self, File},
    io::Read,
    path::PathBuf,
    process::{Child, Stdio},
};

use tempfile::TempDir;

use super::site::Site;

pub(crate) const ADDRESS: &str = "rest:http://backup.test:8000/rest";
pub(crate) const OPTIONS: &str = "--image restic --key-file disk/key";
/// Plain restic, with the same latency.
pub(crate) const RESTIC: &str = "nsenter --net=../net/computer restic -q -r rest:http://10.67.0.200:8000/rest -p disk/key --cache-dir cache";

const SERVERS: &str = "
    dnsmasq --no-daemon --conf-file=/dev/null --no-resolv --no-hosts --local=/#/ \
        --host-record=backup.test,10.67.0.200 &
    printf '[server]\nhost-name=nas\nenable-dbus=no\nuse-ipv6=no\n[wide-area]\nenable-wide-area=no\n' > avahi.conf
    mkdir -p /run/avahi-daemon; mount -t tmpfs none /run/avahi-daemon
    avahi-daemon --no-drop-root --no-chroot -f $PWD/avahi.conf &
    exec python3 \"$0\" 10.67.0.200 $1";

pub(crate) struct RestSite {
    pub(crate) site: Site,
    servers: Child,
    disk: TempDir,
}

impl RestSite {
    pub(crate) fn new() -> Self {
        // `/tmp` may be a tmpfs, where mapped pages never become clean.
        let disk = tempfile::tempdir_in("/var/tmp").unwrap();
        let site = Site::new(1, disk.path());
        let mut unshare = site.computer.command("unshare");
        unshare.args(["--mount", "--pid", "--kill-child", "sh", "-ec", SERVERS]);
        unshare.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/fleet/offsite/server.py"));
        unshare.arg(site.project.lab.directory().join("1/paused"));
        let servers = unshare.current_dir(&disk).stderr(Stdio::null()).spawn().unwrap();
        let rest = Self { site, servers, disk };
        rest.site.project.await_output("nsenter --net=../net/computer ss -Hltn", ":8000");
        rest.set_resolver();
        rest
    }

    /// Lasts until the node restarts.
    pub(crate) fn set_resolver(&self) {
        let project = &self.site.project;
        project.write("resolv.conf", "nameserver 10.67.0.200\n");
        let node = project.lab.supervisor(1);
        project.run(&format!(
            "nsenter --mount --target {node} mount --bind $PWD/resolv.conf /etc/resolv.conf"
        ));
    }

    /// A file of the server, which the shell sees in `disk`.
    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.disk.path().join(name)
    }

    pub(crate) fn is_paused(&self) -> bool {
        let marks = fs::read_dir(self.site.project.lab.directory().join("1/paused"));
        marks.is_ok_and(|mut marks| marks.next().is_some())
    }

    /// How many requests since the last call contain a text.
    pub(crate) fn take_requests(&self, text: &str) -> usize {
        let requests = fs::read_to_string(self.path("requests")).unwrap();
        fs::write(self.path("requests"), "").unwrap();
        requests.matches(text).count()
    }

    /// Runs a command that makes a backup. `step` gets `before` and `after` when restic is about to read
    /// the running service's files and has read them, and `resumed` before the next upload.
    pub(crate) fn back_up(&self, command: &str, mut step: impl FnMut(&str)) {
        let project = &self.site.project;
        let is_live = || project.run("ls ../1/data/").contains("offsite-unfinished");
        project.run(&format!(
            "rm -f status disk/held-*; touch disk/hold; ({command}; echo exit $? > status) > output 2>&1 &"
        ));
        for (name, held, live) in [
            ("before", "held-locks", true),
            ("after", "held-snapshots", true),
            ("resumed", "held-locks", false),
        ] {
            project.lab.wait(&format!("the backup reaches the step `{name}`"), || {
                let has_ended = project.lab.directory().join("project/status").exists();
                assert!(!has_ended, "{}", project.run("cat output"));
                let mut marks = ["held-locks", "held-snapshots"].into_iter();
                let Some(mark) = marks.find(|mark| self.path(mark).exists()) else { return false };
                let is_reached = mark == held && is_live() == live;
                if is_reached {
                    step(name);
                }
                fs::remove_file(self.path(mark)).unwrap();
                is_reached
            });
        }
        fs::remove_file(self.path("hold")).unwrap();
        project.await_output("cat status", "exit");
        assert_eq!(project.run("cat status"), "exit 0", "{}", project.run("cat output"));
    }

    /// Writes 2 kB of random bytes to each numbered file of a volume.
    pub(crate) fn fill(&self, volume: &str, numbers: impl Iterator<Item = usize>) {
        let data = self.site.project.lab.directory().join(format!("1/data/volumes/{volume}/data"));
        let (mut random, mut content) = (File::open("/dev/urandom").unwrap(), [0; 2_000]);
        for number in numbers {
            let directory = data.join((number / 1_000).to_string());
            random.read_exact(&mut content).unwrap();
            fs::create_dir_all(&directory).unwrap();
            fs::write(directory.join(number.to_string()), content).unwrap();
        }
    }
}

impl Drop for RestSite {
    fn drop(&mut self) {
        let _ = self.servers.kill();
        let _ = self.servers.wait();
    }
}
