//! Type-erased task spawning for tokio.
//!
//! tokio monomorphizes its task code for each future type and each scheduler: about a kilobyte for
//! each of four hundred instances. Boxing lets tasks share one instance.
//!
//! [`spawn`], [`JoinSet`] and [`spawn_blocking`] behave like tokio's, at the cost of one or two
//! extra allocations.

#![forbid(unsafe_code)]

use std::{
    any::Any,
    marker::PhantomData,
    ops::{Deref, DerefMut},
    pin::Pin,
    task::{Context, Poll},
};

use tokio::task::{AbortHandle, JoinError, JoinHandle};

type Task<T> = Pin<Box<dyn Future<Output = T> + Send>>;
type AnyValue = Box<dyn Any + Send>;

/// Starts a task.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn::<Task<T>>(Box::pin(task))
}

/// A set of tasks that are aborted on drop.
#[derive(Debug)]
pub struct JoinSet<T>(tokio::task::JoinSet<T>);

impl<T> JoinSet<T> {
    /// Creates an empty set.
    pub fn new() -> Self {
        Self(tokio::task::JoinSet::new())
    }
}

impl<T: Send + 'static> JoinSet<T> {
    /// Spawns a task in the set.
    pub fn spawn(&mut self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.0.spawn::<Task<T>>(Box::pin(task))
    }
}

impl<T> Default for JoinSet<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> Deref for JoinSet<T> {
    type Target = tokio::task::JoinSet<T>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<T> DerefMut for JoinSet<T> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

/// Runs blocking or CPU-bound work on the blocking pool, even if the result is never awaited.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    let work: Box<dyn FnOnce() -> AnyValue + Send> = Box::new(|| Box::new(work()));
    Blocking(tokio::task::spawn_blocking(work), PhantomData)
}

/// The join handle that [`spawn_blocking`] returns.
#[derive(Debug)]
pub struct Blocking<T>(JoinHandle<AnyValue>, PhantomData<fn() -> T>);

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let poll = Pin::new(&mut self.0).poll(context);
        poll.map_ok(|value| *value.downcast().expect("the closure returned this type"))
    }
}

/// Awaits blocking or CPU-bound work on the blocking pool, and propagates its panic.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(work).await {
        Ok(value) => value,
        Err(error) => propagate_panic(error).await,
    }
}

async fn propagate_panic<T>(error: JoinError) -> T {
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        // The runtime is shutting down and will drop this task.
        Err(_) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn blocking_work_runs_without_being_awaited() {
        let (sender, receiver) = oneshot::channel();
        drop(spawn_blocking(move || sender.send(())));
        assert_eq!(receiver.await, Ok(()));
    }

    #[tokio::test]
    async fn the_caller_gets_the_value_or_the_panic() {
        let boxed: AnyValue = blocking(|| -> AnyValue { Box::new(7_u8) }).await;
        assert_eq!(boxed.downcast_ref(), Some(&7_u8));
        let panicked = spawn(blocking(|| -> u8 { panic!("on purpose") })).await;
        assert!(panicked.is_err_and(|error| error.is_panic()));
    }
}
