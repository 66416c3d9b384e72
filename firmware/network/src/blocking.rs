//! Netlink only looks asynchronous: the kernel does all of the work within the call that sends a request.
//! It loads modules there, and waits until no processor uses a link any more.

use std::{future::poll_fn, pin::pin};

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::block_in_place,
};

/// Does work whose steps block, while another thread runs the daemon's tasks: no heartbeat waits for it.
pub(crate) async fn blocking<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => work.await,
        _ => poll_fn(|context| block_in_place(|| work.as_mut().poll(context))).await,
    }
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use super::blocking;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_the_kernel_takes_its_time() {
        let waiting = tokio::spawn(blocking(async {
            let (beat, heard) = mpsc::channel();
            tokio::spawn(async move { beat.send(()) });
            heard.recv_timeout(Duration::from_secs(30))
        }));
        assert_eq!(waiting.await.expect("it ends"), Ok(()));
    }
}
