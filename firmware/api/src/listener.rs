//! TCP listeners on ports that another program or a service may be using.

use std::{io, net::SocketAddr, time::Duration};

use tokio::{
    net::TcpListener,
    sync::watch::{Receiver, error::RecvError},
    time::sleep,
};

/// Binds `address`, and tries again after each `interval` until that succeeds.
pub async fn bind(
    address: SocketAddr,
    interval: Duration,
    report: impl Fn(io::Error),
) -> TcpListener {
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => return listener,
            Err(error) => report(error),
        }
        sleep(interval).await;
    }
}

/// Runs `serve` while its port is not claimed according to `state`, and cancels it while it is.
///
/// # Errors
/// If the sender of `state` is dropped.
pub async fn serve_unless<T, F: Future<Output = !>>(
    mut state: Receiver<T>,
    is_claimed: impl Fn(&T) -> bool,
    serve: impl Fn() -> F,
) -> Result<!, RecvError> {
    loop {
        state.wait_for(|it| !is_claimed(it)).await?;
        tokio::select! {
            never = serve() => match never {},
            claimed = state.wait_for(&is_claimed) => drop(claimed?),
        }
    }
}
