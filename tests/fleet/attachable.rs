//! Standalone containers on overlay networks.

use std::collections::BTreeSet;

use crate::{
    lab::{Lab, all_output},
    network_faults::with_busybox,
};

/// A container that serves its host name.
const WEB: &str = "hostname > /tmp/index.html; exec httpd -f -h /tmp";

fn run(lab: &Lab, node: u8, name: &str, options: &[&str]) {
    let run = ["run", "--detach", "--name", name, "--hostname", name, "--stop-timeout", "0"];
    lab.docker(node, &[&run[..], options, &["busybox", "sh", "-c", WEB]].concat());
}

/// Whether a container on a node can fetch `page` from `name` on the network `shop`.
fn can_fetch(lab: &Lab, node: u8, name: &str, page: &str) -> bool {
    let request = r"printf 'GET / HTTP/1.0\r\n\r\n'";
    let line = format!("{request} | busybox nc -w 2 {name} 80 | busybox tail -n 1");
    let arguments = ["run", "--rm", "--network", "shop", "busybox", "sh", "-c", &line];
    all_output(&lab.try_docker(node, &arguments)).lines().any(|line| line == page)
}

/// The network's containers and addresses, as a node reports them.
fn endpoints(lab: &Lab, node: u8) -> Vec<(String, String)> {
    let format = "{{range .Containers}}{{.Name}} {{.IPv4Address}}\n{{end}}";
    let listing = lab.docker(node, &["network", "inspect", "--format", format, "shop"]);
    let pair = |line: &str| line.split_once(' ').map(|(a, b)| (a.to_owned(), b.to_owned()));
    listing.lines().filter_map(pair).collect()
}

#[tier::wide]
fn standalone_containers_reach_services_and_each_other_on_an_attachable_network() {
    let lab = with_busybox(2);
    lab.docker(1, &["network", "create", "--driver", "overlay", "--attachable", "shop"]);
    lab.docker(1, &["network", "create", "--driver", "overlay", "closed"]);
    let create = ["service", "create", "--detach", "--name", "store", "--network", "shop"];
    lab.docker(
        1,
        &[
            &create[..],
            &["busybox", "sh", "-c", "echo kept > /tmp/index.html; exec httpd -f -h /tmp"],
        ]
        .concat(),
    );
    run(&lab, 1, "web", &["--network", "shop", "--network-alias", "pages", "--publish", "8080:80"]);
    run(&lab, 2, "other", &["--network", "shop", "--restart", "always"]);
    for node in [1, 2] {
        for (name, page) in
            [("web", "web"), ("pages", "web"), ("other", "other"), ("store", "kept")]
        {
            lab.wait("containers reach each other", || can_fetch(&lab, node, name, page));
        }
    }
    lab.wait("the probes' endpoints are released", || endpoints(&lab, 2).len() <= 3);
    let all = endpoints(&lab, 2);
    let addresses: BTreeSet<_> = all.iter().map(|(_, address)| address).collect();
    assert_eq!((all.len(), addresses.len()), (3, 3), "{all:?}");
    let mut curl = lab.on_node(1, "curl");
    let page = curl.args(["--silent", "--max-time", "5", "http://10.67.0.1:8080/"]).output();
    assert_eq!(all_output(&page.expect("curl")).trim(), "web", "the published port is reachable");

    let refused = lab.try_docker(2, &["run", "--rm", "--network", "closed", "busybox", "true"]);
    let expected = "Could not attach to network closed: rpc error: code = PermissionDenied desc = \
                 network closed not manually attachable";
    assert!(all_output(&refused).contains(expected), "{}", all_output(&refused));
    let refused = lab.try_docker(1, &["network", "rm", "shop"]);
    assert!(!refused.status.success(), "the network is in use");

    run(&lab, 1, "late", &[]);
    lab.docker(1, &["network", "connect", "--alias", "shelf", "shop", "late"]);
    lab.wait("the alias resolves", || can_fetch(&lab, 2, "shelf", "late"));
    lab.docker(1, &["network", "disconnect", "shop", "late"]);
    lab.wait("the endpoint is removed", || {
        !endpoints(&lab, 2).iter().any(|(name, _)| name == "late")
    });

    // Attachments survive a daemon restart, and containers restart after a power loss.
    lab.crash(1);
    lab.kill(2);
    lab.start(2);
    lab.wait_until_ready();
    lab.wait("all are back", || {
        can_fetch(&lab, 1, "other", "other") && can_fetch(&lab, 2, "web", "web")
    });
    lab.docker(1, &["service", "rm", "store"]);
    lab.docker(1, &["rm", "--force", "web", "late"]);
    lab.docker(2, &["rm", "--force", "other"]);
    lab.wait("all addresses are released", || endpoints(&lab, 1).is_empty());
    lab.docker(1, &["network", "rm", "shop"]);
}
