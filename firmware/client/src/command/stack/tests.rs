use std::process::ExitCode;

use clap::Parser;
use tokio::net::UnixListener;

use super::*;
use crate::{api::mock::answer, exit_code};

const COMPOSE: &str = "
services: {web: {image: whoami, network_mode: host, secrets: [key]}}
secrets: {key: {file: key.txt}}
";

#[derive(Parser)]
struct Line {
    #[command(subcommand)]
    stack: Stack,
}

/// Runs `stack diff` against a node that has the stack and gives this response to the comparison.
async fn diff_status(comparison: (&str, &str)) -> Result<ExitCode> {
    let directory = tempfile::tempdir()?;
    let (file, socket) = (directory.path().join("compose.yaml"), directory.path().join("socket"));
    std::fs::write(&file, COMPOSE)?;
    std::fs::write(directory.path().join("key.txt"), "hunter2")?;
    let line = Line::try_parse_from(["stack", "diff", "shop", "-c", &file.to_string_lossy()])?;
    let Stack::Diff { sources, .. } = &line.stack else { bail!("expected `diff`") };
    let stack = sources.stack(Some("shop"), None, &Disk::default())?;
    let secrets = serde_json::json!([{"ID": "k", "Spec": stack.secrets[0]}]).to_string();
    let services = serde_json::json!([{"ID": "w", "Spec": stack.services[0]}]).to_string();
    let (missing, none) = (("404 Not Found", "{}"), ("200 OK", "[]"));
    let (secrets, services) = (("200 OK", &*secrets), ("200 OK", &*services));
    // The layout, the four lists, all networks, the image and the comparison.
    let mut script = vec![missing, none, secrets, none, services, none, missing, comparison];
    // The cluster checks the stack only after a successful comparison.
    script.extend((comparison.0 == "200 OK").then_some(("200 OK", "{}")));
    let (listener, client) = (UnixListener::bind(&socket)?, Client::new(socket.to_str())?);
    let timeout = std::time::Duration::from_secs(30);
    let node = tokio::time::timeout(timeout, answer(listener, &script));
    let (requests, result) = tokio::join!(node, line.stack.run(&client));
    assert_eq!(requests?[7], "POST /bramble/secrets/shop_key/compare");
    Ok(exit_code(result))
}

#[tokio::test]
async fn diff_fails_if_a_secret_cannot_be_compared() -> Result<()> {
    assert_eq!(diff_status(("200 OK", r#"{"IsSame":true}"#)).await?, ExitCode::SUCCESS);
    assert_eq!(diff_status(("200 OK", r#"{"IsSame":false}"#)).await?, ExitCode::from(1));
    let refused = ("403 Forbidden", r#"{"message":"permission denied"}"#);
    assert_eq!(diff_status(refused).await?, ExitCode::from(2));
    Ok(())
}
