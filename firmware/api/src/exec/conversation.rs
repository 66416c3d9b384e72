//! What an exec and its client say to each other.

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
    detach::{Detaching, copy_input},
    hijack::Line,
};

/// Bytes that are read at once.
const PIECE: usize = 32 * 1_024;
/// More than the program can have written before it ended and nobody has read yet: what a pipe holds.
const LAST_BYTES: usize = 1_024 * 1_024;
/// Who else holds the streams of a program that has ended may write on for ever. Its own last words are
/// there at once.
const LAST_WORDS: Duration = Duration::from_millis(100);

type Reader = Box<dyn AsyncRead + Send + Unpin>;
type Writer = Box<dyn AsyncWrite + Send + Unpin>;

/// The ends of a program's standard streams that are not its own.
pub(super) struct Streams {
    input: Option<Writer>,
    sources: Vec<Source>,
    terminal: Option<TerminalStream>,
}

/// Streams whose program does not run yet.
pub(super) enum Preparation {
    Ready(Streams),
    Terminal(Terminal),
}

/// Makes the streams that a client wants to have.
pub(super) fn prepare(asked: &Create) -> io::Result<(ExecIo, Preparation)> {
    if asked.tty {
        let (io, terminal) = ExecIo::terminal()?;
        return Ok((io, Preparation::Terminal(terminal)));
    }
    let nothing = ExecIo::null()?;
    let (piped, input, output, error) = ExecIo::piped()?;
    let mut streams = Streams { input: None, sources: Vec::new(), terminal: None };
    let mut io = nothing;
    if asked.attach_stdin {
        io.stdin = piped.stdin;
        streams.input = Some(Box::new(input));
    }
    if asked.attach_stdout {
        io.stdout = piped.stdout;
        streams.sources.push(Source::new(Channel::Stdout, Box::new(output)));
    }
    if asked.attach_stderr {
        io.stderr = piped.stderr;
        streams.sources.push(Source::new(Channel::Stderr, Box::new(error)));
    }
    Ok((io, Preparation::Ready(streams)))
}

impl Preparation {
    /// The streams, once the program runs.
    pub(super) fn finish(self) -> io::Result<Streams> {
        let terminal = match self {
            Self::Ready(streams) => return Ok(streams),
            Self::Terminal(terminal) => terminal.open()?,
        };
        let shown = Source::new(Channel::Stdout, Box::new(terminal.clone()));
        let input: Writer = Box::new(terminal.clone());
        Ok(Streams { input: Some(input), sources: vec![shown], terminal: Some(terminal) })
    }
}

/// What a program writes to one of its streams.
struct Source {
    channel: Channel,
    reader: Reader,
    /// What was read last, behind room for the header of a frame.
    piece: Vec<u8>,
}

impl Source {
    fn new(channel: Channel, reader: Reader) -> Self {
        Self { channel, reader, piece: Vec::new() }
    }

    /// Reads what is there, and says how much; nothing is the end.
    async fn read(&mut self) -> usize {
        self.piece.clear();
        self.piece.reserve(HEADER_BYTES + PIECE);
        self.piece.resize(HEADER_BYTES, 0);
        self.reader.read_buf(&mut self.piece).await.unwrap_or(0)
    }

    /// What was read last, as the client wants it.
    fn written(&mut self, is_framed: bool) -> &[u8] {
        if !is_framed {
            return &self.piece[HEADER_BYTES..];
        }
        let length = self.piece.len() - HEADER_BYTES;
        self.piece[..HEADER_BYTES].copy_from_slice(&header(self.channel, length));
        &self.piece
    }
}

/// Passes on what is said until the program has ended. Without a client, or when it has gone, what the
/// program writes is read nevertheless, so that it can go on.
pub(super) async fn converse(streams: Streams, client: Option<Line>, is_framed: bool, exec: &Exec) {
    let (listening, speaking) = client.map(split).unzip();
    let Streams { input, mut sources, terminal } = streams;
    // The keys were looked at when the exec was created.
    let keys = terminal.as_ref().and_then(|_| Detaching::parse(&exec.request.detach_keys).ok());
    let typing = async {
        if let (Some(client), Some(mut input)) = (listening, input) {
            if copy_input(client, &mut input, keys).await {
                return;
            }
            let _ = input.shutdown().await;
        }
        pending().await
    };
    let resizing = async {
        let mut sizes = exec.sizes();
        while let Some(terminal) = &terminal {
            let size = *sizes.borrow_and_update();
            if let Some(size) = size {
                // It may have ended.
                let _ = terminal.resize(size);
            }
            if sizes.changed().await.is_err() {
                break;
            }
        }
        pending().await
    };
    tokio::select! {
        () = show(&mut sources, speaking, is_framed, exec) => return,
        () = typing => {}
        () = resizing => {}
    }
    // The client has left it to itself.
    show(&mut sources, None::<Line>, is_framed, exec).await;
}

/// Passes on what the program writes, to its end.
async fn show(
    sources: &mut Vec<Source>,
    mut client: Option<impl AsyncWrite + Unpin>,
    is_framed: bool,
    exec: &Exec,
) {
    let mut last_bytes = None;
    while !sources.is_empty() && last_bytes != Some(0) {
        let reading = select_all(sources.iter_mut().map(|source| Box::pin(source.read())));
        let (length, index) = match last_bytes {
            None => tokio::select! {
                biased;
                (length, index, _) = reading => (length, index),
                () = exec.ended() => {
                    last_bytes = Some(LAST_BYTES);
                    continue;
                }
            },
            Some(_) => match timeout(LAST_WORDS, reading).await {
                Ok((length, index, _)) => (length, index),
                Err(_) => break,
            },
        };
        last_bytes = last_bytes.map(|left| left.saturating_sub(length));
        if length == 0 {
            sources.remove(index);
            continue;
        }
        if let Some(writer) = &mut client
            && writer.write_all(sources[index].written(is_framed)).await.is_err()
        {
            client = None;
        }
        // The first that has something is served: nobody is to be the first for ever.
        sources.rotate_left(1);
    }
    exec.ended().await;
}
