//! HTTPS from the local CA, checked by curl and OpenSSL with verification on.

use std::{fs, path::PathBuf};

use bramble_recovery::{ReadError, RecoveryKey, read_backup};

use crate::{ingress::fixture::Home, lab::all_output};

const CA: &str = "bramble ingress ca";
const VAULT: &str = "https://vault.local";
const DASHBOARD: &str = "https://bramble.local:7443/favicon.svg";

#[tier::core]
fn one_installed_certificate_covers_routes_and_the_dashboard_but_no_public_name() {
    let home = Home::new(1);
    let project = &home.project;
    project.refused(&format!("{CA} export"), "there is no local CA");
    assert!(project.run(&format!("{CA} disable")).contains("none"));
    home.await_page(1, "https://bramble.local:7443/bramble-ca.crt", "[404]");
    let self_signed = served(&home, "bramble.local", 7443);

    let status = project.run(&format!("{CA} enable && {CA} export >ca.crt"));
    let details = project.run("openssl x509 -in ca.crt -noout -text -fingerprint -sha256");
    assert!(details.contains("Name Constraints: critical"), "{details}");
    assert!(status.contains(details.rsplit_once('=').unwrap().1), "{status}");
    for host in ["bramble.local", "board1.local:7443", "10.67.0.1:7443"] {
        await_trusted(&home, 1, &format!("https://{host}/favicon.svg"));
    }

    home.create("vault", "-l bramble.ingress=vault.local:8000");
    assert!(await_trusted(&home, 1, VAULT).contains("vault for"));
    home.await_page(1, "http://vault.local", "vault for");
    await_trusted(&home, 1, "https://10.67.0.1/favicon.svg");
    assert!(project.run("bramble ingress ls").contains(VAULT));
    let first = served(&home, "vault.local", 443).unwrap();
    project.run("bramble ingress cert renew Vault.local");
    project.lab.wait("the proxy has the new certificate", || {
        served(&home, "vault.local", 443).is_some_and(|it| it != first)
    });

    extract_issuer(&home);
    let verify = "openssl verify -x509_strict -CAfile ca.crt -untrusted issuer.pem signed.pem";
    sign(&home, "DNS:other.local", "signed.pem");
    project.run(verify);
    for name in ["DNS:example.org", "DNS:notlocal", "IP:203.0.113.9", "IP:2001:db8::1"] {
        sign(&home, name, "signed.pem");
        project.refused(verify, "permitted subtree violation");
    }

    project.refused(&format!("{CA} rm"), "disable");
    project.run(&format!("{CA} disable"));
    assert!(project.run("bramble ingress ls").contains("http://vault.local"));
    project.lab.wait("the self-signed certificate is back", || {
        served(&home, "bramble.local", 7443) == self_signed
    });
    project.run(&format!("{CA} enable"));
    await_trusted(&home, 1, VAULT);
    await_trusted(&home, 1, DASHBOARD);
    let replaced = project.run(&format!("{CA} disable && {CA} rm && {CA} create && {CA} export"));
    assert!(!replaced.contains(&project.run("cat ca.crt")));
}

pub(crate) fn directory(home: &Home) -> PathBuf {
    home.project.lab.directory().join("project")
}

/// Writes a cluster backup, and copies the intermediate and its key from it to `issuer.pem`.
pub(crate) fn extract_issuer(home: &Home) {
    const END: &str = "-----END PRIVATE KEY-----\n";
    home.project
        .run("bramble cluster recovery-key key && bramble cluster backup --key-file key backup");
    let read = |name: &str| fs::read(directory(home).join(name)).unwrap();
    let key = RecoveryKey::from_file_contents(&read("key")).unwrap();
    let discard =
        |blob: &mut dyn std::io::Read| std::io::copy(blob, &mut std::io::sink()).map(drop);
    let backup = read_backup::<ReadError>(&key, &read("backup")[..], |_| Ok(()), discard).unwrap();
    let state = String::from_utf8_lossy(&backup.state);
    let after_root = state.split_once(&home.project.run(&format!("{CA} export"))).unwrap().1;
    let pair = after_root.split_inclusive(END).next().unwrap();
    let pem = pair.replace("-----BEGIN", "\n-----BEGIN");
    let lines = pem
        .split_inclusive('\n')
        .filter(|it| it.trim().bytes().all(|it| it >= b' ' && it.is_ascii()));
    home.project.write("issuer.pem", &lines.collect::<String>());
}

