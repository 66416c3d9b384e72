//! Tests over real sockets against correct, faulty and unresponsive time servers.

#![expect(clippy::tests_outside_test_module, reason = "this file contains only tests")]

use std::{
    net::UdpSocket,
    process::{Child, Command},
    time::{Duration, Instant, SystemTime},
};

use bramble_network::sntp::{self, Fallback, QueryError};

/// Starts a server whose clock is `ahead_s` seconds ahead. `change` edits each response.
fn server(ahead_s: i64, change: impl Fn(&mut [u8; 48]) + Send + 'static) -> String {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("open a socket");
    let name = socket.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        let mut request = [0; 48];
        while let Ok((_, from)) = socket.recv_from(&mut request) {
            let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap();
            let seconds = (since.as_secs() + 2_208_988_800).wrapping_add_signed(ahead_s);
            let seconds = u32::try_from(seconds & 0xffff_ffff).unwrap();
            let fraction = (u64::from(since.subsec_nanos()) << 32) / 1_000_000_000;
            let fraction = u32::try_from(fraction).unwrap();
            let mut response = [0; 48];
            response[..2].copy_from_slice(&[4 << 3 | 4, 2]);
            response[24..32].copy_from_slice(&request[40..48]);
            for at in [32, 40] {
                response[at..at + 4].copy_from_slice(&seconds.to_be_bytes());
                response[at + 4..at + 8].copy_from_slice(&fraction.to_be_bytes());
            }
            change(&mut response);
            if socket.send_to(&response, from).is_err() {
                return;
            }
        }
    });
    name
}

fn valid_server(ahead_s: i64) -> String {
    server(ahead_s, |_| {})
}

#[tokio::test]
async fn a_majority_outvotes_a_wrong_server() {
    let servers = [valid_server(7), valid_server(86_400), valid_server(7)];
    let started_at = Instant::now();
    let sample = sntp::query(&servers).await.expect("two agree");
    assert!((6_500_000_000..7_500_000_000).contains(&sample.ahead_ns), "{sample:?}");
    assert!(started_at.elapsed() < Duration::from_secs(2));
}

#[tokio::test]
async fn two_conflicting_servers_are_rejected() {
    let outcome = sntp::query(&[valid_server(0), valid_server(3600)]).await;
    assert!(matches!(outcome, Err(QueryError::Disagreement(_))), "{outcome:?}");
}

#[tokio::test]
async fn invalid_servers_are_ignored() {
    let implausible = [
        server(50, |response| response[1] = 0),
        server(50, |response| response[0] |= 0xc0),
        server(50, |response| response[1] = 16),
        server(50, |response| response[24] ^= 1),
        server(50, |response| response[32..36].fill(0)),
        "127.0.0.1:1".to_owned(),
        valid_server(3),
    ];
    let sample = sntp::query(&implausible).await.expect("one server is valid");
    assert!((2_500_000_000..3_500_000_000).contains(&sample.ahead_ns), "{sample:?}");
}

#[tokio::test]
async fn unresponsive_servers_time_out() {
    let silent = UdpSocket::bind("127.0.0.1:0").expect("open a socket");
    let name = silent.local_addr().unwrap().to_string();
    let started_at = Instant::now();
    let outcome = sntp::query(&[name]).await;
    assert!(matches!(outcome, Err(QueryError::NoValidResponse { .. })), "{outcome:?}");
    assert!(started_at.elapsed() < Duration::from_secs(5));
    let refused = server(0, refuse);
    assert!(matches!(sntp::query(&[refused]).await, Err(QueryError::KissOfDeath)));
}

fn refuse(response: &mut [u8; 48]) {
    response[1] = 0;
    response[12..16].copy_from_slice(b"RATE");
}

#[tokio::test]
async fn a_time_server_that_refused_is_skipped_and_later_groups_are_spared() {
    let (sender, requests) = std::sync::mpsc::channel();
    let refusing = |name: &'static str| {
        let sender = sender.clone();
        vec![server(0, move |response| {
            refuse(response);
            sender.send(name).unwrap();
        })]
    };
    let groups = [refusing("first"), vec![], vec![valid_server(0)], refusing("last")];
    let mut fallback = Fallback::default();
    for _ in 0..2 {
        fallback.query(&groups).await.unwrap();
    }
    assert!(matches!(fallback.query(&groups[..1]).await, Err(QueryError::KissOfDeath)));
    assert_eq!(Vec::from_iter(requests.try_iter()), ["first"]);
}

/// A chrony server on loopback. `-x` keeps it from adjusting the host's clock.
struct Chrony {
    process: Child,
    group: Vec<String>,
    _directory: tempfile::TempDir,
}

impl Chrony {
    async fn start(directives: &[&str]) -> Self {
        let program = std::env::var_os("BRAMBLE_CHRONYD").expect("tests/run sets BRAMBLE_CHRONYD");
        let directory = tempfile::tempdir().unwrap();
        let address = UdpSocket::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let process = Command::new(program)
            .args(["-x", "-d", "-4", "-u", "root", "cmdport 0", "bindcmdaddress /"])
            .args(["bindaddress 127.0.0.1", "allow 127.0.0.1"])
            .arg(format!("port {}", address.port()))
            .arg(format!("pidfile {}/pid", directory.path().display()))
            .args(directives)
            .spawn()
            .unwrap();
        let chrony = Self { process, group: vec![address.to_string()], _directory: directory };
        let started = Instant::now();
        while let Err(error @ QueryError::NoValidResponse { .. }) = sntp::query(&chrony.group).await
            && !error.to_string().contains("rejected the response")
        {
            assert!(started.elapsed() < Duration::from_secs(60), "{error}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        chrony
    }
}

impl Drop for Chrony {
    fn drop(&mut self) {
        self.process.kill().and_then(|()| self.process.wait()).ok();
    }
}

#[tokio::test]
#[cfg_attr(not(feature = "system-tests"), ignore = "needs root and chrony")]
async fn time_falls_back_from_a_silent_server_and_an_unsynchronized_chrony() {
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let router = Chrony::start(&[]).await;
    let upstream = Chrony::start(&["local stratum 3"]).await;
    let groups = [
        vec![silent.local_addr().unwrap().to_string()],
        router.group.clone(),
        upstream.group.clone(),
    ];
    let mut fallback = Fallback::default();

    let outcome = fallback.query(&groups[1..2]).await;
    assert_eq!(sntp::Policy::default().evaluate(&outcome).delay, Duration::from_secs(5));
    assert!(outcome.unwrap_err().to_string().contains("not synchronized"));

    let sample = fallback.query(&groups).await.unwrap();
    assert!(sample.ahead_ns.unsigned_abs() < sample.error.as_nanos() + 100_000_000, "{sample:?}");
}
