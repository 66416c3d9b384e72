//! A node beside dockerd, the host's firewall and systemd's network services. `tests/debian/` tests
//! the package under systemd.

use crate::{computer::Computer, dockerd::Dockerd, lab::all_output, project::Project};

const TRACE: &str = "bramble network trace web";
const DROPS: &str = "the host firewall drops";

/// A web server on each node, published on ports 8080 and 53.
fn serve(nodes: u8) -> Project {
    let project = Project::new(nodes);
    project.run(
        "docker service create -d --name web --mode global -p 8080:80 -p 53:80 busybox \
        sh -c 'echo hello >/tmp/index.html; httpd -f -h /tmp'",
    );
    project.lab.wait("the tasks run", || project.lab.running(1, "web").len() == usize::from(nodes));
    project.await_output(TRACE, "Requests for web succeed");
    project
}

/// Runs a shell line in the first node's network namespace.
#[track_caller]
fn on_host(project: &Project, line: &str) -> String {
    let output = project.lab.on_node(1, "sh").args(["-ec", line]).output().unwrap();
    assert!(output.status.success(), "{line}: {}", all_output(&output));
    all_output(&output)
}

fn is_served(client: &Computer, seconds: &str) -> bool {
    let arguments = ["-sf", "-m", seconds, "--noproxy", "*", "10.67.0.1:8080"];
    client.command("curl").args(arguments).output().unwrap().status.success()
}

/// Checks that the port is blocked, and that the commands from `trace` open it.
fn follow_advice(project: &Project, client: &Computer) {
    assert!(!is_served(client, "0.3"));
    let trace = project.refused(TRACE, DROPS);
    for line in trace.lines().filter(|line| line.starts_with("  ") && line.contains(DROPS)) {
        on_host(project, line.split('`').nth(1).unwrap());
    }
    assert!(is_served(client, "10"), "{trace}");
    let trace = project.run(TRACE);
    assert!(!trace.contains(DROPS), "{trace}");
}

#[tier::wide]
fn ports_work_beside_dockerd_and_the_administrators_rules_apply() {
    let project = serve(2);
    let client = Computer::attach(&project.lab);
    // dockerd sets its policy only if forwarding is off.
    on_host(&project, "echo 0 >/proc/sys/net/ipv4/ip_forward");
    let _dockerd = Dockerd::attach(&project.lab, 1);
    let rules = || on_host(&project, "iptables -S FORWARD");
    project.lab.wait("the exemption", || rules().contains("BRAMBLE-FORWARD"));
    assert!(rules().contains("-P FORWARD DROP"));
    assert!((0..4).all(|_| is_served(&client, "10")));
    project.run("docker run --rm busybox timeout 10 wget -qO- 10.67.0.2:8080");
    assert!(project.run(TRACE).contains("BRAMBLE-FORWARD"));

    on_host(&project, "iptables -I DOCKER-USER -p tcp --dport 80 -j DROP");
    project
        .await_output("bramble doctor", "-I DOCKER-USER -o $i -p tcp --dport 80 -j ACCEPT; done");
    follow_advice(&project, &client);

    on_host(&project, "iptables -F DOCKER-USER; iptables -A INPUT -p tcp --dport 1:20 -j DROP");
    project.lab.wait("the exemption is removed", || !rules().contains("BRAMBLE-FORWARD"));
    follow_advice(&project, &client);
}

#[tier::deep]
fn the_advice_opens_each_kind_of_firewall() {
    let project = serve(1);
    let client = Computer::attach(&project.lab);
    project.run("docker network create own && docker run -d --name peer --network own busybox");
    let iptables = |name: &str| {
        format!(
            "{name} -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT
            {name} -P INPUT DROP; {name} -A FORWARD -j REJECT"
        )
    };
    let nft = "nft -f - <<END
        table inet home {
            chain inbound {
                type filter hook input priority 0; policy drop
                ct state vmap { established : accept, invalid : drop }
                tcp dport { 22, 443 } accept
            }
            chain routed { type filter hook forward priority 0; counter reject; }
        }\nEND";
    for rules in [&iptables("iptables-nft"), &iptables("iptables-legacy"), nft] {
        on_host(&project, rules);
        project.refused(TRACE, "drops DNS queries");
        project.await_output("bramble doctor", DROPS);
        follow_advice(&project, &client);
        project.run("docker exec peer nslookup -type=a peer.");
    }
    project.lab.wait("the warnings clear", || {
        !all_output(&project.shell("bramble doctor")).contains(DROPS)
    });
}

#[tier::wide]
fn deleted_routing_rules_return_and_the_stub_resolver_is_not_captured() {
    let project = serve(2);
    let routing = || on_host(&project, "ip rule; ip route show type unreachable");
    let before = routing();
    for line in [
        "ip rule del priority 7419; ip rule del priority 7420",
        "ip route del $(ip route show type unreachable | head -n 1)",
    ] {
        on_host(&project, line);
        project.lab.wait("routing is restored", || routing() == before);
    }
    assert!(project.reaches(1, "127.0.0.1:53"));
    assert!(project.reaches(1, "127.0.0.53:8080"));
    assert!(!project.reaches(1, "127.0.0.53:53"));
}
