//! File uploads and downloads.

use std::{
    ffi::OsString,
    io::{self, IsTerminal},
    path::Path,
    time::Duration,
};

use anyhow::{Context, Result, bail};
use futures_util::TryStreamExt;
use http_body_util::{BodyExt, StreamBody};
use hyper::{
    Response,
    body::{Frame, Incoming},
};
use indicatif::{ProgressBar, ProgressStyle};
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_util::io::ReaderStream;

use crate::api::{Body, lines::Lines};

/// The size of one read.
pub(super) const CHUNK_BYTES: usize = 64 * 1_024;
/// The size limit of a progress line.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The progress bar's redraw interval.
const REDRAW: Duration = Duration::from_millis(100);

/// The source of an archive.
pub(super) type Reader = Box<dyn AsyncRead + Send + Sync + Unpin>;

/// Styles and starts a progress bar, or hides it if `is_quiet` or standard error is not a terminal.
pub(super) fn start_bar(length: Option<u64>, template: &str, is_quiet: bool) -> ProgressBar {
    if is_quiet || !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = length.map_or_else(ProgressBar::new_spinner, ProgressBar::new);
    if let Ok(style) = ProgressStyle::with_template(template) {
        bar.set_style(style);
    }
    bar.enable_steady_tick(REDRAW);
    bar
}

/// The progress bar of a transfer, or a spinner if its length is unknown.
pub(super) fn progress(length: Option<u64>, is_quiet: bool) -> ProgressBar {
    let template = match length {
        Some(_) => "{bar:40} {bytes}/{total_bytes}  {bytes_per_sec}  {eta} left",
        None => "{spinner} {bytes}  {bytes_per_sec}",
    };
    start_bar(length, template, is_quiet)
}

/// Opens a file, or standard input for `-`. Also returns its length if known.
pub(super) async fn open(file: &Path) -> Result<(Reader, Option<u64>)> {
    if file == Path::new("-") {
        if io::stdin().is_terminal() {
            bail!("standard input is a terminal: pipe an archive in, or specify a file");
        }
        return Ok((Box::new(tokio::io::stdin()), None));
    }
    let error_context = || format!("cannot read {}", file.display());
    let opened = tokio::fs::File::open(file).await.with_context(error_context)?;
    let length = opened.metadata().await.with_context(error_context)?.len();
    Ok((Box::new(opened), Some(length)))
}

/// A streaming request body that reports progress.
pub(super) fn body(reader: Reader, bar: &ProgressBar) -> Body {
    let bar = bar.clone();
    let chunks = ReaderStream::with_capacity(reader, CHUNK_BYTES);
    let chunks = chunks.inspect_ok(move |chunk| bar.inc(chunk.len() as u64));
    BodyExt::boxed(StreamBody::new(chunks.map_ok(Frame::data)))
}

/// Saves a response to a file, or to standard output for `-`. The file is renamed into place when
/// complete, so an interrupted backup never replaces an older one.
pub(super) async fn save(response: Response<Incoming>, file: &Path) -> Result<()> {
    if file == Path::new("-") {
        return receive(response, tokio::io::stdout()).await;
    }
    save_verified(response, file, |_| Ok(())).await
}

/// Writes a response to a file, which it replaces only after `verify` has accepted the download.
pub(super) async fn save_verified<T>(
    response: Response<Incoming>,
    file: &Path,
    verify: impl FnOnce(&Path) -> Result<T>,
) -> Result<T> {
    let name = file.file_name().context("expected a file, not a directory")?;
    let unfinished = [OsString::from("."), name.to_owned(), ".unfinished".into()];
    let unfinished = file.with_file_name(unfinished.into_iter().collect::<OsString>());
    let error_context = || format!("cannot write {}", file.display());
    let opened = tokio::fs::File::create(&unfinished).await.with_context(error_context)?;
    let written = async {
        receive(response, opened.try_clone().await?).await?;
        opened.sync_all().await.with_context(error_context)?;
        let verified = verify(&unfinished)?;
        tokio::fs::rename(&unfinished, file).await.with_context(error_context).map(|()| verified)
    };
    let written = written.await;
    if written.is_err() {
        // Discard the partial download.
        let _ = tokio::fs::remove_file(&unfinished).await;
    }
    written
}

/// Reads JSON progress lines until `on_line` returns a result.
pub(super) async fn follow<L: DeserializeOwned, T>(
    body: Incoming,
    mut on_line: impl FnMut(L) -> Option<Result<T>>,
) -> Result<Option<T>> {
    let mut lines = Lines::of(body, LINE_BYTES_MAX);
    while let Some(line) = lines.next().await? {
        if let Some(result) = on_line(line) {
            return result.map(Some);
        }
    }
    Ok(None)
}

/// Refuses to write binary data to a terminal.
pub(super) fn check_output(file: &Path) -> Result<()> {
    if file == Path::new("-") && io::stdout().is_terminal() {
        bail!("standard output is a terminal: specify a file, or redirect the output");
    }
    Ok(())
}

async fn receive(response: Response<Incoming>, mut target: impl AsyncWrite + Unpin) -> Result<()> {
    let (mut body, bar) = (response.into_body(), progress(None, false));
    while let Some(frame) = body.frame().await {
        let message =
            "the transfer was interrupted: check the node's log and `bramble logs` for the service";
        let frame = frame.context(message)?;
        let data = frame.data_ref().map_or(&[][..], |data| data);
        target.write_all(data).await?;
        bar.inc(data.len() as u64);
    }
    target.flush().await?;
    bar.finish_and_clear();
    Ok(())
}
