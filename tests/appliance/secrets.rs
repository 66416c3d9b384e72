//! A secret never appears in plain text on a node's SD card.

use std::fs;

use base64::{Engine, prelude::BASE64_STANDARD};

use crate::{
    command::{random_hex, try_run},
    machine::{BOOT, Machine},
    observer::Observer,
    one_board::BOOTSTRAPPING,
    segment::Segment,
};

/// The base64 encodings of `bytes` at each alignment, without the characters that depend on
/// neighbouring bytes.
fn in_base64(bytes: &[u8]) -> Vec<String> {
    let encode = |padding: usize| {
        let text = BASE64_STANDARD.encode([&vec![0; padding], bytes].concat());
        let end = (padding + bytes.len()) / 3 * 4;
        text[padding.div_ceil(3) * 4..end].to_owned()
    };
    (0..3).map(encode).collect()
}

#[tier::deep]
fn a_secret_is_not_in_plain_text_on_the_card_of_the_node_that_uses_it() {
    let segment = Segment::new();
    let mut board = Machine::new(&segment, 1);
    board.boot().wait_for(BOOTSTRAPPING, BOOT);
    let observer = Observer::join(&segment, 1);
    observer.load_busybox();
    let secret = random_hex(24);
    let file = segment.directory().join("secret");
    fs::write(&file, &secret).expect("write the file");
    observer.docker_with_retry(&["secret", "create", "key", file.to_str().expect("a path")]);
    let line = format!("test $(wc -c < /run/secrets/key) = {} && exec sleep 100000", secret.len());
    observer.serve("user", &["--secret", "key", "--stop-signal", "KILL"], &line);
    observer.wait("the secret is used", || observer.running("user").len() == 1);
    observer.docker_with_retry(&["service", "update", "--detach", "--quiet", "--force", "user"]);
    observer.wait("the service is restarted", || {
        let tasks = observer.try_docker(&["service", "ps", "--quiet", "user"]).stdout;
        tasks.iter().filter(|byte| **byte == b'\n').count() > 1
            && observer.running("user").len() == 1
    });
    board.cut_power();
    board.boot();
    observer.wait_for_machines(1);
    observer.wait("the node runs it again", || observer.running("user").len() == 1);
    board.cut_power();

    let card = board.card().path().to_str().expect("a path").to_owned();
    let is_on_card = |text: &str| {
        let found = try_run("grep", &["--text", "--quiet", "--fixed-strings", "--", text, &card]);
        assert!(found.status.code().is_some_and(|code| code < 2), "{found:?}");
        found.status.success()
    };
    assert!(is_on_card(segment.key()), "the search finds known text");
    let hexadecimal: String = secret.bytes().map(|byte| format!("{byte:02x}")).collect();
    for text in in_base64(secret.as_bytes()).iter().chain([&secret, &hexadecimal]) {
        assert!(!is_on_card(text), "the card has the secret as {text}");
    }
}
