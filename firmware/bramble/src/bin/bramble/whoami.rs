//! The built-in HTTP service for demos and tests, which responds with its identity. Its image
//! contains only this binary (`bramble image whoami` writes it).

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context, Result};
use clap::Args;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
    signal::unix::{SignalKind, signal},
};

/// The largest request head that is read; browsers send less.
const REQUEST_BYTES_MAX: usize = 16 * 1024;
/// The timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Connections waiting to be accepted.
const BACKLOG: u32 = 128;

/// Run a test HTTP server that responds with its hostname
#[derive(Debug, Args)]
pub(crate) struct Whoami {
    /// Address and port to listen on
    #[arg(long, default_value = "0.0.0.0:8000")]
    listen: SocketAddr,
}

impl Whoami {
    /// Serves until SIGTERM or SIGINT. Both need handlers, because the kernel drops unhandled
    /// signals to a container's PID 1.
    ///
    /// # Errors
    /// If the address cannot be bound.
    pub(crate) fn run(self) -> Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let mut terminate = signal(SignalKind::terminate())?;
            let mut interrupt = signal(SignalKind::interrupt())?;
            let listener = listen(self.listen)?;
            println!("listening on {}", listener.local_addr()?);
            tokio::select! {
                failed = serve(listener) => failed,
                _ = terminate.recv() => Ok(()),
                _ = interrupt.recv() => Ok(()),
            }
        })
    }
}

/// Uses `SO_REUSEPORT`, so that replicas on the host network can share a port.
fn listen(address: SocketAddr) -> Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(true)?;
    socket.bind(address).with_context(|| format!("cannot listen on {address}"))?;
    Ok(socket.listen(BACKLOG)?)
}

async fn serve(listener: TcpListener) -> Result<()> {
    loop {
        let (connection, client) = listener.accept().await?;
        tokio::spawn(async move {
            // A failed or idle connection does not affect the others.
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, respond(connection, client)).await;
        });
    }
}

async fn respond(mut connection: TcpStream, client: SocketAddr) -> Result<()> {
    let mut request = Vec::new();
    while !request.windows(4).any(|window| window == b"\r\n\r\n") {
        if request.len() > REQUEST_BYTES_MAX || connection.read_buf(&mut request).await? == 0 {
            return Ok(());
        }
    }
    let hostname = nix::unistd::gethostname()?.to_string_lossy().into_owned();
    let variables = ["BRAMBLE_SERVICE", "BRAMBLE_TASK", "BRAMBLE_NODE"];
    let mut body = format!("Hostname: {hostname}\nClient: {client}\n");
    for name in variables {
        if let Ok(value) = std::env::var(name) {
            body.push_str(&format!("{name}: {value}\n"));
        }
    }
    let head = format!(
        "HTTP/1.1 200 OK\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        body.len()
    );
    connection.write_all(head.as_bytes()).await?;
    connection.write_all(body.as_bytes()).await?;
    Ok(connection.shutdown().await?)
}
