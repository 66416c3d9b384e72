//! WebSockets and uploads over HTTPS. The test is the backend, in a task's network namespace.

use std::{
    io::{BufReader, Read, Write},
    net::{TcpListener, TcpStream},
    process::Stdio,
    time::{Duration, Instant},
};

use bramble_tests::traffic::on;

use super::{fixture::Home, http::read_head};
use crate::lab::all_output;

const MIB: usize = 1 << 20;
const UPLOAD_MIB: usize = 2_049;
const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
/// The masked and the unmasked example frame of RFC 6455.
const CLIENT_FRAME: &[u8] = b"\x81\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58";
const SERVER_FRAME: &[u8] = b"\x81\x05Hello";

/// The server behind `stream.local`: port 9000 of `photos`, on node 2. Clients use node 1.
pub(super) struct Backend<'a> {
    home: &'a Home,
    listener: TcpListener,
}

impl<'a> Backend<'a> {
    pub(super) fn new(home: &'a Home) -> Self {
        let listener = on(&home.namespace(2, "photos"), || TcpListener::bind("0.0.0.0:9000"));
        let listener = listener.join().unwrap().unwrap();
        listener.set_nonblocking(true).unwrap();
        Self { home, listener }
    }

    fn accept(&self) -> (BufReader<TcpStream>, String) {
        let mut accepted = None;
        self.home.project.lab.wait("the proxy sends a request", || {
            let Ok((stream, _)) = self.listener.accept() else { return false };
            stream.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
            let mut stream = BufReader::new(stream);
            let head = read_head(&mut stream);
            accepted = (!head.is_empty()).then_some((stream, head));
            accepted.is_some()
        });
        accepted.unwrap()
    }

    pub(super) fn a_websocket_outlives_both_daemons(&self) {
        let mut openssl = self.home.computer.command("timeout");
        openssl.args("400 openssl s_client -quiet -no_ign_eof -nocommands".split(' '));
        openssl.args(["-connect", "10.67.0.1:443", "-servername", "stream.local"]);
        openssl.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut client = openssl.spawn().unwrap();
        let mut input = client.stdin.take().unwrap();
        let mut output = BufReader::new(client.stdout.take().unwrap());
        let key = "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n";
        write!(input, "GET / HTTP/1.1\r\nHost: stream.local\r\n{UPGRADE}{key}\r\n").unwrap();
        let (mut server, head) = self.accept();
        assert!(head.contains("Upgrade: websocket"), "{head}");
        let accept = "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n";
        write!(server.get_mut(), "HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}{accept}\r\n")
            .unwrap();
        assert!(read_head(&mut output).starts_with("HTTP/1.1 101"));
        self.home.project.lab.allow_slow_restarts();
        for node in 1..=2 {
            self.home.project.lab.crash(node);
            self.home.project.lab.wait_until_ready();
            self.home.await_page(node, "https://bramble.local", "[200]");
            input.write_all(CLIENT_FRAME).unwrap();
            expect(&mut server, CLIENT_FRAME);
            server.get_mut().write_all(SERVER_FRAME).unwrap();
            expect(&mut output, SERVER_FRAME);
        }
        self.home.project.run("docker swarm update --dispatcher-heartbeat 0s");
        drop((input, server));
        client.wait().unwrap();
    }

    pub(super) fn an_upload_of_two_gigabytes_arrives_intact(&self) {
        let started = Instant::now();
        let length = format!("Content-Length: {}", UPLOAD_MIB * MIB);
        let mut curl = self.home.curl(1, "https://stream.local/upload");
        curl.args([
            "-m",
            "900",
            "-T",
            "-",
            "-H",
            &length,
            "-H",
            "Transfer-Encoding:",
            "-H",
            "Expect:",
        ]);
        let mut client = curl.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut input = client.stdin.take().unwrap();
        let sender = std::thread::spawn(move || blocks(|block| input.write_all(block).unwrap()));
        let (mut server, head) = self.accept();
        assert!(head.contains(&length), "{head}");
        assert!(!sender.is_finished(), "the proxy buffered the upload");
        blocks(|block| expect(&mut server, block));
        sender.join().unwrap();
        server.get_mut().write_all(b"HTTP/1.1 204 No Content\r\n\r\n").unwrap();
        assert_eq!(all_output(&client.wait_with_output().unwrap()), " [204]");
        println!("the upload took {:?}", started.elapsed());
    }
}

/// Produces the upload in numbered blocks.
fn blocks(mut consume: impl FnMut(&[u8])) {
    let mut block: Vec<u8> = (0..251).cycle().take(MIB).collect();
    for number in 0..UPLOAD_MIB {
        block[..size_of::<usize>()].copy_from_slice(&number.to_be_bytes());
        consume(&block);
    }
}

fn expect(stream: &mut impl Read, expected: &[u8]) {
    let mut received = vec![0; expected.len()];
    stream.read_exact(&mut received).unwrap();
    assert!(received == expected, "the data changed in transit");
}
