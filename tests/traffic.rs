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
pub const FIRST_TRY: Duration = Duration::from_millis(900);

/// Runs `act` on a new thread in a network namespace.
pub fn on<T: Send + 'static>(
    network: &Path,
    act: impl FnOnce() -> T + Send + 'static,
) -> JoinHandle<T> {
    let network = network.to_owned();
    std::thread::spawn(move || {
        enter(&network);
        act()
    })
}

/// Moves this thread to a network namespace.
pub fn enter(network: &Path) {
    let network = File::open(network).expect("the namespace exists");
    let kind = Some(LinkNameSpaceType::Network);
    move_into_link_name_space(network.as_fd(), kind).expect("the thread is on the network");
}

/// Fetches `/` from a server.
pub fn fetch(from: SocketAddr, timeout: Duration) -> io::Result<String> {
    page(TcpStream::connect_timeout(&from, timeout)?, timeout)
}

/// Fetches `/` over an open connection.
pub fn page(mut stream: TcpStream, timeout: Duration) -> io::Result<String> {
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    match answer.split_once("\r\n\r\n") {
        Some((head, page)) if head.contains(" 200 OK") => Ok(page.trim().to_owned()),
        _ => Err(io::Error::other(answer)),
    }
}

/// Repeats a request at a fixed rate, regardless of latency.
#[derive(Debug)]
pub struct Requester<T> {
    goes_on: mpsc::Sender<()>,
    asking: JoinHandle<Vec<(Instant, T)>>,
}

impl<T: Send + 'static> Requester<T> {
    /// Starts in a network namespace.
    pub fn begin(
        network: &Path,
        pace: Duration,
        ask: impl Fn() -> T + Send + Sync + 'static,
    ) -> Self {
        let (goes_on, ends) = mpsc::channel();
        let asking = on(network, move || {
            let (tell, told) = mpsc::channel();
            std::thread::scope(|scope| {
                while ends.recv_timeout(pace) == Err(RecvTimeoutError::Timeout) {
                    scope.spawn(|| tell.send((Instant::now(), ask())).is_ok());
                }
            });
            told.try_iter().collect()
        });
        Self { goes_on, asking }
    }

    /// Stops and returns each request's start time and result.
    pub fn end(self) -> Vec<(Instant, T)> {
        drop(self.goes_on);
        self.asking.join().expect("all requests finish")
    }
}

impl Requester<io::Result<String>> {
    /// Fetches a page.
    pub fn fetching(network: &Path, pace: Duration, from: SocketAddr) -> Self {
        Self::begin(network, pace, move || fetch(from, FIRST_TRY))
    }

    /// The seconds from a fault to the last failed request, and the failure ratio in between.
    /// Refused connections do not count, because a new process may not be listening yet.
    pub fn outage(self, fault: Instant) -> (f64, f64) {
        let asked = self.end();
        let is_lost = |error: &io::Error| error.kind() != io::ErrorKind::ConnectionRefused;
        let failed =
            asked.iter().filter(|(at, page)| *at >= fault && page.as_ref().is_err_and(is_lost));
        for (at, page) in failed.clone() {
            println!("asked {:?} after the fault: {page:?}", *at - fault);
        }
        let last = failed.clone().map(|(at, _)| *at).max().unwrap_or(fault);
        let all = asked.iter().filter(|(at, _)| (fault..=last).contains(at)).count();
        ((last - fault).as_secs_f64(), failed.count() as f64 / all.max(1) as f64)
    }
}
