//! Compose files are untrusted: any input must be parsed or rejected in bounded time and memory.

#![expect(clippy::tests_outside_test_module, reason = "this is a test binary")]

mod bombs;
mod mutations;

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use bramble_compose::{Environment, Files, Request, load, stack::stack};

/// Files in memory.
struct Directory(BTreeMap<PathBuf, Vec<u8>>);

impl Files for Directory {
    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.0.get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

/// Translates a Compose file, with `others` in its directory. Returns the number of services, or an
/// error, which is also an acceptable outcome.
fn deploy(text: &[u8], others: &[(&str, &[u8])]) -> Result<usize, String> {
    let all = others.iter().copied().chain([("compose.yaml", text)]);
    let all = all.map(|(name, text)| (PathBuf::from("/lab").join(name), text.to_vec()));
    let files = Directory(all.collect());
    let request = Request {
        files: vec!["compose.yaml".into()],
        directory: "/lab".into(),
        environment: Environment::from([("A".to_owned(), "one".to_owned())]),
        profiles: vec!["*".to_owned()],
        ..Request::default()
    };
    let model = load(&request, &files).map_err(|error| error.to_string())?;
    let stack = stack(&model, &request.directory, &request.environment, &files);
    stack.map(|stack| stack.services.len()).map_err(|error| error.to_string())
}

/// This thread's CPU time, which is independent of machine load.
fn cpu_time() -> Duration {
    let text = fs::read_to_string("/proc/thread-self/schedstat").expect("procfs is readable");
    let time = text.split(' ').next().and_then(|time| time.parse().ok());
    Duration::from_nanos(time.expect("nanoseconds"))
}
