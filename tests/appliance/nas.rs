//! A NAS on the test network that shares a directory over NFS and SMB.

use std::{
    fs::{self, File},
    io::Write,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use rustix::process::Signal;

use crate::{
    command::{in_namespace, run, signal, try_run},
    segment::Segment,
};

/// The NAS's address, and the only user of its SMB share.
pub const ADDRESS: &str = "10.77.0.8";
pub const USER: &str = "root";
pub const PASSWORD: &str = "open-sesame";

/// Its mDNS name, which the DNS server does not know.
pub const NAME: &str = "nas.local";

/// A server that exports `share` over SMB and NFSv4.
pub struct Nas {
    namespace: String,
    directory: PathBuf,
    servers: Vec<Child>,
}

impl Nas {
    pub fn new(segment: &Segment) -> Self {
        let namespace = format!("{}-station", segment.namespace());
        let directory = segment.directory().join("station");
        for part in ["share", "state"] {
            fs::create_dir_all(directory.join(part)).expect("create the directory");
        }
        run("ip", &["netns", "add", &namespace]);
        segment.add_veth(&namespace, &[&format!("{ADDRESS}/24")]);
        let mut nas = Self { namespace, directory, servers: Vec::new() };
        nas.start_nfs();
        nas.start_smb();
        nas.announce_name();
        nas.serve_time();
        nas
    }

    /// The shared directory.
    pub fn share(&self) -> PathBuf {
        self.directory.join("share")
    }

    /// Avoids NFS 4.2, where this server's READ_PLUS returns zeros to current kernels.
    fn start_nfs(&mut self) {
        let (settings, directory) = (self.directory.join("nfs.conf"), self.directory.display());
        let text = format!(
            "NFS_CORE_PARAM {{ Protocols = 4; Enable_NLM = false; Enable_RQUOTA = false; }}\n\
             NFSv4 {{ Minor_Versions = 1; Grace_Period = 1; Lease_Lifetime = 5; RecoveryBackend = fs; RecoveryRoot = {directory}/state; }}\n\
             EXPORT {{ Export_Id = 1; Path = {directory}/share; Pseudo = /share; Access_Type = RW;\n\
             Squash = No_Root_Squash; SecType = sys; Protocols = 4; FSAL {{ Name = VFS; }} }}\n"
        );
        fs::write(&settings, text).expect("write the settings");
        let (log, pid) = (self.directory.join("nfs.log"), self.directory.join("nfs.pid"));
        let arguments = [Path::new("-F"), "-f".as_ref(), &settings, "-L".as_ref(), &log];
        self.start("ganesha.nfsd", &[&arguments[..], &["-p".as_ref(), &pid]].concat());
    }

    fn start_smb(&mut self) {
        let (settings, directory) = (self.directory.join("smb.conf"), self.directory.display());
        let directories = ["private dir", "lock directory", "state directory", "cache directory"];
        let directories = directories.iter().chain(&["pid directory", "ncalrpc dir"]);
        let directories: String =
            directories.map(|key| format!("{key} = {directory}/state\n")).collect();
        let text = format!(
            "[global]\n{directories}log file = {directory}/smb.log\n\
             passdb backend = smbpasswd:{directory}/state/passwd\ndisable netbios = yes\nsmb ports = 445\n\
             load printers = no\n[share]\npath = {directory}/share\nread only = no\n"
        );
        fs::write(&settings, text).expect("write the settings");
        let mut smbpasswd = Command::new("smbpasswd")
            .arg("-c")
            .arg(&settings)
            .args(["-s", "-a", USER])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("samba is installed: `tests/run shares` does it");
        let mut stdin = smbpasswd.stdin.take().expect("a pipe");
        write!(stdin, "{PASSWORD}\n{PASSWORD}\n").expect("write to stdin");
        drop(stdin);
        assert!(smbpasswd.wait().expect("wait for exit").success(), "the user is created");
        let arguments = ["-F".as_ref(), "-s".as_ref(), &*settings];
        self.start("smbd", &arguments);
    }

    fn announce_name(&mut self) {
        let settings = self.directory.join("avahi.conf");
        fs::write(&settings, "[server]\nhost-name=nas\nenable-dbus=no\nuse-ipv6=no\n").unwrap();
        let script = "mkdir -p /run/avahi-daemon && mount -t tmpfs none /run/avahi-daemon && \
                      exec avahi-daemon --no-drop-root --no-chroot -f \"$0\"";
        let arguments = ["--mount", "sh", "-c", script, settings.to_str().unwrap()];
        self.start("unshare", &arguments.map(Path::new));
    }

    /// `-x` keeps chrony from adjusting the host's clock.
    fn serve_time(&mut self) {
        let program = std::env::var("BRAMBLE_CHRONYD").expect("tests/run sets BRAMBLE_CHRONYD");
        let pid = format!("pidfile {}/chrony.pid", self.directory.display());
        let arguments =
            [&program, "-xd", "-uroot", "cmdport 0", "bindcmdaddress /", "allow", "local", &pid];
        self.start("env", &arguments.map(Path::new));
    }

    fn start(&mut self, program: &str, arguments: &[&Path]) {
        let log =
            File::create(self.directory.join(format!("{program}.out"))).expect("create the file");
        let server = in_namespace(&self.namespace, "TERM", program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("clone the handle"))
            .stderr(log)
            .spawn()
            .expect("nsenter is installed");
        self.servers.push(server);
    }
}

impl Drop for Nas {
    fn drop(&mut self) {
        for server in &mut self.servers {
            signal(server.id(), Signal::TERM);
            let _ = server.wait();
        }
        try_run("ip", &["netns", "delete", &self.namespace]);
    }
}
