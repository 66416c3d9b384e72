//! Runs the commands against a scripted node.

use std::time::Duration;

use anyhow::Result;
use clap::Parser;
use tokio::{net::UnixListener, time::timeout};

use super::Trash;
use crate::api::{Client, mock::answer};

const LIST: &str = "GET /bramble/trash";
const LISTING: &str = r#"{"Entries": [
    {"ID": "aa1", "Applications": ["shop"], "Items": [
        {"Name": "item-0", "Volume": "db", "NodeID": "one"},
        {"Name": "item-1", "Volume": "/srv/photos", "NodeID": "two"}]},
    {"ID": "aa2", "Applications": ["shopping"]}]}"#;

#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    trash: Trash,
}

struct Outcome {
    requests: Vec<String>,
    /// Empty if the command succeeded.
    error: String,
}

async fn run(line: &str, responses: &[&str]) -> Result<Outcome> {
    let directory = tempfile::tempdir()?;
    let socket = directory.path().join("socket");
    let listener = UnixListener::bind(&socket)?;
    let client = Client::new(socket.to_str())?;
    let command = Line::try_parse_from(line.split(' '))?.trash;
    let script = Vec::from_iter(responses.iter().map(|body| ("200 OK", *body)));
    let node = timeout(Duration::from_secs(30), answer(listener, &script));
    let (requests, result) = tokio::join!(node, command.run(&client));
    let error = result.err().map(|error| error.to_string()).unwrap_or_default();
    Ok(Outcome { requests: requests?, error })
}

#[tokio::test]
async fn emptying_deletes_only_the_listed_entries_of_the_application() -> Result<()> {
    let newer = r#"{"Entries": [{"ID": "bb1", "Applications": ["shop"]}]}"#;
    let outcome = run("trash empty shop --yes", &[LISTING, "{}", newer]).await?;
    assert_eq!(outcome.requests, [LIST, "DELETE /bramble/trash/aa1", LIST]);
    assert_eq!(outcome.error, "");
    Ok(())
}

#[tokio::test]
async fn emptying_fails_if_data_may_remain() -> Result<()> {
    let partial = r#"{"Warnings": ["pi-2 did not respond"]}"#;
    for responses in [vec![partial], vec![LISTING, "{}", partial], vec![LISTING, "{}", LISTING]] {
        let error = run("trash empty shop --yes", &responses).await?.error;
        assert!(error.contains("may remain"), "{responses:?}: {error}");
    }
    Ok(())
}

#[tokio::test]
async fn only_a_complete_listing_shows_that_something_does_not_exist() -> Result<()> {
    let partial = LISTING.replacen('{', r#"{"Warnings": ["pi-2 may have more"], "#, 1);
    for line in
        ["trash inspect bb", "trash files bb:", "trash cat bb:a", "trash files aa1 --volume mail"]
    {
        let error = run(line, &[LISTING]).await?.error;
        assert!(error.contains("no such"), "{line}: {error}");
        let error = run(line, &[partial.as_str()]).await?.error;
        assert!(!error.contains("no such"), "{line}: {error}");
        assert!(error.ends_with("but pi-2 may have more"), "{line}: {error}");
    }
    Ok(())
}

#[tokio::test]
async fn browsing_needs_one_entry_and_one_volume() -> Result<()> {
    let error = run("trash files aa", &[LISTING]).await?.error;
    assert!(error.contains("ambiguous"), "{error}");
    let error = run("trash files aa1", &[LISTING]).await?.error;
    assert!(error.ends_with("--volume with db, /srv/photos"), "{error}");
    let outcome = run("trash cat aa1:a.jpg --volume /srv/photos", &[LISTING, ""]).await?;
    let request = "GET /bramble/volumes/item-1/files/content?node=two&path=/a.jpg";
    assert_eq!(outcome.requests, [LIST, request]);
    assert_eq!(outcome.error, "");
    Ok(())
}
