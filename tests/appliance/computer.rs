//! A client computer on the test network.

use std::{
    fs,
    path::PathBuf,
    process::{Child, Command, Output, Stdio},
    time::Duration,
};

use rustix::process::Signal;

use crate::{
    command::{in_namespace, run, signal, try_run, wait_for},
    segment::Segment,
};

pub const ADDRESS: &str = "10.77.0.9";
const TIMEOUT: Duration = Duration::from_secs(200);
const PASSWORD: &str = "open sesame";
/// Sets the admin password in `bramble.toml` with one hash round. The usual number takes an
/// emulated board 10 s or more.
pub const ADMIN_CONFIG: &str = "[owner]\npassword = 'pbkdf2-sha256:1:00000000000000000000000000000000:\
    ca016e1dffd0632e6362accfdf8e64b21db6196765f35005529045e40ad0a7ed'\n";

/// A computer with a stock resolver for `.local` names.
pub struct Computer {
    namespace: String,
    pub directory: PathBuf,
    avahi: Child,
}

impl Computer {
    pub fn new(segment: &Segment) -> Self {
        let namespace = format!("{}-computer", segment.namespace());
        let directory = segment.directory().join("computer");
        fs::create_dir_all(&directory).expect("create the directory");
        run("ip", &["netns", "add", &namespace]);
        segment.add_veth(&namespace, &[&format!("{ADDRESS}/24")]);
        let settings = directory.join("avahi.conf");
        let text = "[server]\nenable-dbus=no\n[publish]\ndisable-publishing=yes\n";
        fs::write(&settings, text).expect("write the settings");
        // Avahi's socket path is fixed, so the computer needs a private mount under /run.
        let start = format!(
            "mkdir -p /run/avahi-daemon && mount -t tmpfs none /run/avahi-daemon && \
             exec avahi-daemon --no-drop-root --no-chroot -f {}",
            settings.display()
        );
        let avahi = in_namespace(&namespace, "TERM", "unshare")
            .args(["--mount", "sh", "-c", &start])
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("nsenter is installed");
        Self { namespace, directory, avahi }
    }

    /// Its network namespace.
    pub fn network(&self) -> PathBuf {
        PathBuf::from("/run/netns").join(&self.namespace)
    }

    /// Moves it to another /24 subnet.
    pub fn set_address(&self, address: &str) {
        run("ip", &["-n", &self.namespace, "-4", "address", "flush", "dev", "eth0"]);
        run(
            "ip",
            &["-n", &self.namespace, "address", "add", &format!("{address}/24"), "dev", "eth0"],
        );
    }

    /// Runs a program on the computer.
    pub fn run(&self, program: &str, arguments: &[&str]) -> Output {
        self.command(program, arguments).output().expect("nsenter starts")
    }

    /// Prepares a program that is killed when the calling thread exits.
    pub fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.avahi.id().to_string(), "--net", "--mount"]);
        command.args(["setpriv", "--pdeathsig", "KILL", program]);
        command.args(arguments).env("DOCKER_TLS_VERIFY", "1");
        command.env("DOCKER_CERT_PATH", &self.directory);
        command
    }

    /// Requests a URL and returns the status and body.
    pub fn browse(&self, url: &str, extra: &[&str]) -> (String, String) {
        let all =
            ["--silent", "--insecure", "--max-time", "120", "--write-out", "%{stderr}%{http_code}"];
        let output = self.run("curl", &[&all[..], extra, &[url]].concat());
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        (text(&output.stderr), text(&output.stdout))
    }

    pub fn wait(&self, description: &str, condition: impl FnMut() -> bool) {
        wait_for(description, TIMEOUT, String::new, condition);
    }

    /// Sets the first admin password in the dashboard and downloads client credentials.
    pub fn claim_and_log_in(&self, page: &str) {
        self.wait("the dashboard responds", || self.browse(page, &[]).0 == "200");
        let choice = format!("password={PASSWORD}&again={PASSWORD}");
        // Password hashing is deliberately slow, especially under emulation.
        self.wait("the password is chosen", || {
            let (status, _) = self.browse(&format!("{page}/password"), &["--data", &choice]);
            ["303", "409"].contains(&status.as_str())
        });
        self.log_in(page);
    }

    /// Downloads client credentials from a cluster that already has the password.
    pub fn log_in(&self, page: &str) {
        // Earlier attempts would count as failed logins.
        self.wait("the password is set", || self.browse(page, &[]).1.contains(r#"id="sign-in""#));
        let archive = self.directory.join("access.tar");
        let archive = archive.to_str().expect("a path");
        let form = format!("name=laptop&password={PASSWORD}");
        self.wait("credentials are issued", || {
            let arguments = ["--output", archive, "--data", &form];
            self.browse(&format!("{page}/access"), &arguments).0 == "200"
        });
        run("tar", &["-xf", archive, "-C", self.directory.to_str().expect("a path")]);
    }
}

impl Drop for Computer {
    fn drop(&mut self) {
        signal(self.avahi.id(), Signal::TERM);
        let _ = self.avahi.wait();
        try_run("ip", &["netns", "delete", &self.namespace]);
    }
}
