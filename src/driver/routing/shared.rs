//! `SharedBalancer`: a balancer behind a mutex, for use from many threads and tasks. It stores a user-defined
//! target, such as an address or a connection pool, for each endpoint.

use core::fmt;
use core::ops::Deref;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use super::{Moment, Rng, choose};
use crate::config::ConfigError;
use crate::driver::runtime::{lock, timing_out};
#[cfg(feature = "tower")]
use crate::internal::routing::BalancerId;
use crate::internal::routing::outcome_of_timeout;
use crate::routing::balancer::{Balancer, Config, EndpointStatus, Outcome, Refusal, Token};
use crate::routing::{Endpoint, EndpointId};
use crate::time::Time;

/// A [`Balancer`] whose endpoints each have a target `T`: an address, a connection pool or a service. Clones share the balancer.
pub struct SharedBalancer<T>(Arc<Inner<T>>);

struct Inner<T> {
    origin: Moment,
    state: Mutex<State<T>>,
}

struct State<T> {
    balancer: Balancer,
    /// The target of each current endpoint, sorted by id for binary search.
    targets: Vec<(EndpointId, Arc<T>)>,
    rng: Rng,
}

impl<T> SharedBalancer<T> {
    /// Creates a balancer without endpoints.
    ///
    /// # Errors
    /// A field of `config` is invalid.
    pub fn new(config: Config) -> Result<Self, ConfigError> {
        let state = State { balancer: Balancer::new(config)?, targets: Vec::new(), rng: Rng::new() };
        Ok(Self(Arc::new(Inner { origin: Moment::now(), state: Mutex::new(state) })))
    }

    /// Replaces the set of endpoints, and all targets. An endpoint whose name remains retains its load and health. An old target
    /// is dropped when its last call ends. Picks wait during the update.
    ///
    /// # Errors
    /// As [`Balancer::update`].
    pub fn update(&self, endpoints: impl IntoIterator<Item = (Endpoint, T)>) -> Result<(), ConfigError> {
        let (endpoints, targets): (Vec<_>, Vec<_>) = endpoints.into_iter().unzip();
        let names = endpoints.iter().map(|endpoint| Arc::clone(&endpoint.name));
        let mut targets: BTreeMap<_, _> = names.zip(targets.into_iter().map(Arc::new)).collect();
        // Dropping a target runs user code, which could use this balancer and deadlock. So return the old
        // targets from the closure, and drop them after the lock is released.
        let _old = self.step(|state, now| {
            state.balancer.update(endpoints, now)?;
            let current = state.balancer.status().filter(|status| !status.is_draining);
            let new = current.filter_map(|status| Some((status.id, targets.remove(&status.endpoint.name)?)));
            Ok::<_, ConfigError>(core::mem::replace(&mut state.targets, new.collect()))
        })?;
        Ok(())
    }

    /// Picks the endpoint of a call.
    ///
    /// # Errors
    /// As [`Balancer::pick`].
    pub fn pick(&self) -> Result<Picked<T>, Refusal> {
        self.pick_for(None, &[])
    }

    /// Picks the endpoint of a call with a key for affinity, and endpoints to avoid.
    ///
    /// # Errors
    /// As [`Balancer::pick_for`].
    pub fn pick_for(&self, key: Option<&[u8]>, avoid: &[EndpointId]) -> Result<Picked<T>, Refusal> {
        self.step(|State { balancer, targets, rng }, now| {
            let token = balancer.pick_for(key, avoid, now, |upto| choose(rng, upto))?;
            // The index is valid, because `update` stores a target for every endpoint that can be picked.
            let target = Arc::clone(&targets[targets.partition_point(|(id, _)| *id < token.endpoint())].1);
            Ok(Picked { balancer: self.clone(), target, token, outcome: Outcome::Cancelled })
        })
    }

    /// Records an active health check.
    pub fn checked(&self, endpoint: EndpointId, passed: bool) {
        self.step(|state, now| state.balancer.checked(endpoint, passed, now));
    }

