//! The engine's side of its connection to a target.

use std::{
    collections::BTreeMap,
    io::{self, Write},
    ops::Range,
    os::unix::net::UnixStream,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use bytes::Bytes;
use rustic_core::{FileType, Id};

use crate::{
    cipher::hash,
    frames::{self, Failure, decode},
    progress,
    protocol::{Call, Request, TIMEOUT},
};

/// How much may wait in memory while an application is paused.
const DEFERRED_BYTES: u64 = 16 << 20;

/// A connection to a target, which the repositories in it share.
#[derive(Debug)]
pub(crate) struct Connection {
    channel: Mutex<Channel>,
    /// Set by a lost connection or a failed write, and ends all further calls. rustic_core ignores
    /// some errors, and a lost connection must never look like damage.
    failure: OnceLock<Failure>,
}

#[derive(Debug)]
struct Channel {
    socket: UnixStream,
    deferred: Option<Vec<Message>>,
}

#[derive(Debug)]
struct Message {
    request: Request,
    data: Vec<Bytes>,
}

/// The files of one repository.
#[derive(Debug, Clone)]
pub(crate) struct Store {
    pub(crate) connection: Arc<Connection>,
    pub(crate) repository: String,
}

impl Connection {
    pub(crate) fn new(socket: UnixStream) -> io::Result<Arc<Self>> {
        socket.set_read_timeout(Some(TIMEOUT))?;
        socket.set_write_timeout(Some(TIMEOUT))?;
        let channel = Mutex::new(Channel { socket, deferred: None });
        Ok(Arc::new(Self { channel, failure: OnceLock::new() }))
    }

    pub(crate) fn store(self: &Arc<Self>, repository: &str) -> Store {
        Store { connection: Arc::clone(self), repository: repository.to_owned() }
    }

    /// Fails if the connection has been lost, or a write has failed.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |failure| Err(failure.clone().into()))
    }

    /// Keeps the following writes in memory while they fit, so that nobody waits for the target.
    pub(crate) fn defer_writes(&self) {
        self.channel().deferred.get_or_insert_default();
    }

    fn channel(&self) -> MutexGuard<'_, Channel> {
        self.channel.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn send(&self, message: Message) -> io::Result<Vec<u8>> {
        let mut channel = self.channel();
        if matches!(message.request.call, Call::Renew) {
            return self.exchange(&channel.socket, &message);
        }
        progress::advance();
        if matches!(message.request.call, Call::Write(_))
            && let Some(deferred) = &mut channel.deferred
        {
            let waiting: u64 = deferred.iter().map(|earlier| earlier.request.data_bytes).sum();
            if waiting + message.request.data_bytes <= DEFERRED_BYTES {
                deferred.push(message);
                return Ok(Vec::new());
            }
        }
        for earlier in channel.deferred.take().unwrap_or_default() {
            self.exchange(&channel.socket, &earlier)?;
        }
        self.exchange(&channel.socket, &message)
    }

    fn exchange(&self, socket: &UnixStream, message: &Message) -> io::Result<Vec<u8>> {
        self.check()?;
        let error = match transfer(socket, message) {
            Ok(Err(failure)) if matches!(message.request.call, Call::Write(_)) => failure.into(),
            Ok(response) => return Ok(response?),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                io::Error::other("the target does not respond")
            }
            Err(_) => io::Error::other("the connection to the target was lost"),
        };
        Err(self.failure.get_or_init(|| error.into()).clone().into())
    }
}

fn transfer(mut socket: &UnixStream, message: &Message) -> io::Result<Result<Vec<u8>, Failure>> {
    frames::send(socket, &message.request)?;
    message.data.iter().try_for_each(|part| socket.write_all(part))?;
    match frames::receive(socket)? {
        Ok(()) => frames::receive_bytes(socket).map(Ok),
        Err(failure) => Ok(Err(failure)),
    }
}

impl Store {
    pub(crate) fn call(&self, call: Call) -> io::Result<Vec<u8>> {
        self.upload(call, Vec::new())
    }

    pub(crate) fn upload(&self, call: Call, data: Vec<Bytes>) -> io::Result<Vec<u8>> {
        let data_bytes = data.iter().map(|part| part.len() as u64).sum();
        let request = Request { repository: self.repository.clone(), call, data_bytes };
        self.connection.send(Message { request, data })
    }

    /// Turns a failure that concerns one file into `None`.
    pub(crate) fn readable<T, E>(&self, result: Result<T, E>) -> io::Result<Option<T>> {
        self.connection.check().map(|()| result.ok())
    }

    /// The size of each file of a kind.
    pub(crate) fn list(&self, kind: FileType) -> io::Result<BTreeMap<Id, u64>> {
        let list = |path: String| decode::<BTreeMap<String, u64>>(&self.call(Call::List(path))?);
        let mut directories = vec![kind.dirname().to_owned()];
        if kind == FileType::Pack {
            let prefixes = list("data".to_owned())?.into_keys().filter(|name| name.len() == 2);
            directories = prefixes.map(|prefix| format!("data/{prefix}")).collect();
        }
        let mut files = BTreeMap::new();
        for directory in directories {
            for (name, bytes) in list(directory)? {
                if let Ok(id) = name.parse() {
                    files.insert(id, bytes);
                }
            }
        }
        Ok(files)
    }

    pub(crate) fn read_path(&self, path: &str) -> io::Result<Vec<u8>> {
        self.call(Call::Read { path: path.to_owned(), range: None })
    }

    /// Reads a file, and checks it against its name.
    pub(crate) fn read(&self, kind: FileType, id: &Id) -> io::Result<Vec<u8>> {
        let path = path_of(kind, id);
        let bytes = self.read_path(&path)?;
        if hash(&bytes) != *id {
            return Err(io::Error::new(io::ErrorKind::InvalidData, format!("{path} is damaged")));
        }
        Ok(bytes)
    }

    pub(crate) fn read_range(&self, pack: &Id, range: Range<u64>) -> io::Result<Vec<u8>> {
        self.call(Call::Read { path: path_of(FileType::Pack, pack), range: Some(range) })
    }

    pub(crate) fn write_path(&self, path: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.upload(Call::Write(path.to_owned()), vec![bytes.into()]).map(drop)
    }

    pub(crate) fn write(&self, kind: FileType, bytes: Vec<u8>) -> io::Result<Id> {
        let id = hash(&bytes);
        self.write_path(&path_of(kind, &id), bytes).map(|()| id)
    }

    pub(crate) fn remove(&self, kind: FileType, id: &Id) -> io::Result<()> {
        self.call(Call::Remove(path_of(kind, id))).map(drop)
    }
}

pub(crate) fn path_of(kind: FileType, id: &Id) -> String {
    let name = id.to_hex().to_string();
    match kind {
        FileType::Pack => format!("data/{}/{name}", &name[..2]),
        _ => format!("{}/{name}", kind.dirname()),
    }
}
