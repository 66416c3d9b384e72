//! Dashboard access without a Linux client, and resistance to connection exhaustion.

use std::{fs, io::Write, os::unix::net::UnixStream, process::Output};

use crate::lab::{Lab, all_output};

/// Requests a node's dashboard from another node's network.
fn request(lab: &Lab, node: u8, path: &str, extra: &[&str]) -> Output {
    let mut curl = lab.on_node(2, "curl");
    curl.args([
        "--silent",
        "--insecure",
        "--max-time",
        "60",
        "--write-out",
        "%{stderr}%{http_code}",
    ]);
    curl.args(extra).arg(format!("https://10.67.0.{node}:7443{path}"));
    curl.output().expect("curl is installed")
}

fn status(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[tier::core]
fn the_dashboard_issues_client_credentials_for_the_admin_password() {
    let lab = Lab::up(3);
    lab.wait("the dashboard responds", || status(&request(&lab, 3, "/", &[])) == "200");
    let choice = "password=open sesame&again=open sesame";
    let chosen = request(&lab, 3, "/password", &["--data", choice]);
    assert_eq!(status(&chosen), "303", "{}", all_output(&chosen));
    let late = request(&lab, 1, "/password", &["--data", choice]);
    assert_eq!(status(&late), "409", "the password is already set");
    for guess in ["sesame", "open barley"] {
        let data = format!("name=laptop&password={guess}");
        assert_eq!(status(&request(&lab, 1, "/access", &["--data", &data])), "403");
    }
    let archive = lab.directory().join("access.tar");
    let archive = archive.to_str().expect("a path");
    let arguments = ["--output", archive, "--data", "name=laptop&password=open sesame"];
    assert_eq!(status(&request(&lab, 2, "/access", &arguments)), "200");
    let directory = lab.directory().to_str().expect("a path");
    let unpacked =
        std::process::Command::new("tar").args(["-xf", archive, "-C", directory]).status();
    assert!(unpacked.is_ok_and(|status| status.success()));
    lab.wait("every node has the credential", || {
        (1..=3).all(|node| {
            let mut docker = lab.on_node(2, "docker");
            docker.env("DOCKER_HOST", format!("tcp://10.67.0.{node}:2376"));
            docker.env("DOCKER_TLS_VERIFY", "1").env("DOCKER_CERT_PATH", directory);
            docker.args(["node", "ls"]).output().is_ok_and(|output| output.status.success())
        })
    });
}

/// Imager's script for a hash.
fn script(hash: &str) -> String {
    format!(
        "#!/bin/sh\n   /usr/lib/userconf-pi/userconf 'pi' '{hash}'\nelse\n   \
         echo \"$FIRSTUSER:{hash}\" | chpasswd -e\nfi\n"
    )
}

fn await_text(lab: &Lab, node: u8, text: &str) {
    lab.wait(text, || all_output(&request(lab, node, "/", &[])).contains(text));
}

#[tier::wide]
fn imagers_password_outlives_the_bootstrap_node_and_is_erased_from_every_card() {
    // "open sesame" on the bootstrap node's SD card, and "pä" on the others.
    const FIRST: &str = "$y$jB5$F5Jx5fExrKuPp53xLKQ..1$T9roTrB7DrVb/zDuQbwEMfMEEHaMZb4tU.m.QaqziG.";
    const OTHER: &str = "$6$abc$Z78T.pYA9hQKEAtPOcSgvpvIBZM2/zYjrA5F.vlQ1CmN9gBhuVwiyQgn79CU/a436aTJ\
                         5IC8SWrwWUrmWDRAs.";
    let (lab, cards) = (Lab::standalone(3), [(1, FIRST), (2, OTHER), (3, OTHER)]);
    let file = |node: u8| lab.directory().join(format!("{node}/firstrun.sh"));
    for (node, hash) in cards {
        fs::write(file(node), script(hash)).unwrap();
        let key = format!("\n[cluster]\nkey = \"{}\"\n", "ab".repeat(32));
        lab.configure(node, |text| text.replace("[cluster]", "") + &key);
        await_text(&lab, node, "entered in Raspberry Pi Imager");
    }
    lab.wait_until_ready();
    lab.wait("all three vote", || lab.docker(3, &["node", "ls"]).matches("Reachable").count() == 2);
    lab.kill(1);
    lab.wait("another node leads", || lab.leader(3).is_some_and(|leader| leader != 1));
    let sign_in = |form| status(&request(&lab, 3, "/sign-in", &["--data", form]));
    assert_eq!(sign_in("password=open barley&again=open barley"), "409");
    assert_eq!(sign_in("password=pä"), "403");
    assert_eq!(fs::read_to_string(file(1)).unwrap(), script(FIRST));
    assert_eq!(sign_in("password=open sesame"), "200");
    lab.start(1);
    for (node, hash) in cards {
        let erased = script(&"*".repeat(hash.len()));
        lab.wait("the hash is erased", || fs::read_to_string(file(node)).unwrap() == erased);
    }
    assert_eq!(lab.get(1, "/bramble/owner").unwrap()["is_imported"], false);
    assert_eq!(sign_in("password=open sesame"), "200");
}

#[tier::wide]
fn open_connections_do_not_block_clients() {
    let lab = Lab::up(2);
    let socket = lab.socket(1);
    let connect = || UnixStream::connect(&socket).expect("the node listens");
    let _silent: Vec<_> = (0..300).map(|_| connect()).collect();
    let _idle: Vec<_> = (0..256)
        .map(|_| {
            let mut stream = connect();
            // It may already have been evicted.
            let _ = stream.write_all(b"GET /events HTTP/1.1\r\nHost: board\r\n\r\n");
            stream
        })
        .collect();
    let nodes = lab.docker(1, &["node", "ls", "--format", "{{.Status}}"]);
    assert_eq!(nodes.lines().collect::<Vec<_>>(), ["Ready", "Ready"]);
}

mod extended {
    use super::{Lab, await_text, fs, request, script, status};

    #[tier::deep]
    fn after_a_split_start_the_cluster_with_the_administrator_lists_the_other() {
        let lab = Lab::standalone(2);
        for node in 1..=2 {
            lab.cut(node);
            lab.request_approval(node);
            lab.wait("the node bootstraps alone", || lab.leader(node) == Some(node));
        }
        await_text(&lab, 2, "Welcome to Bramble");
        let claim = ["--data", "password=open sesame&again=open sesame"];
        assert_eq!(status(&request(&lab, 2, "/password", &claim)), "303");
        (1..=2).for_each(|node| lab.heal(node));
        lab.wait("the older cluster is pending", || {
            lab.get(2, "/bramble/applicants").is_some_and(|it| it.to_string().contains("board1"))
        });
    }

    #[tier::deep]
    fn a_reset_node_drops_the_clusters_key_and_offers_no_visitor_its_data() {
        let lab = Lab::standalone(2);
        lab.request_approval(1);
        await_text(&lab, 1, "Welcome to Bramble");
        let certificate = || request(&lab, 1, "/", &["-o", "/dev/null", "-w", "%{certs}"]).stdout;
        let before = certificate();
        lab.docker(1, &["volume", "create", "photos"]);
        lab.bramble(&["node", "reset", "--force", "--yes", "board1"]);
        await_text(&lab, 1, "can set one only during");
        assert_ne!(certificate(), before);
    }

    #[tier::deep]
    fn a_power_cycle_reopens_only_an_empty_cluster() {
        let lab = Lab::up(2);
        let power_cycle = || {
            (1..=2).for_each(|node| lab.kill(node));
            (1..=2).for_each(|node| lab.start(node));
            lab.wait_until_ready();
        };
        fs::write(lab.directory().join("1/firstrun.sh"), script("$2b$10$abcdef")).unwrap();
        power_cycle();
        await_text(&lab, 1, "Welcome to Bramble");
        lab.wait("the hash is reported", || {
            lab.docker(1, &["node", "inspect", "board1"]).contains("(bcrypt)")
        });
        lab.docker(
            1,
            &["secret", "create", "content", concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")],
        );
        power_cycle();
        await_text(&lab, 1, "can set one only during");
        let claim = ["--data", "password=open sesame&again=open sesame"];
        assert_eq!(status(&request(&lab, 1, "/password", &claim)), "409");
    }
}