    /// The state of all endpoints, including those that are draining.
    #[must_use]
    pub fn status(&self) -> Vec<EndpointStatus> {
        self.step(|state, now| {
            state.balancer.poll(now);
            state.balancer.status().collect()
        })
    }

    /// Checks all endpoints concurrently, once in each `interval`, until the future is dropped. A round that takes longer delays
    /// the next one. A check fails if it returns false, panics, or takes longer than `timeout`.
    ///
    /// # Panics
    /// Outside a tokio runtime with timers.
    #[cfg(feature = "tokio")]
    pub async fn run_checks<F>(
        &self,
        interval: core::time::Duration,
        timeout: core::time::Duration,
        mut check: impl FnMut(Arc<T>) -> F,
    ) where
        F: Future<Output = bool> + Send + 'static,
    {
        use core::panic::AssertUnwindSafe;

        use crate::driver::runtime::{catch_unwind, catching, on_tokio};

        loop {
            let began = Moment::now();
            let targets = lock(&self.0.state).targets.clone();
            let begin = |(endpoint, target)| {
                // The user's `check` may panic here while it creates its future, or below while that future
                // runs. Both count as a failed check.
                let begun = catch_unwind(AssertUnwindSafe(|| check(target))).ok();
                async move {
                    let Some(running) = begun else { return (endpoint, false) };
                    let ended = catching(on_tokio::timeout(timeout, running)).await;
                    (endpoint, matches!(ended, Ok(Some(true))))
                }
            };
            let checks = targets.into_iter().map(begin).collect();
            on_tokio::each(checks, |(endpoint, passed)| self.checked(endpoint, passed)).await;
            on_tokio::sleep(interval.saturating_sub(began.elapsed())).await;
        }
    }

    /// An id based on the balancer's address, which is unique among the balancers that are alive at the same
    /// time.
    #[cfg(feature = "tower")]
    pub(super) fn id(&self) -> BalancerId {
        BalancerId(Arc::as_ptr(&self.0).addr())
    }

    #[cfg(feature = "tower")]
    pub(super) fn inspect<R>(&self, read: impl FnOnce(&Balancer) -> R) -> R {
        read(&lock(&self.0.state).balancer)
    }

    /// Calls `step` with the locked state and the current time. The clock is read under the lock, so that the
    /// balancer never sees time go backwards.
    fn step<R>(&self, step: impl FnOnce(&mut State<T>, Time) -> R) -> R {
        let mut state = lock(&self.0.state);
        step(&mut state, Time::ZERO.after(self.0.origin.elapsed()))
    }
}

impl<T> Clone for SharedBalancer<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for SharedBalancer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SharedBalancer").field(&self.status()).finish()
    }
}

/// The target of one call, which counts as load until this is finished. Dropping it counts as [`Outcome::Cancelled`]. It counts
/// as [`Outcome::Failed`] in a panic, and if a policy [times out](Config::hang_after) the attempt that holds it.
#[derive(Debug)]
#[must_use = "dropping it cancels the call"]
pub struct Picked<T> {
    balancer: SharedBalancer<T>,
    target: Arc<T>,
    token: Token,
    outcome: Outcome,
}

impl<T> Picked<T> {
    /// The id of the endpoint.
    #[must_use]
    pub const fn id(&self) -> EndpointId {
        self.token.endpoint()
    }

    /// Ends the call.
    pub fn finish(mut self, outcome: Outcome) {
        self.outcome = outcome;
    }
}

impl<T> Deref for Picked<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.target
    }
}

impl<T> Drop for Picked<T> {
    fn drop(&mut self) {
        let outcome = if std::thread::panicking() { Outcome::Failed } else { self.outcome };
        let has_timed_out = outcome == Outcome::Cancelled && timing_out::is_active();
        self.balancer.step(|State { balancer, .. }, now| {
            let outcome = if has_timed_out {
                balancer.poll(now);
                outcome_of_timeout(balancer, &self.token)
            } else {
                outcome
            };
            balancer.finish(self.token.clone(), outcome, now)
        });
    }
}
