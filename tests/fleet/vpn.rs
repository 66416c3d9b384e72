//! Access from outside the home, with WireGuard's own tools and CoreDNS.
//!
//! A kernel without WireGuard makes `wg-quick` start `wireguard-go`, at both ends.

use std::{
    fs,
    process::{Child, Command, Stdio},
};

use crate::{
    computer::ip,
    ingress::fixture::{FLOATING, Home},
    lab::all_output,
    programs::{build_image, unpacked},
    project::Project,
};

const IMAGE: &str = "linuxserver/wireguard:1.0.20250521";
/// The router's address on the internet.
const PUBLIC: &str = "203.0.113.1";
const PAGE: &str = "http://photos.bramble.internal/cgi-bin/index.cgi";
const DASHBOARD: &str = "https://bramble.internal:7443/";

/// Builds an image with which the VPN's stack runs, but carries no traffic.
pub(crate) fn build_stand_in(project: &Project) {
    let programs =
        ">wg-quick && >nft && echo 'exec sleep 1d' >coredns && chmod +x wg-quick nft coredns";
    project.write(
        "vpn/Dockerfile",
        &format!("FROM busybox\nRUN cd /bin && {programs}\nSTOPSIGNAL SIGKILL"),
    );
    project.run(&format!("docker build -t {IMAGE} vpn"));
}

/// A phone on the internet, which reaches the home only through the router's forwarded port.
struct Phone {
    /// Holds the phone's network, mount and PID namespaces.
    init: Child,
    pid: String,
}

impl Phone {
    fn connect(home: &Home, configuration: &str) -> Self {
        let directory = home.project.lab.directory();
        fs::write(directory.join("phone.conf"), configuration.replace("DNS = ", "# DNS = "))
            .unwrap();
        let dns = configuration.lines().find_map(|line| line.strip_prefix("DNS = ")).unwrap();
        fs::write(directory.join("resolv.conf"), format!("nameserver {dns}\n")).unwrap();
        fs::write(directory.join("nsswitch.conf"), "hosts: dns\n").unwrap();
        let script = "mount --bind resolv.conf /etc/resolv.conf && \
                      mount --bind nsswitch.conf /etc/nsswitch.conf && mount -t tmpfs none /run && \
                      cp phone.conf /run && touch phone.ready && exec sleep 1h";
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "--mount", "--pid", "--kill-child", "sh", "-c", script]);
        let init = unshare.current_dir(directory).stdin(Stdio::null()).spawn().unwrap();
        home.project.lab.wait("the phone has started", || directory.join("phone.ready").exists());
        let pid = crate::lab::children(init.id())[0].to_string();
        let phone = Self { init, pid };

        let router = &home.computer.network;
        ip(router, &["link", "add", "wan", "type", "veth", "peer", "eth0", "netns", &phone.pid]);
        ip(router, &["address", "add", &format!("{PUBLIC}/24"), "dev", "wan"]);
        ip(router, &["link", "set", "wan", "up"]);
        let rules = format!(
            "echo 1 >/proc/sys/net/ipv4/ip_forward && nft 'table ip router {{
                chain arrive {{ type nat hook prerouting priority dstnat; iifname wan udp dport 4500 dnat to 10.67.0.{FLOATING}:51820; }}
                chain leave {{ type nat hook postrouting priority srcnat; oifname eth0 masquerade; }}
            }}'"
        );
        assert!(home.computer.command("sh").args(["-c", &rules]).status().unwrap().success());
        let output = phone.run(
            "ip address add 203.0.113.2/24 dev eth0 && ip link set eth0 up && ip link set lo up && \
             wg-quick up /run/phone.conf >/run/log 2>&1 </dev/null && echo connected; cat /run/log",
        );
        assert!(output.contains("connected"), "{output}");
        phone
    }

    fn run(&self, line: &str) -> String {
        let mut nsenter = Command::new("nsenter");
        nsenter.args(["--target", &self.pid, "--net", "--mount", "--pid", "sh", "-c", line]);
        all_output(&nsenter.output().unwrap())
    }

    fn open(&self, url: &str) -> String {
        self.run(&format!("curl -sSk --noproxy '*' -m 4 -w ' [%{{http_code}}]' {url}"))
    }
}

impl Drop for Phone {
    fn drop(&mut self) {
        let _ = self.init.kill();
        let _ = self.init.wait();
    }
}

#[tier::deep]
fn a_phone_opens_an_application_and_the_dashboard_by_name_before_and_after_a_failover() {
    let home = Home::new(3);
    let project = &home.project;
    let lab = &project.lab;
    let programs = format!(
        "/bin/bash /bin/ip /usr/sbin/nft /usr/bin/wg /usr/bin/wg-quick $(command -v wireguard-go) {}/bin/coredns",
        unpacked()
    );
    // Only the userspace implementation needs the TUN device.
    let rest = "RUN rm /bin/ip && ln -s /usr/bin/bash /bin/bash && \
                printf '#!/bin/sh\\nmkdir -p /dev/net; mknod /dev/net/tun c 10 200; exec wireguard-go $1' >/bin/userspace && \
                chmod +x /bin/userspace\nENV WG_QUICK_USERSPACE_IMPLEMENTATION=userspace\nVOLUME /config";
    build_image(project, IMAGE, &programs, "", rest);
    home.create("photos", "--label bramble.ingress=photos.local:8000 --publish 8001:8000");
    home.floating_ip_holder();
    project.refused("bramble vpn add phone", "the VPN is off");
    project.refused("bramble vpn enable https://home.example.org", "invalid address");
    let advice = project.run(&format!("bramble vpn enable {PUBLIC}:4500"));
    assert!(advice.contains("forward UDP port 4500 to 10.67.0.50, port 51820"), "{advice}");
    let configuration = project.run("bramble vpn add 'My phone'");
    project.refused("bramble vpn add 'My phone'", "exists");
    let phone = Phone::connect(&home, &configuration);
    let await_access = || {
        lab.wait("the phone opens the application", || phone.open(PAGE).starts_with("photos for"));
        assert!(phone.open(&PAGE.replace("bramble.internal", "local")).starts_with("photos for"));
        assert!(phone.open("http://bramble.internal:8001/cgi-bin/index.cgi").starts_with("photos"));
        let dashboard = phone.open(DASHBOARD);
        assert!(dashboard.contains("Bramble") && dashboard.ends_with("[200]"), "{dashboard}");
    };
    await_access();
    assert!(phone.open("https://bramble.internal:7443/api/nodes").ends_with("[401]"));
    let beyond = "ip route add 10.67.0.0/24 dev phone && wg set phone peer $(wg show phone peers) \
                  allowed-ips 0.0.0.0/0 && ping -c 1 -W 2 10.67.0.200";
    assert!(phone.run(beyond).contains("100% packet loss"), "the LAN is out of reach");

    let lost = lab.running(1, "vpn_wireguard")[0];
    let survivor = lab.docker_host(lost % 3 + 1);
    lab.kill(lost);
    await_access();

    project.run(&format!("bramble -H {survivor} vpn add tablet"));
    await_access();
    project.run(&format!("bramble -H {survivor} vpn rm 'My phone'"));
    let peers =
        project.run(&format!("bramble -H {survivor} exec vpn_wireguard wg show wg0 allowed-ips"));
    assert!(peers.ends_with("10.199.0.3/32") && peers.lines().count() == 1, "{peers}");
    assert!(phone.open(DASHBOARD).contains("[000]"));
}
