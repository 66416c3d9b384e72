//! Dashboard access without a Linux client, and resistance to connection exhaustion.

use std::{io::Write, os::unix::net::UnixStream, process::Output};

use crate::lab::{Lab, both};

/// Requests a node's dashboard from another node's network.
fn ask(lab: &Lab, board: u8, path: &str, more: &[&str]) -> Output {
    let mut curl = lab.on_board(2, "curl");
    curl.args([
        "--silent",
        "--insecure",
        "--max-time",
        "60",
        "--write-out",
        "%{stderr}%{http_code}",
    ]);
    curl.args(more).arg(format!("https://10.67.0.{board}:7443{path}"));
    curl.output().expect("curl is installed")
}

fn status(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn the_dashboard_issues_client_credentials_for_the_admin_password() {
    let lab = Lab::up(3);
    lab.wait("the page is there", || status(&ask(&lab, 3, "/", &[])) == "200");
    let choice = "password=open sesame&again=open sesame";
    let chosen = ask(&lab, 3, "/password", &["--data", choice]);
    assert_eq!(status(&chosen), "303", "{}", both(&chosen));
    let late = ask(&lab, 1, "/password", &["--data", choice]);
    assert_eq!(status(&late), "409", "there is one owner");
    for guess in ["sesame", "open barley"] {
        let data = format!("name=laptop&password={guess}");
        assert_eq!(status(&ask(&lab, 1, "/access", &["--data", &data])), "403");
    }
    let archive = lab.folder().join("access.tar");
    let archive = archive.to_str().expect("a path");
    let given = ["--output", archive, "--data", "name=laptop&password=open sesame"];
    assert_eq!(status(&ask(&lab, 2, "/access", &given)), "200");
    let folder = lab.folder().to_str().expect("a path");
    let unpacked = std::process::Command::new("tar").args(["-xf", archive, "-C", folder]).status();
    assert!(unpacked.is_ok_and(|status| status.success()));
    lab.wait("every board knows the access", || {
        (1..=3).all(|board| {
            let mut docker = lab.on_board(2, "docker");
            docker.env("DOCKER_HOST", format!("tcp://10.67.0.{board}:2376"));
            docker.env("DOCKER_TLS_VERIFY", "1").env("DOCKER_CERT_PATH", folder);
            docker.args(["node", "ls"]).output().is_ok_and(|output| output.status.success())
        })
    });
}

#[test]
fn open_connections_do_not_block_clients() {
    let lab = Lab::up(2);
    let socket = lab.socket(1);
    let connect = || UnixStream::connect(&socket).expect("the board listens");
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
