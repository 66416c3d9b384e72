//! A server outside the cluster, from which workers fetch messages and then delete them.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Write},
    net::{Shutdown, TcpListener, TcpStream},
    os::fd::AsFd,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

pub(super) const ADDRESS: &str = "10.67.0.200:8110";

/// It always has a next message. A deletion acknowledges that the cluster has the only copy.
pub(super) struct Mailbox {
    deleted: Arc<AtomicUsize>,
    listener: TcpListener,
}

impl Mailbox {
    pub(super) fn start(network: &Path) -> Self {
        let network = File::open(network).unwrap();
        let listen = move || {
            move_into_link_name_space(network.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            TcpListener::bind(ADDRESS).unwrap()
        };
        let listener = thread::spawn(listen).join().unwrap();
        let deleted = Arc::new(AtomicUsize::new(0));
        let this = Self { deleted: Arc::clone(&deleted), listener: listener.try_clone().unwrap() };
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                // A worker can be killed in the middle of a request.
                let _ = respond(&stream, &deleted);
            }
        });
        this
    }

    /// The files in which the workers have stored the deleted messages.
    pub(super) fn files(&self) -> impl Iterator<Item = String> + use<> {
        (0..self.deleted.load(Ordering::SeqCst)).map(|number| format!("{number}.mail"))
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        let _ = socket2::SockRef::from(&self.listener).shutdown(Shutdown::Both);
    }
}

/// Answers with the number of the oldest message, after deleting the one that the path names.
fn respond(mut stream: &TcpStream, deleted: &AtomicUsize) -> io::Result<()> {
    stream.set_read_timeout(Some(Duration::from_millis(300)))?;
    for line in BufReader::new(stream).lines() {
        let line = line?;
        if line.is_empty() {
            break;
        }
        if line.starts_with(&format!("GET /delete/{} ", deleted.load(Ordering::SeqCst))) {
            deleted.fetch_add(1, Ordering::SeqCst);
        }
    }
    let next = deleted.load(Ordering::SeqCst);
    stream.write_all(format!("HTTP/1.0 200 OK\r\n\r\n{next}").as_bytes())
}
