//! How work gets onto tokio's threads.
//!
//! tokio compiles all that a task needs anew for each kind of work, and once for each of its schedulers: a kilobyte
//! each time, four hundred times. So work is handed over in a box, and is of one kind.
//!
//! [`spawn`], [`JoinSet`] and [`spawn_blocking`] do what tokio's do, for an allocation or two more.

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
type Anything = Box<dyn Any + Send>;

/// Starts a task.
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn::<Task<T>>(Box::pin(task))
}

/// Tasks that end when this is dropped.
#[derive(Debug)]
pub struct JoinSet<T>(tokio::task::JoinSet<T>);

impl<T> JoinSet<T> {
    /// None yet.
    pub fn new() -> Self {
        Self(tokio::task::JoinSet::new())
    }
}

impl<T: Send + 'static> JoinSet<T> {
    /// Starts one more.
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

/// Starts what blocks or computes on a thread made for that. It goes on whether or not anybody waits.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    let work: Box<dyn FnOnce() -> Anything + Send> = Box::new(|| Box::new(work()));
    Blocking(tokio::task::spawn_blocking(work), PhantomData)
}

/// What [`spawn_blocking`] has started.
#[derive(Debug)]
pub struct Blocking<T>(JoinHandle<Anything>, PhantomData<fn() -> T>);

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let done = Pin::new(&mut self.0).poll(context);
        done.map_ok(|value| *value.downcast().expect("it is what the work returned"))
    }
}

/// Waits for what blocks or computes on a thread made for that. Its panic is the caller's.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(work).await {
        Ok(value) => value,
        Err(error) => pass_on(error).await,
    }
}

async fn pass_on<T>(error: JoinError) -> T {
    match error.try_into_panic() {
        Ok(panic) => std::panic::resume_unwind(panic),
        // The runtime shuts down, and with it whoever waits here.
        Err(_) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn work_that_blocks_begins_though_nobody_waits_for_it() {
        let (sender, begun) = oneshot::channel();
        drop(spawn_blocking(move || sender.send(())));
        assert_eq!(begun.await, Ok(()));
    }

    #[tokio::test]
    async fn who_waits_gets_the_value_or_the_panic() {
        let boxed: Anything = blocking(|| -> Anything { Box::new(7_u8) }).await;
        assert_eq!(boxed.downcast_ref(), Some(&7_u8));
        let panicked = spawn(blocking(|| -> u8 { panic!("on purpose") })).await;
        assert!(panicked.is_err_and(|error| error.is_panic()));
    }
}
