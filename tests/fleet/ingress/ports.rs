//! Ownership of ports 80 and 443, and their responses to clients outside the LAN.

use std::net::TcpListener;

use bramble_tests::traffic::on;

use super::fixture::{Home, PROXY};
use crate::computer::ip;

/// Further addresses of the client.
const OUTSIDER: &str = "203.0.113.9";
const ROUTER: &str = "10.67.0.254";
const NEIGHBOUR: &str = "10.67.0.201";
const DASHBOARD: [&str; 2] = ["https://bramble.local", "https://10.67.0.1"];

#[tier::wide]
fn the_dashboard_the_proxy_and_other_servers_share_the_web_ports() {
    let home = Home::new(1);
    let (project, lab) = (&home.project, &home.project.lab);
    add_router(&home);
    assert_eq!(project.run("docker service ls -q"), "", "no proxy without routes");
    check_dashboard(&home, " [000]");

    create_routes(&home, "");
    check_routes(&home, 1);
    check_dashboard(&home, "Not found\n [404]");
    check_origin_and_rate_limit(&home);
    project.refused("docker run --rm busybox wget -O- http://10.67.0.1", "404 Not Found");
    project.run("bramble ingress config --trusted-subnet 203.0.113.0/24");
    for url in ["https://photos.example.org", DASHBOARD[0]] {
        lab.wait("it is trusted", || {
            home.get(1, url, &["--interface", OUTSIDER]).ends_with("[200]")
        });
    }
    project.run("bramble ingress config --no-trusted-subnets");

    let listener =
        on(&lab.network(1), || TcpListener::bind("0.0.0.0:443")).join().unwrap().unwrap();
    listener.set_nonblocking(true).unwrap();
    lab.wait("a host process gets its port", || {
        home.get(1, DASHBOARD[0], &["-m", "0.5"]);
        listener.accept().is_ok()
    });
    drop(listener);
    home.await_page(1, "https://photos.local", "photos for");

    project.run("docker run -d --name standalone -p 80:8000 -e APP=standalone app");
    home.await_page(1, "http://photos.local", "standalone for");
    project.run("docker rm -f standalone");

    home.create("own", "-p 80:8000 -p 443:8000");
    for url in ["http://photos.local", "http://photos.local:443"] {
        home.await_page(1, url, "own for");
    }
    project.await_output("bramble ingress ls", "is used by service own");
    project.run("docker service rm own");
    home.await_page(1, "https://photos.local", "photos for");

    project.run("bramble ingress config --http-port 8080");
    home.await_page(1, "http://bramble.local:8080", "[307]https://bramble.local:7443/");

    project.run("docker service rm photos blog");
    lab.wait("the proxy is removed", || lab.container_processes(1).is_empty());
    project.refused(&format!("docker service inspect {PROXY}"), PROXY);
    check_dashboard(&home, " [000]");

    project.run("docker run -d --restart always --network host -e APP=undeclared -e PORT=80 app");
    home.await_page(1, "http://10.67.0.1", "undeclared for");
}

/// Makes the client the nodes' default gateway, with an address outside the LAN behind it.
pub(super) fn add_router(home: &Home) {
    for address in [OUTSIDER, ROUTER, NEIGHBOUR] {
        ip(&home.computer.network, &["address", "add", &format!("{address}/32"), "dev", "lo"]);
    }
    for node in 1..=home.project.lab.nodes {
        ip(&home.project.lab.network(node), &["route", "add", "default", "via", ROUTER]);
    }
    let lab = &home.project.lab;
    lab.wait("a node has reported the new gateway", || {
        let status = lab.get(1, "/bramble/ingress").unwrap_or_default();
        status["Routers"][0] == ROUTER
    });
}

/// Creates the private `photos`, and the public `blog` on the host network.
pub(super) fn create_routes(home: &Home, options: &str) {
    let routes = "photos.example.org:8000,photos.local:8000,stream.local:9000";
    home.create("photos", &format!("-l bramble.ingress={routes} {options}"));
    let public = "-l bramble.ingress=blog.example.org:8000 -l bramble.ingress.public=true";
    home.create("blog", &format!("{public} --network host {options}"));
}

