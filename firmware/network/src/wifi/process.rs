//! The `wpa_supplicant` process, whether this daemon started it or an earlier one did.

use std::{
    ffi::OsString,
    fs::{self, DirBuilder, File},
    io::{self, Write},
    os::{
        fd::{AsFd, OwnedFd},
        unix::{
            ffi::OsStrExt,
            fs::{DirBuilderExt, OpenOptionsExt},
        },
    },
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use rustix::process::{
    Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, pidfd_open, pidfd_send_signal, waitid,
};
use tokio::{
    io::{Interest, unix::AsyncFd},
    time::timeout,
};

/// The delay between `SIGTERM` and `SIGKILL`.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// The output file is in memory, and is emptied at this size.
const OUTPUT_MAX: u64 = 16 << 10;

/// The program and its run-time files.
pub(super) struct Paths {
    program: PathBuf,
    /// Readable only by root: the configuration contains the password.
    directory: PathBuf,
}

impl Default for Paths {
    fn default() -> Self {
        Self { program: "/usr/sbin/wpa_supplicant".into(), directory: "/run/wpa_supplicant".into() }
    }
}

impl Paths {
    pub(super) fn control_socket(&self, interface: &str) -> PathBuf {
        self.directory.join(interface)
    }

    pub(super) fn client_socket(&self) -> PathBuf {
        self.directory.join("bramble.sock")
    }

    /// The last line of output. Errors about the configuration are skipped, as they may quote it.
    pub(super) fn last_output(&self) -> Option<String> {
        let output = fs::read(self.output()).ok()?;
        let output = String::from_utf8_lossy(&output);
        output.lines().rfind(|line| !line.starts_with("Line ")).map(str::to_owned)
    }

    pub(super) fn limit_output(&self) {
        if fs::metadata(self.output()).is_ok_and(|file| file.len() > OUTPUT_MAX) {
            // The next call tries again.
            let _ = File::create(self.output());
        }
    }

    fn config(&self) -> PathBuf {
        self.directory.join("wpa_supplicant.conf")
    }

    /// A file, because a pipe would break when the daemon exits.
    fn output(&self) -> PathBuf {
        self.directory.join("wpa_supplicant.log")
    }

    /// The interface is last, so that all earlier arguments identify a supplicant of ours.
    fn arguments(&self, interface: &str) -> [OsString; 8] {
        let (config, directory) = (self.config().into(), self.directory.clone().into());
        let (quiet, driver) = ("-qq".into(), "-Dnl80211".into());
        [quiet, driver, "-c".into(), config, "-C".into(), directory, "-i".into(), interface.into()]
    }
}

/// A running supplicant. Dropping this leaves it running.
pub(super) struct Supplicant(AsyncFd<OwnedFd>);

impl Supplicant {
    /// Leaves exactly one supplicant running, with `config` on `interface`.
    pub(super) async fn ensure(paths: &Paths, interface: &str, config: &str) -> io::Result<Self> {
        let is_current = fs::read(paths.config()).is_ok_and(|known| known == config.as_bytes());
        let mut adopted = None;
        for (supplicant, own_interface) in Self::find(paths)? {
            if adopted.is_none() && is_current && own_interface == interface.as_bytes() {
                adopted = Some(supplicant);
            } else {
                supplicant.stop().await;
            }
        }
        adopted.map_or_else(|| Self::start(paths, interface, config), Ok)
    }

    /// Waits for the process to exit.
    pub(super) async fn exited(&self) {
        // This fails only while the runtime shuts down.
        let _ = self.0.readable().await;
        // PID 1 reaps a supplicant that an earlier daemon started.
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG;
        let _ = waitid(WaitId::PidFd(self.0.as_fd()), options);
    }

    pub(super) async fn stop(self) {
        // A signal fails only if the process has exited.
        let _ = pidfd_send_signal(&self.0, Signal::TERM);
        if timeout(STOP_TIMEOUT, self.exited()).await.is_err() {
            let _ = pidfd_send_signal(&self.0, Signal::KILL);
            self.exited().await;
        }
    }

    fn start(paths: &Paths, interface: &str, config: &str) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(&paths.directory)?;
        let mut private = File::options();
        private.create(true).mode(0o600);
        let mut file = private.clone().write(true).truncate(true).open(paths.config())?;
        file.write_all(config.as_bytes())?;
        let output = private.append(true).open(paths.output())?;
        output.set_len(0)?;
        let child = Command::new(&paths.program)
            .args(paths.arguments(interface))
            .env_clear()
            .stdin(Stdio::null())
            .stdout(output.try_clone()?)
            .stderr(output)
            .spawn()?;
        Self::open(Pid::from_child(&child))
    }

    #[expect(unsafe_code, reason = "tokio has no safe way to register a descriptor")]
    fn open(pid: Pid) -> io::Result<Self> {
        let descriptor = pidfd_open(pid, PidfdFlags::empty())?;
        // SAFETY: the descriptor is owned, and so stays open as long as it is registered.
        Ok(Self(unsafe { AsyncFd::register_with_interest(descriptor, Interest::READABLE) }?))
    }

    /// Our running supplicants and their interfaces. A PID file would miss one whose daemon was
    /// killed just after starting it.
    fn find(paths: &Paths) -> io::Result<Vec<(Self, Vec<u8>)>> {
        let arguments = paths.arguments("");
        let signature = arguments.each_ref().map(|argument| argument.as_bytes()).join(&0);
        let mut found = Vec::new();
        for entry in fs::read_dir("/proc")?.flatten() {
            let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
            let Some(pid) = number.and_then(Pid::from_raw) else { continue };
            let line = fs::read(entry.path().join("cmdline")).unwrap_or_default();
            let Some(start) = line.windows(signature.len()).position(|part| part == signature)
            else {
                continue;
            };
            let interface = line[start + signature.len()..].strip_suffix(&[0]).unwrap_or_default();
            match Self::open(pid) {
                Ok(supplicant) => found.push((supplicant, interface.to_vec())),
                Err(_) if !entry.path().exists() => {}
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::{Duration, Paths, Supplicant, fs};

    /// Records its PID, then runs until the test's directory is removed.
    const SCRIPT: &str = "#!/bin/sh\necho $$ >>\"$0.pids\"\necho started\necho 'Line 9: secret'\n\
        while [ -e \"$0\" ]; do /bin/sleep 0.1; done\n";

    /// Whether each of the first `count` started processes still exists.
    async fn running(paths: &Paths, count: usize) -> Vec<bool> {
        for _ in 0..3000 {
            let pids = fs::read_to_string(paths.program.with_extension("pids")).unwrap_or_default();
            if pids.lines().count() >= count && paths.last_output().is_some() {
                return pids.lines().map(|it| fs::exists(format!("/proc/{it}")).unwrap()).collect();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("fewer than {count} processes started");
    }

    #[tokio::test]
    async fn a_supplicant_is_adopted_unless_its_settings_differ() {
        let dir = tempfile::tempdir().unwrap();
        let (program, directory) = (dir.path().join("program"), dir.path().join("run"));
        fs::write(&program, SCRIPT).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
        let paths = Paths { program, directory };
        let steps: [(&str, &str, &[bool]); 4] = [
            ("wlan0", "first", &[true]),
            ("wlan0", "first", &[true]),
            ("wlan0", "second", &[false, true]),
            ("wlan1", "second", &[false, false, true]),
        ];
        for (interface, config, expected) in steps {
            Supplicant::ensure(&paths, interface, config).await.unwrap();
            assert_eq!(running(&paths, expected.len()).await, expected, "{interface} {config}");
        }
        assert_eq!(fs::metadata(paths.config()).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(paths.last_output().as_deref(), Some("started"));
        Supplicant::ensure(&paths, "wlan1", "second").await.unwrap().stop().await;
        assert_eq!(running(&paths, 3).await, [false; 3]);
    }
}
