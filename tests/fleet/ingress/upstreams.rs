//! What an application receives from the proxy.

mod extended;
mod startup;

use std::{
    collections::BTreeSet,
    io::{BufReader, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    thread::spawn,
};

use bramble_cluster::Subnet;
use bramble_tests::traffic::on;

use super::{
    fixture::Home,
    http::{Client, read_head},
};

const FORGED: &str = "192.168.1.5";
const RESPOND: &str = "respond --listen :8000 --body '{system.hostname} {http.request.remote}'";

#[tier::core]
fn applications_get_one_source_range_true_headers_and_reused_connections() {
    let home = Home::new(2);
    let crashes = create_echo(&home);
    let source: Subnet = proxy_source(&home).parse().unwrap();
    let names = "X-Real-IP x_real-ip X-Forwarded-For X_Forwarded_For Forwarded CF-Connecting-IP";
    let headers = Vec::from_iter(names.split(' ').map(|name| format!("-H{name}: {FORGED}")));
    let mut options = Vec::from_iter(headers.iter().map(String::as_str));
    options.push("-HConnection: X-Real-IP");
    for node in 1..=2 {
        home.await_page(node, "http://echo.local", "[200]");
        let page = home.get(node, "http://echo.local", &options);
        let peer: SocketAddr = page.lines().next().unwrap().parse().unwrap();
        assert!(source.contains(peer.ip()), "{page}");
        assert!(page.contains("X-Real-Ip: 10.67.0.200") && !page.contains(FORGED), "{page}");
    }

    // This route has no open connection yet.
    assert!(home.get(1, "http://echo.example.org/crash", &[]).ends_with("[503]"));
    assert_eq!(crashes.swap(0, SeqCst), 1);
    await_reuse(&home, "echo.local");
    // A GET cannot tell a crash from a stale connection.
    for (method, most) in [("-XPOST", 1), ("-XGET", 2)] {
        assert!(home.get(1, "http://echo.local/crash", &[method]).ends_with("[503]"));
        assert!((1..=most).contains(&crashes.swap(0, SeqCst)), "{method}");
    }
}

fn proxy_source(home: &Home) -> String {
    home.project.run("bramble ingress ls --format {{.ProxySource}} | sort -u")
}

/// Waits until node 1 reuses connections to an application whose page names its peer's port, and
/// returns the distinct pages.
fn await_reuse(home: &Home, host: &str) -> BTreeSet<String> {
    let mut pages = BTreeSet::new();
    home.project.lab.wait("connections are reused", || {
        let mut client = Client::connect(home, 1, 80);
        pages = (0..200).map(|_| client.send("GET", host)).collect();
        pages.len() <= 32
    });
    pages
}

/// Routes a private and a public name to the last node's host network, where the test listens on
/// the LAN address alone. Returns the number of requests for `/crash`.
fn create_echo(home: &Home) -> Arc<AtomicUsize> {
    let (node, crashes) = (home.project.lab.nodes, Arc::new(AtomicUsize::new(0)));
    let counter = Arc::clone(&crashes);
    on(&home.project.lab.network(node), move || {
        for stream in TcpListener::bind(format!("10.67.0.{node}:9000")).unwrap().incoming() {
            let counter = Arc::clone(&counter);
            spawn(move || echo(&stream.unwrap(), &counter));
        }
    });
    let labels = "-l bramble.ingress=echo.local:9000,echo.example.org:9000 \
                  -l bramble.ingress.public=true";
    home.create(
        "echo",
        &format!("{labels} --network host --constraint node.hostname==board{node}"),
    );
    crashes
}

fn echo(mut stream: &TcpStream, crashes: &AtomicUsize) -> std::io::Result<()> {
    let mut reader = BufReader::new(stream);
    loop {
        let head = read_head(&mut reader);
        if head.is_empty() || head.contains("/crash") {
            crashes.fetch_add(usize::from(!head.is_empty()), SeqCst);
            return Ok(());
        }
        let body = format!("{}\n{head}\n", stream.peer_addr()?);
        let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(response.as_bytes())?;
    }
}
