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
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a machine stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExitReason {
    /// The guest powered off.
    PowerOff,
    /// The guest rebooted, or its watchdog expired.
    Reset,
    /// QEMU exited without an event, as when killed.
    Killed,
}

/// A QMP connection.
pub struct Qmp {
    commands: UnixStream,
    exit_reason: Arc<Mutex<Option<ExitReason>>>,
    reader: Option<thread::JoinHandle<()>>,
}

impl Qmp {
    /// Connects to the socket that QEMU opens as it starts.
    pub fn connect(socket: &Path) -> Self {
        let started = Instant::now();
        let mut stream = loop {
            match UnixStream::connect(socket) {
                Ok(stream) => break stream,
                Err(error) if started.elapsed() > CONNECT_TIMEOUT => {
                    panic!("QEMU does not open {}: {error}", socket.display())
                }
                Err(_) => thread::sleep(Duration::from_millis(5)),
            }
        };
        let lines = BufReader::new(stream.try_clone().expect("a socket"));
        stream.write_all(b"{\"execute\":\"qmp_capabilities\"}\n").expect("QEMU listens");
        let commands = stream.try_clone().expect("a socket");
        let exit_reason = Arc::new(Mutex::new(None));
        let shared_reason = Arc::clone(&exit_reason);
        let reader = thread::spawn(move || {
            // Keep the socket open until QEMU exits.
            let _stream = stream;
            for line in lines.lines().map_while(Result::ok) {
                if let Some(exit_reason) = parse_exit_reason(&line) {
                    *shared_reason.lock().unwrap_or_else(PoisonError::into_inner) =
                        Some(exit_reason);
                }
            }
        });
        Self { commands, exit_reason, reader: Some(reader) }
    }

    /// Sends a command without waiting for its result.
    pub fn execute(&mut self, command: &str, arguments: &Value) {
        let line = json!({"execute": command, "arguments": arguments}).to_string() + "\n";
        self.commands.write_all(line.as_bytes()).expect("QEMU listens");
    }

    /// Why the machine stopped. Call this after QEMU has exited.
    pub fn exit_reason(&mut self) -> ExitReason {
        if let Some(reader) = self.reader.take() {
            reader.join().expect("the reader of QEMU's events does not panic");
        }
        self.exit_reason
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .unwrap_or(ExitReason::Killed)
    }
}

fn parse_exit_reason(line: &str) -> Option<ExitReason> {
    let event: Value = serde_json::from_str(line).ok()?;
    match (event["event"].as_str()?, event["data"]["reason"].as_str().unwrap_or_default()) {
        ("SHUTDOWN", "guest-shutdown") => Some(ExitReason::PowerOff),
        ("SHUTDOWN", "guest-reset") => Some(ExitReason::Reset),
        // QEMU attributes a watchdog reset to the host.
        ("WATCHDOG", _) => Some(ExitReason::Reset),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tier::board]
    fn the_shutdown_reason_is_parsed() {
        let event =
            |reason: &str| format!(r#"{{"event":"SHUTDOWN","data":{{"reason":"{reason}"}}}}"#);
        assert_eq!(parse_exit_reason(&event("guest-shutdown")), Some(ExitReason::PowerOff));
        assert_eq!(parse_exit_reason(&event("guest-reset")), Some(ExitReason::Reset));
        assert_eq!(parse_exit_reason(&event("host-signal")), None);
        assert_eq!(parse_exit_reason(r#"{"return":{}}"#), None);
    }
}
