//! A lab with the proxy's image, a routed application and a client on its LAN.

use std::{fs, path::PathBuf, process::Command};

use super::caddy_image;
use crate::{
    computer::Computer,
    lab::{Lab, all_output},
    project::Project,
};

/// The last byte of the floating IP.
pub(crate) const FLOATING: u8 = 50;
pub(crate) const PROXY: &str = "bramble-ingress";
/// A web server whose page shows `$APP` and the client's address.
const APPLICATION: &str = r#"FROM busybox
COPY index.cgi /www/cgi-bin/
RUN chmod +x /www/cgi-bin/index.cgi
CMD exec httpd -f -h /www -p ${PORT:-8000} -r $APP
"#;
const PAGE: &str = r#"#!/bin/sh
printf 'Content-Type: text/plain\r\n\r\n%s for %s' "$APP" "$HTTP_X_FORWARDED_FOR"
"#;

/// Packs `$BRAMBLE_CADDY` as the proxy's image. Call it before the first route, so that nothing is
/// pulled. ACME stays off, which is its default.
pub(crate) fn prepare(lab: &Lab) {
    let archive = lab.directory().join("caddy.tar");
    caddy_image::write(&archive);
    lab.docker(1, &["load", "-i", archive.to_str().unwrap()]);
    fs::remove_file(archive).unwrap();
    lab.bramble(&["ingress", "config", "--image", caddy_image::NAME]);
}

pub(crate) struct Home {
    pub(crate) computer: Computer,
    pub(crate) project: Project,
}

impl Home {
    pub(crate) fn new(nodes: u8) -> Self {
        let project = Project::new(nodes);
        prepare(&project.lab);
        project.write("routed/Dockerfile", APPLICATION);
        project.write("routed/index.cgi", PAGE);
        project.run("docker build -t app routed");
        Self { computer: Computer::attach(&project.lab), project }
    }

    pub(crate) fn create(&self, name: &str, options: &str) {
        self.project
            .run(&format!("docker service create -d --name {name} -e APP={name} {options} app"));
    }

    /// Creates a service that runs Caddy as an application.
    pub(crate) fn create_caddy(&self, name: &str, options: &str, arguments: &str) {
        let image = caddy_image::NAME;
        self.project.run(&format!(
            "docker service create -d --name {name} {options} {image} caddy {arguments}"
        ));
    }

    /// A request for `url`, sent to 10.67.0.`host` whatever its name. It prints the body and the status.
    pub(crate) fn curl(&self, host: u8, url: &str) -> Command {
        let mut curl = self.computer.command("curl");
        curl.args(["-sk", "--noproxy", "*", "-m", "60", "-w", " [%{http_code}]%{redirect_url}"]);
        curl.args(["--connect-to", &format!("::10.67.0.{host}:"), url]);
        curl
    }

    pub(crate) fn get(&self, host: u8, url: &str, options: &[&str]) -> String {
        all_output(&self.curl(host, url).args(options).output().unwrap())
    }

    pub(crate) fn await_page(&self, host: u8, url: &str, text: &str) {
        let what = format!("{url} at 10.67.0.{host} shows `{text}`");
        self.project.lab.wait(&what, || self.get(host, url, &["-m", "5"]).contains(text));
    }

    /// Sets the floating IP, and returns the one node that holds it.
    pub(crate) fn floating_ip_holder(&self) -> u8 {
        let lab = &self.project.lab;
        self.project.run(&format!("bramble cluster update --shared-address 10.67.0.{FLOATING}"));
        let holds = |node: &u8| {
            let addresses = all_output(&lab.on_node(*node, "ip").arg("address").output().unwrap());
            addresses.contains(&format!("10.67.0.{FLOATING}/"))
        };
        let mut holders = Vec::new();
        lab.wait("one node holds the floating IP", || {
            holders = (1..=lab.nodes).filter(holds).collect();
            holders.len() == 1
        });
        holders[0]
    }

    /// The network namespace of the application `name` on a node.
    pub(crate) fn namespace(&self, node: u8, name: &str) -> PathBuf {
        let is_named = |pid: &u32| {
            let command = fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            command.split('\0').any(|argument| argument == name)
        };
        let pid = self.project.lab.container_processes(node).into_iter().find(is_named).unwrap();
        format!("/proc/{pid}/ns/net").into()
    }
}
