//! Netlink only looks asynchronous: the kernel does all of the work within the call that sends a request.
//! It loads modules there, and waits until no processor uses a link any more.

use std::{convert::Infallible, future::poll_fn, io, panic::resume_unwind, pin::pin, thread};

use tokio::{
    runtime::{Builder, Handle, RuntimeFlavor},
    sync::oneshot,
    task::block_in_place,
};

/// How nice urgent work is to the daemon's other threads: it gets nine tenths of a processor that they share.
const URGENT: i32 = -10;

/// Does work whose steps block, while another thread runs the daemon's tasks: no heartbeat waits for it.
pub(crate) async fn blocking<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => work.await,
        _ => poll_fn(|context| block_in_place(|| work.as_mut().poll(context))).await,
    }
}

/// Does work that never ends on a thread of its own, where it waits for no task of the daemon, and none for it.
/// The thread ends when this is dropped.
///
/// # Errors
/// If there is no thread or descriptor to be had.
pub(crate) async fn urgently(
    name: &str,
    work: impl Future<Output = Infallible> + Send + 'static,
) -> io::Result<Infallible> {
    let (mut alive, ended) = oneshot::channel::<Infallible>();
    let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
        // Where that is not allowed, it is a thread as any other.
        rustix::process::setpriority_process(Some(rustix::thread::gettid()), URGENT).ok();
        Builder::new_current_thread().enable_all().build()?.block_on(async {
            tokio::select! {
                never = work => match never {},
                () = alive.closed() => Err(io::ErrorKind::Interrupted.into()),
            }
        })
    })?;
    drop(ended.await);
    thread.join().unwrap_or_else(|panic| resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use super::{blocking, urgently};

    #[tokio::test]
    async fn urgent_work_goes_on_while_its_caller_computes_and_ends_with_it() {
        let (beat, heard) = mpsc::channel();
        let work = urgently("test", async move {
            tokio::task::yield_now().await;
            beat.send(()).expect("somebody listens");
            std::future::pending().await
        });
        let mut work = Box::pin(work);
        assert!(tokio::time::timeout(Duration::ZERO, &mut work).await.is_err());
        assert_eq!(heard.recv_timeout(Duration::from_secs(30)), Ok(()));
        drop(work);
        let ended = heard.recv_timeout(Duration::from_secs(30));
        assert_eq!(ended, Err(mpsc::RecvTimeoutError::Disconnected));
    }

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
