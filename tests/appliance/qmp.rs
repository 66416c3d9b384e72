//! A QMP client, which reports why a machine stopped.

use std::{
    io::{BufRead, BufReader, Write},
    os::unix::net::UnixStream,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

/// How long QEMU may take to open its socket.
const OPENING: Duration = Duration::from_secs(20);

/// Why a machine stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The guest powered off.
    PowerOff,
    /// The guest rebooted, or its watchdog expired.
    Reset,
    /// QEMU exited without an event, as when killed.
    Cut,
}

/// A QMP connection.
pub struct Qmp {
    commands: UnixStream,
    end: Arc<Mutex<Option<End>>>,
    reader: Option<thread::JoinHandle<()>>,
}

impl Qmp {
    /// Connects to the socket that QEMU opens as it starts.
    pub fn connect(socket: &Path) -> Self {
        let started = Instant::now();
        let mut stream = loop {
            match UnixStream::connect(socket) {
                Ok(stream) => break stream,
                Err(error) if started.elapsed() > OPENING => {
                    panic!("QEMU does not open {}: {error}", socket.display())
                }
                Err(_) => thread::sleep(Duration::from_millis(5)),
            }
        };
        let lines = BufReader::new(stream.try_clone().expect("a socket"));
        stream.write_all(b"{\"execute\":\"qmp_capabilities\"}\n").expect("QEMU listens");
        let commands = stream.try_clone().expect("a socket");
        let end = Arc::new(Mutex::new(None));
        let told = Arc::clone(&end);
        let reader = thread::spawn(move || {
            // Keep the socket open until QEMU exits.
            let _stream = stream;
            for line in lines.lines().map_while(Result::ok) {
                if let Some(end) = end_in(&line) {
                    *told.lock().unwrap_or_else(PoisonError::into_inner) = Some(end);
                }
            }
        });
        Self { commands, end, reader: Some(reader) }
    }

    /// Sends a command without waiting for its result.
    pub fn execute(&mut self, command: &str, arguments: &Value) {
        let line = json!({"execute": command, "arguments": arguments}).to_string() + "\n";
        self.commands.write_all(line.as_bytes()).expect("QEMU listens");
    }

    /// Why the machine stopped. Call this after QEMU has exited.
    pub fn end(&mut self) -> End {
        if let Some(reader) = self.reader.take() {
            reader.join().expect("the reader of QEMU's events does not panic");
        }
        self.end.lock().unwrap_or_else(PoisonError::into_inner).unwrap_or(End::Cut)
    }
}

fn end_in(line: &str) -> Option<End> {
    let event: Value = serde_json::from_str(line).ok()?;
    match (event["event"].as_str()?, event["data"]["reason"].as_str().unwrap_or_default()) {
        ("SHUTDOWN", "guest-shutdown") => Some(End::PowerOff),
        ("SHUTDOWN", "guest-reset") => Some(End::Reset),
        // QEMU attributes a watchdog reset to the host.
        ("WATCHDOG", _) => Some(End::Reset),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shutdown_reason_is_parsed() {
        let output_text =
            |reason: &str| format!(r#"{{"event":"SHUTDOWN","data":{{"reason":"{reason}"}}}}"#);
        assert_eq!(end_in(&output_text("guest-shutdown")), Some(End::PowerOff));
        assert_eq!(end_in(&output_text("guest-reset")), Some(End::Reset));
        assert_eq!(end_in(&output_text("host-signal")), None);
        assert_eq!(end_in(r#"{"return":{}}"#), None);
    }
}
