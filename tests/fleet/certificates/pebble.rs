//! Pebble, its DNS server and a mock of DuckDNS, on a computer in the lab's isolated network.

use std::{
    fs::{self, File},
    path::PathBuf,
    process::{Child, Command},
};

use serde_json::{Value, json};

use crate::ingress::fixture::Home;

pub(super) const DNS: &str = "10.67.0.200:8053";
pub(super) const DUCKDNS: &str = "https://10.67.0.200:8443";

pub(super) struct Pebble<'a> {
    home: &'a Home,
    pub(super) directory: PathBuf,
    servers: Vec<Child>,
}

impl<'a> Pebble<'a> {
    /// Starts the DNS servers. Every name resolves to node 2.
    pub(super) fn new(home: &'a Home) -> Self {
        home.project.run(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
             -subj /CN=pebble -keyout server.key -out server.pem",
        );
        let mut pebble =
            Self { home, directory: home.project.run("pwd").into(), servers: Vec::new() };
        let mut dns = pebble.program("BRAMBLE_CHALLTESTSRV");
        dns.args(["-dns01", DNS, "-defaultIPv4=10.67.0.2", "-defaultIPv6="]);
        pebble.spawn("dns", dns.args(["-http01=", "-https01=", "-tlsalpn01="]));
        let mut duckdns = home.computer.command("python3");
        pebble.spawn("duckdns", duckdns.args(["-c", include_str!("duckdns.py")]));
        pebble.request(&[DUCKDNS]);
        pebble
    }

    /// Starts a CA, saves its root as `root.pem` and returns its directory.
    pub(super) fn start_ca(&mut self, port: u16, validity_seconds: u32) -> String {
        let management = format!("127.0.0.1:{}", port + 1);
        let configuration = json!({"pebble": {
            "listenAddress": format!("10.67.0.200:{port}"), "managementListenAddress": management,
            "certificate": "server.pem", "privateKey": "server.key",
            "httpPort": 80, "tlsPort": 443, "certificateValidityPeriod": validity_seconds,
        }});
        self.home.project.write("pebble.json", &configuration.to_string());
        let mut pebble = self.program("BRAMBLE_PEBBLE");
        pebble.env("PEBBLE_VA_NOSLEEP", "1").env("PEBBLE_WFE_NONCEREJECT", "30");
        pebble.env("PEBBLE_AUTHZREUSE", "0");
        self.spawn("ca", pebble.args(["-config", "pebble.json", "-dnsserver", DNS]));
        let directory = format!("https://10.67.0.200:{port}/dir");
        self.request(&["-o", "root.pem", &format!("https://{management}/roots/0")]);
        self.request(&[&directory]);
        assert_eq!(self.count("ca", "reject 30% of good nonces"), 1);
        directory
    }

    pub(super) fn change_dns(&self, action: &str, record: &Value) {
        self.request(&["-d", &record.to_string(), &format!("http://127.0.0.1:8055/{action}")]);
    }

    /// How often the latest server of a name has logged a text.
    pub(super) fn count(&self, server: &str, text: &str) -> usize {
        fs::read_to_string(self.log(server)).unwrap().matches(text).count()
    }

    fn log(&self, server: &str) -> PathBuf {
        self.directory.join(format!("{server}.log"))
    }

    fn program(&self, variable: &str) -> Command {
        self.home.computer.command(&std::env::var(variable).expect("tests/run installs Pebble"))
    }

    fn spawn(&mut self, name: &str, command: &mut Command) {
        let _ = fs::remove_file(self.log(name));
        let log = File::create(self.log(name)).unwrap();
        command.current_dir(&self.directory).stdout(log.try_clone().unwrap()).stderr(log);
        self.servers.push(command.env("NO_PROXY", "*").spawn().unwrap());
    }

    /// Repeats a request until its server has started.
    fn request(&self, arguments: &[&str]) {
        let mut curl = self.home.computer.command("curl");
        curl.current_dir(&self.directory).args(["-fsk", "--noproxy", "*", "-m", "30"]);
        curl.args(arguments);
        self.home
            .project
            .lab
            .wait(&arguments.join(" "), || curl.output().unwrap().status.success());
    }
}

impl Drop for Pebble<'_> {
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _ = server.kill();
            let _ = server.wait();
        }
        if std::thread::panicking() {
            println!("{}", fs::read_to_string(self.log("ca")).unwrap_or_default());
        }
    }
}
