//! Runs a controller while this node leads.
//!
//! # Invariants
//! - A controller is dropped, at any await point, when its term ends or the quorum is lost.
//! - A node that does not lead shows none of its health warnings.
//! - A controller that fails is restarted with backoff. The error replaces its warnings until it
//!   sets them again, so they always show its last result.

use std::time::Duration;

use bramble_manager::Leadership;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use crate::{ControlError, cluster::Cluster};

const BACKOFF_MIN: Duration = Duration::from_secs(1);
const BACKOFF_MAX: Duration = Duration::from_secs(10);
/// A controller that has run for this long starts again with the shortest backoff.
const STABLE: Duration = Duration::from_secs(60);

/// Runs `controller` in each of this node's terms. `warn` replaces the controller's health
/// warnings, and `name` prefixes its errors.
///
/// # Errors
/// If the manager stops.
pub async fn run<F: Future<Output = Result<!, ControlError>>>(
    cluster: &Cluster,
    name: &str,
    warn: &impl Fn(Vec<String>),
    controller: impl FnMut() -> F,
) -> Result<!, ControlError> {
    follow(cluster.leadership.clone(), name, warn, controller).await
}

/// Calls `discard` whenever another node takes over from this one. It is for work that is held
/// only in memory, and that resumes if this node is re-elected.
///
/// # Errors
/// If the manager stops.
pub async fn on_takeover(cluster: &Cluster, discard: impl Fn()) -> Result<!, ControlError> {
    let mut leadership = cluster.leadership.clone();
    loop {
        leadership.wait_for(|view| view.is_leader_here).await?;
        leadership.wait_for(|view| view.leader.is_some_and(|node| node != cluster.node)).await?;
        discard();
    }
}

async fn follow<F: Future<Output = Result<!, ControlError>>>(
    mut leadership: watch::Receiver<Leadership>,
    name: &str,
    warn: &impl Fn(Vec<String>),
    mut controller: impl FnMut() -> F,
) -> Result<!, ControlError> {
    loop {
        let term = leadership.wait_for(|view| view.is_leader_here).await?.term;
        tokio::select! {
            biased;
            ended = leadership.wait_for(|view| !view.is_leader_here || view.term != term) => {
                drop(ended?);
            }
            never = supervise(name, warn, &mut controller) => match never {},
        }
        warn(Vec::new());
    }
}

async fn supervise<F: Future<Output = Result<!, ControlError>>>(
    name: &str,
    warn: &impl Fn(Vec<String>),
    controller: &mut impl FnMut() -> F,
) -> ! {
    let mut backoff = BACKOFF_MIN;
    loop {
        let started = Instant::now();
        let Err(error) = Box::pin(controller()).await;
        warn(vec![format!("{name}: {error}")]);
        if started.elapsed() >= STABLE {
            backoff = BACKOFF_MIN;
        }
        sleep(backoff).await;
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, future::pending, rc::Rc};

    use super::*;

    fn leading(term: u64) -> Leadership {
        Leadership { is_leader_here: true, term, ..Leadership::default() }
    }

    #[tokio::test]
    async fn a_controller_runs_once_per_term_and_leaves_no_warning() {
        let (leadership, receiver) = watch::channel(Leadership::default());
        let (warnings, starts) = (RefCell::new(Vec::new()), Rc::new(RefCell::new(0)));
        let warn = |texts| drop(warnings.replace(texts));
        let controller = || async {
            let running = Rc::clone(&starts);
            *running.borrow_mut() += 1;
            warn(vec!["late".to_owned()]);
            pending().await
        };
        let elections = async {
            let lost = Leadership { is_leader_here: false, ..leading(3) };
            let views = [(leading(1), 1), (leading(1), 1), (leading(3), 2), (lost, 2)];
            for (view, expected) in views {
                let active = usize::from(view.is_leader_here);
                leadership.send_replace(view);
                sleep(Duration::from_millis(20)).await;
                assert_eq!(*starts.borrow(), expected);
                assert_eq!(Rc::strong_count(&starts) - 1, active);
                assert_eq!(warnings.borrow().len(), active);
            }
            drop(leadership);
        };
        let (Err(error), ()) = tokio::join!(follow(receiver, "test", &warn, controller), elections);
        assert_eq!(error.to_string(), "the manager has stopped");
    }

    #[tokio::test]
    async fn a_failing_controller_backs_off_and_shows_its_error() {
        let (_leadership, receiver) = watch::channel(leading(1));
        let (start, times) = (Instant::now(), watch::Sender::new(Vec::new()));
        let warn = |texts: Vec<String>| {
            assert_eq!(texts, ["test: no disk"]);
            times.send_modify(|times| times.push(start.elapsed()));
        };
        let controller = || async { Err(ControlError::Internal("no disk".to_owned())) };
        let mut seen = times.subscribe();
        tokio::select! {
            Err(error) = follow(receiver, "test", &warn, controller) => panic!("{error}"),
            _ = seen.wait_for(|times| times.len() == 3) => {}
        }
        assert!(times.borrow()[2] >= BACKOFF_MIN * 3);
    }
}
