//! Checks that a state machine is deterministic: equal states and inputs give equal results.
//!
//! A world keeps a single copy of the state where a real cluster has several replicas, so we compute each
//! transition twice and compare. That catches the iteration order of a `HashMap` or a random number only by
//! luck, and misses a clock with a resolution of seconds. So [`check`](super::check) also saves transitions,
//! and repeats them many times after the search.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use quorate::raft::Index;

use super::erased::Erased;
use super::typed::Code;
use crate::hash::fingerprint;
use crate::panics::catch_panic;

/// The maximum number of transitions that we save to repeat after the search.
const RETAINED_MAX: usize = 1 << 14;
/// How often a transition is repeated. One with two equally likely results goes unnoticed with a probability
/// of 1 in 65,536.
pub(super) const REPETITIONS: usize = 16;
/// After each entry, we advance a copy of the state through this many of its upcoming deadlines. It needs a
/// limit, because a periodic deadline never runs out.
pub(super) const FOLLOWED_DEADLINES: u64 = 3;
/// How long we wait before repeating a transition, so that a system clock with a resolution of one second has
/// certainly changed.
const CLOCK_STEP: Duration = Duration::from_millis(1001);

/// One call into the state machine, with the state that it applies to. Every replica makes the same calls, so
/// they must be deterministic.
#[derive(Clone, Hash)]
pub(super) enum Transition {
    Apply { state: Erased, index: Index, command: Erased },
    Advance { state: Erased, index: Index, elapsed: Duration },
    Jump { state: Erased, from: Index, to: Index },
}

/// The result of a [`Transition`].
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Computed {
    pub(super) state: Erased,
    /// The response to a command, or `()`.
    pub(super) response: Erased,
}

impl Transition {
    fn compute(&self, code: &dyn Code) -> Computed {
        let (state, response) = match self {
            Self::Apply { state, index, command } => code.apply(state, *index, command),
            Self::Advance { state, index, elapsed } => {
                (code.advance(state, *index, *elapsed), Erased::new(()))
            }
            Self::Jump { state, from, to } => (code.jump(state, *from, *to), Erased::new(())),
        };
        Computed { state, response }
    }

    /// A hash of everything that replicas must agree on in `state`, the result of this transition, and after
    /// advancing it through its next deadlines. The search itself advances time too little to reach distant
    /// deadlines. Returns `None` if the state machine panics.
    fn outlook(&self, code: &dyn Code, state: &Erased) -> Option<u64> {
        let (Self::Apply { index, .. } | Self::Advance { index, .. } | Self::Jump { to: index, .. }) = self;
        catch_panic(|| {
            let (mut state, mut hash) = (state.clone(), code.surface(state));
            for number in 1..=FOLLOWED_DEADLINES {
                let Some(elapsed) = code.next_deadline(&state) else { break };
                state = code.advance(&state, Index(index.0 + number), elapsed);
                hash = fingerprint(&(hash, &state, code.surface(&state)));
            }
            hash
        })
    }
}

struct Retained {
    transition: Transition,
    computed: Computed,
    outlook: Option<u64>,
    at: Instant,
}

/// The findings about determinism, shared by all worker threads of a search.
#[derive(Default)]
pub(super) struct Determinism {
    /// The fingerprints of transitions that have produced different results. We remember them so that they
    /// violate the property every time. Otherwise a replay of the trace might get equal results by chance and
    /// not fail.
    divergent: Mutex<BTreeSet<u64>>,
    /// Whether `divergent` is non-empty. Checking this first avoids the lock in the usual, deterministic
    /// case.
    has_divergent: AtomicBool,
    is_retaining: AtomicBool,
    retained: Mutex<Vec<Retained>>,
}

impl Determinism {
    /// Starts saving transitions for [`repeat_retained`](Self::repeat_retained).
    pub(super) fn retain(&self) {
        self.is_retaining.store(true, Ordering::Relaxed);
    }

    /// Computes a transition twice and returns the first result. If the results differ, marks the transition
    /// as divergent.
    pub(super) fn compute(&self, code: &dyn Code, transition: &Transition) -> Computed {
        let computed = transition.compute(code);
        if transition.compute(code) != computed {
            self.mark_divergent(transition);
        } else if self.is_retaining.load(Ordering::Relaxed) {
            let outlook = transition.outlook(code, &computed.state);
            let mut retained = lock(&self.retained);
            retained.push(Retained {
                transition: transition.clone(),
                computed: computed.clone(),
                outlook,
                at: Instant::now(),
            });
            self.is_retaining.store(retained.len() < RETAINED_MAX, Ordering::Relaxed);
        }
        computed
    }

    /// Whether this transition has ever produced different results.
    pub(super) fn is_divergent(&self, transition: &Transition) -> bool {
        self.has_divergent.load(Ordering::Acquire) && lock(&self.divergent).contains(&fingerprint(transition))
    }

    /// Repeats the retained transitions, at least a second after their first run. Returns whether all results are the same.
    pub(super) fn repeat_retained(&self, code: &dyn Code) -> bool {
        self.is_retaining.store(false, Ordering::Relaxed);
        let retained = std::mem::take(&mut *lock(&self.retained));
        let Some(last) = retained.last() else { return true };
        std::thread::sleep(CLOCK_STEP.saturating_sub(last.at.elapsed()));
        let mut all_agree = true;
        for Retained { transition, computed, outlook, .. } in &retained {
            // The first run did not panic, so a panic now also counts as nondeterminism.
            let agrees = || catch_panic(|| transition.compute(code)).as_ref() == Some(computed);
            if !(0..REPETITIONS).all(|_| agrees()) || transition.outlook(code, &computed.state) != *outlook {
                self.mark_divergent(transition);
                all_agree = false;
            }
        }
        all_agree
    }

    fn mark_divergent(&self, transition: &Transition) {
        lock(&self.divergent).insert(fingerprint(transition));
        self.has_divergent.store(true, Ordering::Release);
    }
}

/// Locks `mutex`, ignoring poisoning. The state machine, which may panic, never runs under these locks, so
/// the data is always consistent.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
