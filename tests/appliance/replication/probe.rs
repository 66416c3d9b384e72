//! A shell in a privileged container on each node. It works without the daemon and without a quorum.

use std::{
    fs,
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use bramble_tests::traffic::on;

use crate::{dhcp, segment::Segment};

/// The options of its container.
pub const OPTIONS: &str =
    "--name probe --restart always --privileged --pid host --network host --oom-score-adj -1000";
/// Its command, which also sends DRBD's state changes to the console.
pub const COMMAND: &str = "echo 7 >/proc/sys/kernel/printk; exec nc -ll -p 2323 -e /bin/sh";
const PORT: u16 = 2323;
const FUNCTIONS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/appliance/replication/guest.sh");

/// Runs a script that may call the functions of `guest.sh`. Fails unless it exits with 0.
pub fn run(segment: &Segment, node: u8, script: &str, timeout: Duration) -> io::Result<String> {
    let address = SocketAddr::new(dhcp::address(node).parse().expect("an address"), PORT);
    let connect = move || TcpStream::connect_timeout(&address, timeout);
    let mut stream = on(&segment.network(), connect).join().expect("connect does not panic")?;
    stream.set_read_timeout(Some(timeout))?;
    let functions = fs::read_to_string(FUNCTIONS)?;
    let request = format!("{functions}\n{{ {script}\n}} 2>&1; echo status $?; exit\n");
    stream.write_all(request.as_bytes())?;
    let mut output = String::new();
    stream.read_to_string(&mut output)?;
    match output.strip_suffix("status 0\n") {
        Some(output) => Ok(output.trim().to_owned()),
        None => Err(io::Error::other(output)),
    }
}
