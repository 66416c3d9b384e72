//! Copies the streams between an exec and its client.

use std::{future::pending, io, time::Duration};

use bramble_api_types::exec::Create;
use bramble_api_types::frames::{Channel, HEADER_BYTES, header};
use bramble_containers::{ExecIo, Terminal, TerminalStream};
use bramble_control::exec::record::Exec;
use futures_util::future::select_all;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, split},
    time::timeout,
};

use crate::{
    detach::{DetachDetector, copy_input},
    hijack::ClientStream,
};

/// The size of one read.
const CHUNK_BYTES: usize = 32 * 1_024;
/// The limit on output drained after exit, which covers a full pipe buffer.
const DRAIN_BYTES: usize = 1_024 * 1_024;
/// The read timeout after exit. Child processes may keep the streams open indefinitely, while the
/// process's own output is already buffered.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(100);

type Reader = Box<dyn AsyncRead + Send + Unpin>;
type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// The daemon's ends of a process's standard streams.
pub(super) struct Streams {
    input: Option<Writer>,
    sources: Vec<Source>,
    terminal: Option<TerminalStream>,
}

/// The streams of a process that has not started yet.
pub(super) enum Preparation {
    Ready(Streams),
    Terminal(Terminal),
}

/// Creates the streams that the client requested.
pub(super) fn prepare(requested: &Create) -> io::Result<(ExecIo, Preparation)> {
    if requested.tty {
        let (io, terminal) = ExecIo::terminal()?;
        return Ok((io, Preparation::Terminal(terminal)));
    }
    let null_io = ExecIo::null()?;
    let (piped, input, output, error) = ExecIo::piped()?;
    let mut streams = Streams { input: None, sources: Vec::new(), terminal: None };
    let mut io = null_io;
    if requested.attach_stdin {
        io.stdin = piped.stdin;
        streams.input = Some(Box::new(input));
    }
    if requested.attach_stdout {
        io.stdout = piped.stdout;
        streams.sources.push(Source::new(Channel::Stdout, Box::new(output)));
    }
    if requested.attach_stderr {
        io.stderr = piped.stderr;
        streams.sources.push(Source::new(Channel::Stderr, Box::new(error)));
    }
    Ok((io, Preparation::Ready(streams)))
}

impl Preparation {
    /// Returns the streams. Call it after the process has started.
    pub(super) fn finish(self) -> io::Result<Streams> {
        let terminal = match self {
            Self::Ready(streams) => return Ok(streams),
            Self::Terminal(terminal) => terminal.open()?,
        };
        let source = Source::new(Channel::Stdout, Box::new(terminal.clone()));
        let input: Writer = Box::new(terminal.clone());
        Ok(Streams { input: Some(input), sources: vec![source], terminal: Some(terminal) })
    }
}

/// One output stream of a process.
struct Source {
    channel: Channel,
    reader: Reader,
    /// The last chunk, preceded by space for a frame header.
    chunk: Vec<u8>,
}

impl Source {
    fn new(channel: Channel, reader: Reader) -> Self {
        Self { channel, reader, chunk: Vec::new() }
    }

    /// Reads a chunk and returns its length, or 0 at end of file.
    async fn read(&mut self) -> usize {
        self.chunk.clear();
        self.chunk.reserve(HEADER_BYTES + CHUNK_BYTES);
        self.chunk.resize(HEADER_BYTES, 0);
        self.reader.read_buf(&mut self.chunk).await.unwrap_or(0)
    }

    /// The last chunk, framed if requested.
    fn encoded(&mut self, is_framed: bool) -> &[u8] {
        if !is_framed {
            return &self.chunk[HEADER_BYTES..];
        }
        let length = self.chunk.len() - HEADER_BYTES;
        self.chunk[..HEADER_BYTES].copy_from_slice(&header(self.channel, length));
        &self.chunk
    }
}

/// Copies the streams until the process exits. Output is drained even without a client, so the
/// process never blocks.
pub(super) async fn run_session(
    streams: Streams,
    client: Option<ClientStream>,
    is_framed: bool,
    exec: &Exec,
) {
    let (read_half, write_half) = client.map(split).unzip();
    let Streams { input, mut sources, terminal } = streams;
    // The keys were validated when the exec was created.
    let keys =
        terminal.as_ref().and_then(|_| DetachDetector::parse(&exec.request.detach_keys).ok());
    let input_task = async {
        if let (Some(client), Some(mut input)) = (read_half, input) {
            if copy_input(client, &mut input, keys).await {
                return;
            }
            let _ = input.shutdown().await;
        }
        pending().await
    };
    let resize_task = async {
        let mut sizes = exec.sizes();
        while let Some(terminal) = &terminal {
            let size = *sizes.borrow_and_update();
            if let Some(size) = size {
                // The process may have exited.
                let _ = terminal.resize(size);
            }
            if sizes.changed().await.is_err() {
                break;
            }
        }
        pending().await
    };
    tokio::select! {
        () = forward_output(&mut sources, write_half, is_framed, exec) => return,
        () = input_task => {}
        () = resize_task => {}
    }
    // The client has detached.
    forward_output(&mut sources, None::<ClientStream>, is_framed, exec).await;
}

/// Forwards the process's output until it exits.
async fn forward_output(
    sources: &mut Vec<Source>,
    mut client: Option<impl AsyncWrite + Unpin>,
    is_framed: bool,
    exec: &Exec,
) {
    let mut drain_budget = None;
    while !sources.is_empty() && drain_budget != Some(0) {
        let reading = select_all(sources.iter_mut().map(|source| Box::pin(source.read())));
        let (length, index) = match drain_budget {
            None => tokio::select! {
                biased;
                (length, index, _) = reading => (length, index),
                () = exec.ended() => {
                    drain_budget = Some(DRAIN_BYTES);
                    continue;
                }
            },
            Some(_) => match timeout(DRAIN_TIMEOUT, reading).await {
                Ok((length, index, _)) => (length, index),
                Err(_) => break,
            },
        };
        drain_budget = drain_budget.map(|left| left.saturating_sub(length));
        if length == 0 {
            sources.remove(index);
            continue;
        }
        if let Some(writer) = &mut client
            && writer.write_all(sources[index].encoded(is_framed)).await.is_err()
        {
            client = None;
        }
        // Rotate so that a busy stream cannot starve the other.
        sources.rotate_left(1);
    }
    exec.ended().await;
}
