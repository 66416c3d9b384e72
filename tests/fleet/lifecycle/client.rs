//! A user outside the cluster, who uploads photos and records every acknowledgement.

use std::{
    fs::File,
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    os::fd::AsFd,
    path::Path,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use super::model::{Data, Uploads};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The first pause between uploads. It grows during a step, which keeps the model small.
const PAUSE: Duration = Duration::from_millis(50);

pub(super) struct Client {
    network: File,
    /// The addresses of the nodes, which it uses in turn.
    addresses: Mutex<Vec<Ipv4Addr>>,
    requests: AtomicUsize,
    /// The names of the acknowledged uploads, ascending. The index is the upload's number.
    acknowledged: Mutex<Vec<usize>>,
    /// Held until an upload has been acknowledged or given up.
    in_flight: Mutex<()>,
}

impl Client {
    pub(super) fn new(network: &Path) -> Self {
        let network = File::open(network).unwrap();
        let addresses = Mutex::new([1, 2, 3].map(|node| Ipv4Addr::new(10, 67, 0, node)).into());
        Self {
            network,
            addresses,
            requests: AtomicUsize::new(0),
            acknowledged: Mutex::default(),
            in_flight: Mutex::default(),
        }
    }

    pub(super) fn use_addresses(&self, addresses: Vec<Ipv4Addr>) {
        *self.addresses.lock().unwrap() = addresses;
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.acknowledged.lock().unwrap().len()
    }

    /// The files of the acknowledged uploads.
    pub(super) fn files(&self) -> Vec<String> {
        self.acknowledged.lock().unwrap().iter().map(|name| format!("{name}.photo")).collect()
    }

    /// Uploads one photo after another while `action` runs.
    pub(super) fn upload_during<T>(&self, action: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        thread::scope(|scope| {
            let (_running, ended) = mpsc::channel::<()>();
            scope.spawn(move || {
                let pause = || ended.recv_timeout(PAUSE + started.elapsed() / 10);
                while pause() == Err(RecvTimeoutError::Timeout) {
                    self.upload();
                }
            });
            action()
        })
    }

    /// Waits for the outcome of the current upload.
    pub(super) fn finish_upload(&self) {
        drop(self.in_flight.lock().unwrap());
    }

    /// Tries one upload, and returns whether it was acknowledged.
    pub(super) fn upload(&self) -> bool {
        let _in_flight = self.in_flight.lock().unwrap();
        let name = self.requests.load(Ordering::Relaxed);
        let is_acknowledged = self.request(&format!("add+{name}")).is_some();
        self.acknowledged.lock().unwrap().extend(is_acknowledged.then_some(name));
        is_acknowledged
    }

    pub(super) fn list(&self) -> Option<Data> {
        self.request("list").map(|listing| self.parse(&listing))
    }

    /// The acknowledged uploads in the output of `app list`.
    pub(super) fn parse(&self, listing: &str) -> Data {
        assert_eq!(listing.matches("user admin").count(), 1, "wrong number of admin users");
        ["row ", "file "].map(|prefix| {
            self.uploads(listing.lines().filter_map(|line| line.strip_prefix(prefix)))
        })
    }

    /// The acknowledged uploads among these names.
    pub(super) fn uploads<'a>(&self, names: impl Iterator<Item = &'a str>) -> Uploads {
        let acknowledged = self.acknowledged.lock().unwrap();
        let number = |name: &str| acknowledged.binary_search(&name.parse().unwrap()).ok();
        let mut numbers = Vec::from_iter(names.filter_map(number));
        numbers.sort_unstable();
        numbers.into_iter().fold(Uploads::default(), |all, number| all.with(number..number + 1))
    }

    /// Sends a request to the next node, and returns the response if it is complete.
    fn request(&self, query: &str) -> Option<String> {
        let addresses = self.addresses.lock().unwrap().clone();
        let address = addresses[self.requests.fetch_add(1, Ordering::Relaxed) % addresses.len()];
        let connect = || {
            let kind = Some(LinkNameSpaceType::Network);
            move_into_link_name_space(self.network.as_fd(), kind).unwrap();
            TcpStream::connect_timeout(&SocketAddr::from((address, 8080)), CONNECT_TIMEOUT)
        };
        let mut stream = thread::scope(|scope| scope.spawn(connect).join().unwrap()).ok()?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).unwrap();
        stream.write_all(format!("GET /cgi-bin/app?{query} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;
        let mut response = String::new();
        stream.read_to_string(&mut response).ok()?;
        response.ends_with("\nok\n").then_some(response)
    }
}