pub(super) fn check_routes(home: &Home, host: u8) {
    for scheme in ["http", "https"] {
        let blog = format!("{scheme}://blog.example.org");
        home.await_page(host, &blog, "blog for 10.67.0.200 [200]");
        for name in ["photos.example.org", "photos.local"] {
            home.await_page(host, &format!("{scheme}://{name}"), "photos for 10.67.0.200 [200]");
        }
        for source in [OUTSIDER, ROUTER] {
            let from = ["--interface", source, "-H", "X-Forwarded-For: 10.67.0.200"];
            assert_eq!(home.get(host, &blog, &from), format!("blog for {source} [200]"));
            for name in ["photos.example.org", "photos.local", "bramble.local", "unknown.example"] {
                let header = format!("Host: {name}");
                for url in [&format!("{scheme}://{name}"), &blog] {
                    let page = home.get(host, url, &[&from[..], &["-H", header.as_str()]].concat());
                    assert_eq!(page, "Not found\n [404]", "{name} at {url} from {source}");
                }
            }
        }
    }
}

fn check_dashboard(home: &Home, refusal: &str) {
    let certificate = |url: &str| {
        let details = home.get(1, url, &["-o", "/dev/null", "-w", "%{certs}"]);
        details.split_once("BEGIN CERTIFICATE").expect("a certificate").1.to_owned()
    };
    for url in DASHBOARD {
        let (plain, direct) = (url.replace("https", "http"), format!("{url}:7443"));
        home.await_page(1, url, "[200]");
        home.await_page(1, &format!("{plain}/a?b"), &format!("[307]{url}/a?b"));
        assert_eq!(home.get(1, &format!("{plain}:7443"), &[]), format!(" [307]{direct}/"));
        assert_eq!(home.get(1, &plain, &[]), format!(" [307]{direct}/"));
        let page = home.get(1, url, &["-H", "Accept: text/html"]);
        assert!(page.contains(&direct) && !page.contains("<form"), "{page}");
        assert_eq!(certificate(url), certificate(&direct));
        for source in [OUTSIDER, ROUTER] {
            let from = ["--interface", source];
            assert_eq!(home.get(1, url, &from), refusal, "{url} from {source}");
            assert_eq!(home.get(1, &plain, &from), refusal, "{plain} from {source}");
            assert!(home.get(1, &direct, &from).ends_with("[200]"));
        }
    }
}

fn check_origin_and_rate_limit(home: &Home) {
    let post = |path: &str, form: &str, options: [&str; 2]| {
        let options =
            [&options[..], &["-o", "/dev/null", "-w", "%{http_code}", "-d", form]].concat();
        home.get(1, &format!("https://bramble.local/{path}"), &options)
    };
    let correct = "password=open+sesame&again=open+sesame";
    let outsider = ["--interface", OUTSIDER, "-d", correct];
    let refusal = home.get(1, "https://bramble.local:7443/sign-in", &outsider);
    assert!(refusal.contains("local network") && refusal.ends_with("[403]"), "{refusal}");
    assert_eq!(post("sign-in", correct, ["-H", "Origin: https://bramble.local"]), "403");
    assert!(home.get(1, "https://photos.local:7443", &[]).ends_with("[503]"));
    assert_eq!(post("password", correct, ["-H", "Origin: https://photos.local"]), "403");
    assert_eq!(post("password", correct, ["-H", "Origin: https://bramble.local"]), "303");
    let statuses = Vec::from_iter((0..6).map(|attempt| {
        post("look", "password=mistyped", ["-H", &format!("X-Forwarded-For: 10.1.1.{attempt}")])
    }));
    assert_eq!(statuses, ["403", "403", "403", "403", "403", "429"]);
    assert_eq!(post("look", correct, ["--interface", NEIGHBOUR]), "200");
}

mod extended {
    use std::collections::BTreeSet;

    use crate::ingress::{avahi::Avahi, fixture::Home};

    #[tier::deep]
    fn every_node_and_proxy_has_its_name_and_one_certificate_until_the_ca_rotates() {
        let home = Home::new(4);
        let (project, lab) = (&home.project, &home.project.lab);
        home.create("photos", "-l bramble.ingress=photos.local:8000");
        let avahi = Avahi::start(&home, "laptop");
        for node in 1..=4 {
            home.await_page(node, "https://photos.local", "photos for");
            lab.wait("its name resolves", || {
                avahi.resolve(&format!("board{node}.local")) == Some(node)
            });
        }
        let served = || -> BTreeSet<String> {
            let options = ["-o", "/dev/null", "-w", "%{certs}"];
            let urls = ["https://bramble.local", "https://bramble.local:7443"];
            (1..=4).flat_map(|node| urls.map(|url| home.get(node, url, &options))).collect()
        };
        let first = served();
        assert!(first.len() == 1 && first.iter().all(|it| it.contains("BEGIN")), "{first:?}");
        project.run("docker swarm ca --rotate --detach");
        lab.wait("all serve one new certificate", || {
            let next = served();
            next.len() == 1 && next != first
        });
    }
}
