//! Netlink only looks asynchronous: the kernel does all the work inside the send call, including
//! loading modules and waiting until no CPU uses a link.

use std::{future::poll_fn, io, panic::resume_unwind, pin::pin, thread};

use tokio::{
    runtime::{Builder, Handle, RuntimeFlavor},
    sync::oneshot,
    task::block_in_place,
};

/// The nice value of urgent threads. They get about 90% of a CPU shared with a normal thread.
const HIGH_PRIORITY: i32 = -10;

/// Runs a future whose polls block. Other tasks move to another thread, so heartbeats are on time.
pub(crate) async fn blocking<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::CurrentThread => work.await,
        _ => poll_fn(|context| block_in_place(|| work.as_mut().poll(context))).await,
    }
}

/// Runs an endless future on a dedicated thread, independent of the daemon's tasks. Dropping the
/// returned future stops the thread.
///
/// # Errors
/// Fails if a thread or file descriptor cannot be allocated.
pub(crate) async fn run_with_priority(
    name: &str,
    work: impl Future<Output = !> + Send + 'static,
) -> io::Result<!> {
    let (mut alive, result) = oneshot::channel::<!>();
    let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
        // Without permission, the thread keeps its normal priority.
        rustix::process::setpriority_process(Some(rustix::thread::gettid()), HIGH_PRIORITY).ok();
        Builder::new_current_thread().enable_all().build()?.block_on(async {
            tokio::select! {
                never = work => match never {},
                () = alive.closed() => Err(io::ErrorKind::Interrupted.into()),
            }
        })
    })?;
    drop(result.await);
    thread.join().unwrap_or_else(|panic| resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use std::{sync::mpsc, time::Duration};

    use super::{blocking, run_with_priority};

    #[tokio::test]
    async fn urgent_work_runs_while_its_caller_blocks_and_stops_on_drop() {
        let (sender, receiver) = mpsc::channel();
        let work = run_with_priority("test", async move {
            tokio::task::yield_now().await;
            sender.send(()).expect("the receiver is open");
            std::future::pending().await
        });
        let mut work = Box::pin(work);
        assert!(tokio::time::timeout(Duration::ZERO, &mut work).await.is_err());
        assert_eq!(receiver.recv_timeout(Duration::from_secs(30)), Ok(()));
        drop(work);
        let result = receiver.recv_timeout(Duration::from_secs(30));
        assert_eq!(result, Err(mpsc::RecvTimeoutError::Disconnected));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_a_blocking_call() {
        let task = tokio::spawn(blocking(async {
            let (sender, receiver) = mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            receiver.recv_timeout(Duration::from_secs(30))
        }));
        assert_eq!(task.await.expect("the work finishes"), Ok(()));
    }
}
