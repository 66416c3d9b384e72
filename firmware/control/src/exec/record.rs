//! The records of the execs on this node.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bramble_api_types::exec::Create;
use bramble_cluster::NodeId;
use bramble_containers::TerminalSize;
use tokio::sync::watch;

use crate::{ControlError, random::random};

/// The maximum number of records, including those of exited execs.
const EXECS_MAX: usize = 512;
/// The size limit of all records.
const EXEC_BYTES: usize = 8 * 1_024 * 1_024;
/// The length of each half of an exec's ID: the node's ID, then a random number.
const DIGITS: usize = 32;

/// The state of an exec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// It has not been started.
    Created,
    /// Its process is starting.
    Starting,
    /// Its process is running.
    Running { pid: u32 },
    /// Its process exited, or failed to start.
    Ended { code: i32 },
}

/// An additional process in a container.
#[derive(Debug)]
pub struct Exec {
    pub id: String,
    /// Its container's ID in the API.
    pub container: String,
    pub request: Create,
    progress: watch::Sender<Progress>,
    size: watch::Sender<Option<TerminalSize>>,
}

/// The execs on this node. The oldest exited ones are evicted first.
#[derive(Debug, Default)]
pub struct Execs(Mutex<Vec<Arc<Exec>>>);

impl Execs {
    /// Records a new exec.
    pub(crate) fn create(
        &self,
        node: NodeId,
        container: String,
        request: Create,
    ) -> Result<Arc<Exec>, ControlError> {
        let suffix = u128::from_be_bytes(random()?);
        let id = format!("{:0DIGITS$x}{suffix:0DIGITS$x}", node.bits());
        let size = request.console_size.map(terminal_size);
        let exec = Arc::new(Exec {
            id,
            container,
            request,
            progress: watch::Sender::new(Progress::Created),
            size: watch::Sender::new(size),
        });
        let mut all = self.lock();
        let bytes = |all: &[Arc<Exec>]| all.iter().map(|exec| exec.bytes()).sum::<usize>();
        while all.len() >= EXECS_MAX || bytes(&all) + exec.bytes() > EXEC_BYTES {
            let has_exited = |exec: &Arc<Exec>| matches!(exec.progress(), Progress::Ended { .. });
            let is_unused = |exec: &Arc<Exec>| exec.progress() == Progress::Created;
            let oldest = all.iter().position(has_exited).or_else(|| all.iter().position(is_unused));
            let Some(oldest) = oldest else {
                let message = "too many exec processes on this node: stop some first";
                return Err(ControlError::Unavailable(message.to_owned()));
            };
            all.remove(oldest);
        }
        all.push(Arc::clone(&exec));
        Ok(exec)
    }

    /// The exec with this ID.
    pub fn find(&self, id: &str) -> Result<Arc<Exec>, ControlError> {
        let found = self.lock().iter().find(|exec| exec.id == id).cloned();
        found.ok_or_else(|| ControlError::Missing(format!("No such exec instance: {id}")))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Exec>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Exec {
    /// Marks it as starting. An exec starts only once.
    pub(crate) fn begin(&self) -> Result<(), ControlError> {
        let is_first = self.progress.send_if_modified(|progress| {
            let is_first = *progress == Progress::Created;
            if is_first {
                *progress = Progress::Starting;
            }
            is_first
        });
        let message = || format!("Exec {} has already been started", self.id);
        is_first.then_some(()).ok_or_else(|| ControlError::Conflict(message()))
    }

    pub(crate) fn advance(&self, progress: Progress) {
        self.progress.send_replace(progress);
    }

    pub fn progress(&self) -> Progress {
        *self.progress.borrow()
    }

    /// Waits until it has exited.
    pub async fn ended(&self) {
        let mut progress = self.progress.subscribe();
        let ended = progress.wait_for(|progress| matches!(progress, Progress::Ended { .. }));
        // This cannot fail, because `self` owns the sender.
        let _ = ended.await;
    }

    /// The latest requested terminal size.
    pub(crate) fn size(&self) -> Option<TerminalSize> {
        *self.size.borrow()
    }

    /// Watches the terminal size.
    pub fn sizes(&self) -> watch::Receiver<Option<TerminalSize>> {
        self.size.subscribe()
    }

    /// Requests a terminal size: rows and columns.
    pub fn set_size(&self, size: Option<[u16; 2]>) {
        if let Some(size) = size {
            self.size.send_replace(Some(terminal_size(size)));
        }
    }

    fn bytes(&self) -> usize {
        let texts = self.request.cmd.iter().chain(&self.request.env);
        size_of::<Self>() + texts.map(|text| size_of::<String>() + text.len()).sum::<usize>()
    }
}

/// The node in an exec's ID.
pub fn node(id: &str) -> Option<NodeId> {
    let digits = id.get(..DIGITS).filter(|_| id.len() == 2 * DIGITS)?;
    u128::from_str_radix(digits, 16).ok().map(NodeId::from_random)
}

fn terminal_size([rows, columns]: [u16; 2]) -> TerminalSize {
    TerminalSize { rows, columns }
}
