//! Avahi on the client: an independent mDNS resolver, and a device with a name of its own.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::Ipv4Addr,
    os::unix::net::UnixStream,
    process::{Child, Stdio},
};

use super::fixture::Home;

pub(crate) struct Avahi(Child);

impl Avahi {
    pub(crate) fn start(home: &Home, hostname: &str) -> Self {
        let lab = &home.project.lab;
        let settings = lab.directory().join("avahi.conf");
        let text = format!(
            "[server]\nhost-name={hostname}\nenable-dbus=no\nuse-ipv6=no\n[wide-area]\nenable-wide-area=no\n"
        );
        fs::write(&settings, text).unwrap();
        let script = "mkdir -p /run/avahi-daemon && mount -t tmpfs none /run/avahi-daemon && echo && \
                      exec avahi-daemon --no-drop-root --no-chroot -f $0";
        let mut command = home.computer.command("unshare");
        command.args(["--mount", "sh", "-c", script]).arg(settings);
        let mut avahi = Self(command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
        // Until its directory is mounted, the socket's path would lead to the host's daemon.
        let mut output = BufReader::new(avahi.0.stdout.as_mut().unwrap());
        assert_eq!(output.read_line(&mut String::new()).unwrap(), 1);
        lab.wait("Avahi has its name", || avahi.resolve(&format!("{hostname}.local")).is_some());
        avahi
    }

    /// The last byte of the name's address.
    pub(crate) fn resolve(&self, name: &str) -> Option<u8> {
        self.address(name).map(|address| address.octets()[3])
    }

    pub(crate) fn address(&self, name: &str) -> Option<Ipv4Addr> {
        let path = format!("/proc/{}/root/run/avahi-daemon/socket", self.0.id());
        let mut socket = UnixStream::connect(path).ok()?;
        socket.write_all(format!("RESOLVE-HOSTNAME-IPV4 {name}\n").as_bytes()).ok()?;
        let line = BufReader::new(socket).lines().next()?.ok()?;
        line.strip_prefix('+')?.rsplit(' ').next()?.parse().ok()
    }
}

impl Drop for Avahi {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}
