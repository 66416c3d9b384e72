//! Offers a server of the daemon on a container's own interfaces.

use std::{
    fs::File,
    io,
    net::{SocketAddr, TcpListener},
    panic, thread,
};

use nix::sched::{CloneFlags, setns};

/// Listens in the network namespace of a process. The socket can be used from any thread.
///
/// # Errors
/// If the process has exited, or the address is in use.
pub fn listen_in_network_of(pid: u32, address: SocketAddr) -> io::Result<TcpListener> {
    let namespace = File::open(format!("/proc/{pid}/ns/net"))?;
    // The thread ends inside the namespace, so no other work inherits it.
    let binding = thread::Builder::new().spawn(move || {
        setns(namespace, CloneFlags::CLONE_NEWNET)?;
        TcpListener::bind(address)
    })?;
    binding.join().unwrap_or_else(|payload| panic::resume_unwind(payload))
}
