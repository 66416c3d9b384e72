//! Pushes to and pulls from the cluster's built-in registry, through any node.

use std::{fs, process::Command};

use crate::{
    computer::Computer,
    lab::{Lab, all_output},
};

/// Runs `skopeo` on the client computer with the named credentials.
fn skopeo(computer: &Computer, credential: &str, arguments: &[&str]) -> Result<String, String> {
    let certificates = computer.bundle(credential).join("registry");
    let mut command: Command = computer.command("skopeo");
    command.arg("--insecure-policy").arg(arguments[0]);
    let kind = match arguments[0] {
        "copy" if arguments[1].starts_with("docker://") => "--src-cert-dir",
        "copy" => "--dest-cert-dir",
        _ => "--cert-dir",
    };
    command.arg(kind).arg(certificates).args(&arguments[1..]);
    let output = command.output().expect("skopeo is installed (tests/run installs it)");
    let output_text = all_output(&output);
    if output.status.success() { Ok(output_text) } else { Err(output_text) }
}

/// Three nodes, and clients with push, pull-only and no access.
#[tier::core]
fn an_image_pushed_to_one_node_runs_on_all_and_can_be_pulled_from_each() {
    let lab = Lab::with_whoami(3);
    lab.docker(1, &["tag", "whoami", "localhost:5000/team/web:1"]);
    let pushed = lab.docker(1, &["push", "localhost:5000/team/web:1"]);
    assert!(pushed.contains("1: digest: sha256:"), "{pushed}");
    // Every node serves the same image, also under its own host name.
    let listing =
        lab.docker(2, &["image", "ls", "--quiet", "--no-trunc", "localhost:5000/team/web"]);
    assert!(pushed.contains(listing.trim()), "{listing} {pushed}");
    let image = "board3:5000/team/web:1";
    lab.docker(
        2,
        &["service", "create", "--name", "web", "--mode", "global", "--network", "host", image],
    );
    assert_eq!(lab.running(3, "web").len(), 3);

    let computer = Computer::attach(&lab);
    computer.issue_credential(&lab, "laptop", &[]);
    computer.issue_credential(&lab, "guest", &["--read-only"]);
    let reach = || skopeo(&computer, "laptop", &["list-tags", "docker://10.67.0.3:5000/team/web"]);
    lab.wait("the registry has the credential", || {
        reach().is_ok_and(|tags| tags.contains("\"1\""))
    });
    let copy = format!("oci-archive:{}/web.tar", computer.directory.display());
    for (credential, from) in [("laptop", "10.67.0.2:7500"), ("guest", "10.67.0.3:5000")] {
        let from = format!("docker://{from}/team/web:1");
        skopeo(&computer, credential, &["copy", &from, &copy]).expect("pull the image");
        if credential == "laptop" {
            let to = "docker://10.67.0.2:5000/team/copy:2";
            skopeo(&computer, credential, &["copy", &copy, to]).expect("push the image");
            lab.docker(3, &["service", "update", "--image", "localhost:5000/team/copy:2", "web"]);
            fs::remove_file(computer.directory.join("web.tar")).expect("remove the file");
        } else {
            let to = "docker://10.67.0.1:5000/team/copy:3";
            let refused =
                skopeo(&computer, credential, &["copy", &copy, to]).expect_err("a denied push");
            assert!(refused.contains("denied"), "{refused}");
        }
    }
    let copy = "docker://10.67.0.1:5000/team/copy:2";
    skopeo(&computer, "laptop", &["delete", copy]).expect("delete the image");
    assert!(skopeo(&computer, "laptop", &["inspect", copy]).is_err());

    // The bearer token is the password. Anonymous access fails with and without TLS.
    let status = |node: &str, extra: &[&str]| {
        let mut curl = computer.command("curl");
        curl.args(["--silent", "--insecure", "--max-time", "5", "--write-out", "%{http_code}"]);
        let output =
            curl.args(extra).arg(format!("{node}/v2/")).output().expect("curl is installed");
        String::from_utf8_lossy(&output.stdout).chars().rev().take(3).collect::<String>()
    };
    let token = fs::read_to_string(computer.bundle("guest").join("token")).expect("a token");
    assert_eq!(status("https://10.67.0.1:5000", &["--user", &format!("me:{token}")]), "002");
    assert_eq!(status("https://10.67.0.1:5000", &["--user", "me:guess"]), "104");
    assert_eq!(status("https://10.67.0.1:7500", &[]), "104");
    assert_eq!(status("http://10.67.0.1:5000", &["--user", &format!("me:{token}")]), "304");
}
