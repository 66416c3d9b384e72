//! Clients on a test's own networks.

use std::{
    fs::File,
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    os::fd::AsFd,
    path::Path,
    sync::mpsc::{self, RecvTimeoutError},
    thread::JoinHandle,
    time::{Duration, Instant},
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Shorter than TCP's first retransmission, so a lost first packet fails the request.
pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(900);

/// Runs `action` on a new thread in a network namespace.
pub fn on<T: Send + 'static>(
    network: &Path,
    action: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let network = network.to_owned();
    std::thread::spawn(move || {
        enter_netns(&network);
        action()
    })
}

/// Moves this thread to a network namespace.
pub fn enter_netns(network: &Path) {
    let network = File::open(network).expect("the namespace exists");
    let kind = Some(LinkNameSpaceType::Network);
    move_into_link_name_space(network.as_fd(), kind).expect("the thread is on the network");
}

/// Fetches `/` from a server.
pub fn fetch(server: SocketAddr, timeout: Duration) -> io::Result<String> {
    page(TcpStream::connect_timeout(&server, timeout)?, timeout)
}

/// Fetches `/` over an open connection.
pub fn page(mut stream: TcpStream, timeout: Duration) -> io::Result<String> {
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    match response.split_once("\r\n\r\n") {
        Some((head, page)) if head.contains(" 200 OK") => Ok(page.trim().to_owned()),
        _ => Err(io::Error::other(response)),
    }
}

/// Repeats a request at a fixed rate, regardless of latency.
#[derive(Debug)]
pub struct Requester<T> {
    stop_sender: mpsc::Sender<()>,
    worker: JoinHandle<Vec<(Instant, T)>>,
}

impl<T: Send + 'static> Requester<T> {
    /// Starts in a network namespace.
    pub fn start(
        network: &Path,
        interval: Duration,
        request: impl Fn() -> T + Send + Sync + 'static,
    ) -> Self {
        let (stop_sender, stop_receiver) = mpsc::channel();
        let worker = on(network, move || {
            let (sender, receiver) = mpsc::channel();
            std::thread::scope(|scope| {
                while stop_receiver.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                    scope.spawn(|| sender.send((Instant::now(), request())).is_ok());
                }
            });
            receiver.try_iter().collect()
        });
        Self { stop_sender, worker }
    }

    /// Stops and returns each request's start time and result.
    pub fn stop(self) -> Vec<(Instant, T)> {
        drop(self.stop_sender);
        self.worker.join().expect("all requests finish")
    }
}

impl Requester<io::Result<String>> {
    /// Fetches a page.
    pub fn fetching(network: &Path, interval: Duration, server: SocketAddr) -> Self {
        Self::start(network, interval, move || fetch(server, CONNECT_TIMEOUT))
    }

    /// The seconds from a fault to the last failed request, and the failure ratio in between.
    /// Refused connections do not count, because a new process may not be listening yet.
    pub fn outage(self, fault: Instant) -> (f64, f64) {
        let results = self.stop();
        let is_lost = |error: &io::Error| error.kind() != io::ErrorKind::ConnectionRefused;
        let failed =
            results.iter().filter(|(at, page)| *at >= fault && page.as_ref().is_err_and(is_lost));
        for (at, page) in failed.clone() {
            println!("request sent {:?} after the fault: {page:?}", *at - fault);
        }
        let last = failed.clone().map(|(at, _)| *at).max().unwrap_or(fault);
        let total = results.iter().filter(|(at, _)| (fault..=last).contains(at)).count();
        ((last - fault).as_secs_f64(), failed.count() as f64 / total.max(1) as f64)
    }
}