/// Signs any name with the CA's real key, and writes the key and the chain to `file`.
pub(crate) fn sign(home: &Home, name: &str, file: &str) {
    home.project.run(&format!(
        "(openssl req -x509 -CA issuer.pem -CAkey issuer.pem -subj /O=Test -nodes -keyout - \
         -newkey ec -pkeyopt ec_paramgen_curve:P-256 -addext subjectAltName={name} \
         -addext basicConstraints=CA:FALSE && openssl x509 -in issuer.pem) >{file}"
    ));
}

/// The page at `url`, for a client that trusts `ca.crt`.
pub(crate) fn await_trusted(home: &Home, host: u8, url: &str) -> String {
    let (ca, mut page) = (directory(home).join("ca.crt"), String::new());
    home.project.lab.wait(&format!("{url} is trusted at 10.67.0.{host}"), || {
        page = home.get(host, url, &["-m", "5", "--no-insecure", "--cacert", ca.to_str().unwrap()]);
        page.contains("[200]")
    });
    page
}

fn served(home: &Home, name: &str, port: u16) -> Option<String> {
    let mut client = home.computer.command("timeout");
    client.args(["10", "openssl", "s_client", "-servername", name, &format!("10.67.0.1:{port}")]);
    let text = all_output(&client.output().unwrap());
    Some(text.split_once("BEGIN CERTIFICATE")?.1.split_once("END CERTIFICATE")?.0.to_owned())
}

mod extended {
    use super::{CA, DASHBOARD, Home, VAULT, await_trusted, directory};
    use crate::ingress::fixture::FLOATING;

    #[tier::deep]
    fn the_ca_serves_workers_and_200_routes_and_survives_an_election_and_a_restore() {
        let mut home = Home::new(4);
        home.project.run("docker node promote board2 board3 && docker node demote board4");
        home.project.run(&format!("{CA} enable && {CA} export >ca.crt"));
        let root = home.project.run("cat ca.crt");
        home.floating_ip_holder();
        let floating = format!("https://10.67.0.{FLOATING}:7443/bramble-ca.crt");
        for node in 1..=4 {
            assert!(await_trusted(&home, node, &floating).contains(&root));
        }

        let leader = home.project.lab.leader(1).unwrap();
        home.project.node = leader % 3 + 1;
        home.create("first", "--mode global -l bramble.ingress=first.local:8000");
        for node in 1..=4 {
            await_trusted(&home, node, "https://first.local");
        }
        home.project.await_output("docker service ls -f name=first", "4/4");
        home.project.lab.kill(leader);
        home.project.await_output("docker node ls", "Down");
        await_trusted(&home, FLOATING, &floating);
        let longest = format!("{}.local", "a".repeat(63));
        let routes: Vec<_> = (0..197).map(|it| format!("a{it}.local:8000")).collect();
        let routes = format!("vault.local:8000,{longest}:8000,{}", routes.join(","));
        home.create("vault", &format!("-l bramble.ingress={routes}"));
        for url in [VAULT, "https://a196.local", &format!("https://{longest}")] {
            await_trusted(&home, 4, url);
        }
        home.project.run("bramble cluster recovery-key key");
        // The fixture's unused images may have been on the lost leader alone.
        home.project.run("bramble cluster backup --key-file key --skip-unavailable backup");

        let saved = ["ca.crt", "key", "backup"]
            .map(|name| (name, std::fs::read(directory(&home).join(name)).unwrap()));
        drop(home);
        let home = Home::new(1);
        for (name, bytes) in saved {
            std::fs::write(directory(&home).join(name), bytes).unwrap();
        }
        home.project.run("bramble cluster restore --key-file key backup");
        home.project.run("bramble ingress cert renew vault.local");
        await_trusted(&home, 1, VAULT);
        await_trusted(&home, 1, DASHBOARD);
    }
}
