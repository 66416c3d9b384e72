//! The execs that this board was asked for, and what became of them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bramble_cluster::NodeId;
use bramble_containers::TerminalSize;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::request::Create;
use crate::{ControlError, random::random};

/// Execs that are remembered at most, those that have ended included.
const EXECS: usize = 512;
/// Bytes that all of them may hold.
const EXEC_BYTES: usize = 8 * 1_024 * 1_024;
/// Digits of a node's id at the beginning of an exec's, and of the rest.
const DIGITS: usize = 32;

/// How far an exec is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Nobody has started it.
    Created,
    /// Its program is about to run.
    Starting,
    /// It runs, under this number.
    Running { pid: u32 },
    /// It ended, or never ran.
    Ended { code: i32 },
}

/// A further program in a container.
#[derive(Debug)]
pub struct Exec {
    pub id: String,
    /// The id of its container, as Docker has it.
    pub container: String,
    pub asked: Create,
    progress: watch::Sender<Progress>,
    size: watch::Sender<Option<TerminalSize>>,
}

/// The execs of this board. The oldest that have ended are forgotten first.
#[derive(Debug, Default)]
pub struct Execs(Mutex<Vec<Arc<Exec>>>);

impl Execs {
    /// Takes up a new one, and names it.
    pub fn create(
        &self,
        node: NodeId,
        container: String,
        asked: Create,
    ) -> Result<String, ControlError> {
        let drawn = u128::from_be_bytes(random()?);
        let id = format!("{:0DIGITS$x}{drawn:0DIGITS$x}", node.bits());
        let size = asked.console_size.map(terminal_size);
        let exec = Exec {
            id: id.clone(),
            container,
            asked,
            progress: watch::Sender::new(Progress::Created),
            size: watch::Sender::new(size),
        };
        let mut all = self.lock();
        let bytes = |all: &[Arc<Exec>]| all.iter().map(|exec| exec.bytes()).sum::<usize>();
        while all.len() >= EXECS || bytes(&all) + exec.bytes() > EXEC_BYTES {
            let has_ended = |exec: &Arc<Exec>| matches!(exec.progress(), Progress::Ended { .. });
            let is_unused = |exec: &Arc<Exec>| exec.progress() == Progress::Created;
            let oldest = all.iter().position(has_ended).or_else(|| all.iter().position(is_unused));
            let Some(oldest) = oldest else {
                let message = "too many exec processes on this node: stop some first";
                return Err(ControlError::Unavailable(message.to_owned()));
            };
            all.remove(oldest);
        }
        all.push(Arc::new(exec));
        Ok(id)
    }

    /// The exec of that id.
    pub fn find(&self, id: &str) -> Result<Arc<Exec>, ControlError> {
        let found = self.lock().iter().find(|exec| exec.id == id).cloned();
        found.ok_or_else(|| ControlError::Missing(format!("No such exec instance: {id}")))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Exec>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Exec {
    /// Says that it is about to start; it does so once.
    pub fn begin(&self) -> Result<(), ControlError> {
        let is_first = self.progress.send_if_modified(|progress| {
            let is_first = *progress == Progress::Created;
            if is_first {
                *progress = Progress::Starting;
            }
            is_first
        });
        match is_first {
            true => Ok(()),
            false => {
                Err(ControlError::Conflict(format!("Exec {} has already been started", self.id)))
            }
        }
    }

    pub fn advance(&self, progress: Progress) {
        self.progress.send_replace(progress);
    }

    pub fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    /// Returns when it has ended.
    pub async fn ended(&self) {
        let mut progress = self.progress.subscribe();
        let ended = progress.wait_for(|progress| matches!(progress, Progress::Ended { .. }));
        // The sender lives as long as this does.
        let _ = ended.await;
    }

    /// The size of its terminal as last wished for.
    pub fn size(&self) -> Option<TerminalSize> {
        *self.size.borrow()
    }

    /// Tells of each size from now on.
    pub fn sizes(&self) -> watch::Receiver<Option<TerminalSize>> {
        self.size.subscribe()
    }

    /// Wishes for a size: lines and columns.
    pub fn set_size(&self, size: Option<[u16; 2]>) {
        if let Some(size) = size {
            self.size.send_replace(Some(terminal_size(size)));
        }
    }

    /// As Docker writes it.
    pub fn to_json(&self) -> Value {
        let asked = &self.asked;
        let (pid, code) = match self.progress() {
            Progress::Created | Progress::Starting => (0, None),
            Progress::Running { pid } => (pid, None),
            Progress::Ended { code } => (0, Some(code)),
        };
        let mut process = json!({
            "tty": asked.tty,
            "entrypoint": asked.cmd.first(),
            "arguments": asked.cmd.get(1..).unwrap_or_default(),
            "privileged": asked.privileged,
        });
        if !asked.user.is_empty() {
            process["user"] = json!(asked.user);
        }
        json!({
            "ID": self.id,
            "Running": pid != 0,
            "ExitCode": code,
            "ProcessConfig": process,
            "OpenStdin": asked.attach_stdin,
            "OpenStderr": asked.attach_stderr,
            "OpenStdout": asked.attach_stdout,
            "CanRemove": false,
            "ContainerID": self.container,
            "DetachKeys": "",
            "Pid": pid,
        })
    }

    fn bytes(&self) -> usize {
        let texts = self.asked.cmd.iter().chain(&self.asked.env);
        size_of::<Self>() + texts.map(|text| size_of::<String>() + text.len()).sum::<usize>()
    }
}

/// The board in an exec's id.
pub fn node(id: &str) -> Option<NodeId> {
    let digits = id.get(..DIGITS).filter(|_| id.len() == 2 * DIGITS)?;
    u128::from_str_radix(digits, 16).ok().map(NodeId::from_random)
}

fn terminal_size([rows, columns]: [u16; 2]) -> TerminalSize {
    TerminalSize { rows, columns }
}
