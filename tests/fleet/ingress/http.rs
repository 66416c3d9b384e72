//! An HTTP/1.1 client that keeps its connection and never retries.

use std::{
    io::{BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    thread::sleep,
    time::{Duration, Instant},
};

use bramble_tests::traffic::on;

use super::fixture::Home;

const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Client(BufReader<TcpStream>);

impl Client {
    pub(crate) fn connect(home: &Home, node: u8, port: u16) -> Self {
        let connect = move || TcpStream::connect((Ipv4Addr::new(10, 67, 0, node), port));
        Self::new(on(&home.computer.network, connect).join().unwrap().unwrap())
    }

    /// Connects within milliseconds of the port opening.
    pub(super) fn connect_first(home: &Home, node: u8, port: u16) -> Self {
        let address = SocketAddr::from(([10, 67, 0, node], port));
        let started = Instant::now();
        let connect = move || loop {
            match TcpStream::connect_timeout(&address, Duration::from_millis(20)) {
                Ok(stream) => return stream,
                Err(error) => assert!(started.elapsed() < TIMEOUT, "{address}: {error}"),
            }
            sleep(Duration::from_millis(1));
        };
        Self::new(on(&home.computer.network, connect).join().unwrap())
    }

    fn new(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        Self(BufReader::new(stream))
    }

    /// The body of a response, which must have status 200.
    pub(crate) fn send(&mut self, method: &str, host: &str) -> String {
        let request = format!("{method} / HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n");
        self.0.get_mut().write_all(request.as_bytes()).unwrap();
        let head = read_head(&mut self.0);
        assert!(!head.is_empty(), "{method} {host}: the connection closed or timed out");
        assert!(head.starts_with("HTTP/1.1 200"), "{method} {host}: {head}");
        let length = head.lines().find_map(|line| line.strip_prefix("Content-Length: "));
        let mut body = vec![0; length.unwrap().parse().unwrap()];
        self.0.read_exact(&mut body).unwrap();
        String::from_utf8(body).unwrap()
    }
}

pub(super) fn read_head(stream: &mut impl BufRead) -> String {
    let lines = stream.lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    Vec::from_iter(lines).join("\n")
}
