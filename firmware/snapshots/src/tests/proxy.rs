//! A target whose calls can be watched and disturbed.

use std::{
    fs::File,
    io::{self, Read, Write},
    net::Shutdown,
    os::unix::net::UnixStream,
    path::Path,
    thread,
};

use crate::{
    frames::{self, Failure},
    protocol::{Call, Request},
    records::Catalog,
    server::{Host, serve},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The connection ends before the call arrives.
    Unsent,
    /// The connection ends in the middle of the call's data.
    Torn,
    /// The connection ends after the call has taken effect.
    Unanswered,
    /// The call returns an error, and the connection stays.
    Failed,
}

/// Decides what happens to each call, before the target sees it.
pub(super) type Rule<'a> = &'a mut (dyn FnMut(&Call) -> Option<Fault> + Send);

/// Its retention rule is the number of backups to keep.
struct Target<'a>(&'a Path);

impl Host for Target<'_> {
    fn has_space(&self, _: &File) -> bool {
        true
    }

    fn next_sequence(&self, repository: &str, _taken_at: u64) -> io::Result<u64> {
        let records = Catalog::open(self.0, repository)?.records()?;
        Ok(records.last().map_or(1, |record| record.sequence + 1))
    }

    fn expire(&self, repository: &str, retention: &str) -> io::Result<()> {
        let catalog = Catalog::open(self.0, repository)?;
        let mut expired = catalog.records()?.into_iter().rev().skip(retention.parse().unwrap());
        expired.try_for_each(|record| catalog.forget(&record))
    }
}

pub(super) fn undisturbed(_: &Call) -> Option<Fault> {
    None
}

/// Fails every read of a pack or an index file.
pub(super) fn unreadable(call: &Call) -> Option<Fault> {
    let Call::Read { path, .. } = call else { return None };
    (path.starts_with("data/") || path.starts_with("index/")).then_some(Fault::Failed)
}

pub(super) fn is_change(call: &Call) -> bool {
    matches!(call, Call::Write(_) | Call::Remove(_) | Call::Publish { .. })
}

/// Leaves out the calls whose number depends on time or on the random names of packs.
pub(super) fn is_repeatable(call: &Call) -> bool {
    match call {
        Call::Renew => false,
        Call::List(path) => !path.starts_with("data/"),
        _ => true,
    }
}

/// Runs `action` with a connection to `target`, and waits until its locks are released.
pub(super) fn connect<T>(target: &Path, rule: Rule<'_>, action: impl FnOnce(UnixStream) -> T) -> T {
    thread::scope(|scope| {
        let (client, front) = UnixStream::pair().unwrap();
        let (back, server) = UnixStream::pair().unwrap();
        scope.spawn(move || serve(target, &Target(target), &server));
        scope.spawn(move || relay(&front, &back, rule));
        let result = action(client.try_clone().unwrap());
        let _ = client.shutdown(Shutdown::Both);
        result
    })
}

fn relay(mut engine: &UnixStream, mut server: &UnixStream, rule: Rule<'_>) -> io::Result<()> {
    loop {
        let request: Request = frames::receive(engine)?;
        let mut data = frames::buffer(request.data_bytes)?;
        engine.read_exact(&mut data)?;
        let fault = rule(&request.call);
        if fault == Some(Fault::Unsent) {
            return Ok(());
        }
        if fault == Some(Fault::Failed) {
            let failure = Failure::from(io::Error::other("injected failure"));
            frames::send(engine, &Err::<(), _>(failure))?;
            continue;
        }
        frames::send(server, &request)?;
        if fault == Some(Fault::Torn) {
            return server.write_all(&data[..data.len() / 2]);
        }
        server.write_all(&data)?;
        let status: Result<(), Failure> = frames::receive(server)?;
        if fault == Some(Fault::Unanswered) {
            return Ok(());
        }
        frames::send(engine, &status)?;
        if status.is_ok() {
            frames::send_bytes(engine, &frames::receive_bytes(server)?)?;
        }
    }
}
