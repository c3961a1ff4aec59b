//! The table of running and waiting calls behind a bulkhead and a policy.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use super::bulkhead::Config;
use super::{FinishError, Generation, Token, canonicalize_time};
use crate::time::Time;

/// The running and waiting calls. Each call occupies a slot from its arrival until it finishes, so running
/// calls can finish in any order in constant time.
///
/// A token's serial is the index of its slot. Each arrival gets a new generation, so a stale token for the
/// same slot does not match, and tokens sort in order of arrival. We keep no count of running calls: they are
/// the occupied slots that are not waiting.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub(super) struct Queue<T> {
    config: Config,
    /// By how much `set_limit` has lowered the concurrency limit below `config.max_calls`.
    #[cfg_attr(feature = "serde", serde(skip))]
    withheld: u32,
    next: Generation,
    slots: Vec<Option<(Generation, T)>>,
    /// The empty slots.
    free: Vec<usize>,
    /// The waiting calls, in order of arrival. Every running call arrived before all of them.
    waiting: VecDeque<Waiter>,
    /// The waiting calls again, sorted by timeout, so that finding the next timeout needs no scan of the
    /// queue.
    timeouts: VecDeque<(Time, Token)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct Waiter {
    token: Token,
    /// When the call arrived. Moved back if the clock goes back.
    since: Time,
    max_wait: Duration,
}

impl Waiter {
    fn timeout(&self) -> (Time, Token) {
        (self.since.after(self.max_wait), self.token.clone())
    }
}

impl<T: Clone> Queue<T> {
    /// Creates an empty table and allocates all its memory. The caller must have validated `config`.
    pub(super) fn new(config: Config) -> Self {
        let (places, waiting) = (config.max_calls as usize, config.max_waiting as usize);
        Self {
            config,
            withheld: 0,
            next: Generation(1),
            slots: Vec::with_capacity(places + waiting),
            free: Vec::with_capacity(places + waiting),
            waiting: VecDeque::with_capacity(waiting),
            timeouts: VecDeque::with_capacity(waiting),
        }
    }

    pub(super) const fn config(&self) -> Config {
        self.config
    }

    pub(super) fn running(&self) -> usize {
        self.slots.len() - self.free.len() - self.waiting()
    }

    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn has_place(&self) -> bool {
        self.running() < self.limit() as usize
    }

    /// The data of an outstanding call.
    pub(super) fn get(&self, token: &Token) -> Option<&T> {
        let (generation, data) = self.slots.get(slot_of(token))?.as_ref()?;
        (*generation == token.generation).then_some(data)
    }

    pub(super) const fn limit(&self) -> u32 {
        self.config.max_calls - self.withheld
    }

    pub(super) fn set_limit(&mut self, limit: u32) {
        self.withheld = self.config.max_calls.saturating_sub(limit.max(1));
    }

    /// Whether a new call may start immediately: it is within the concurrency limit, and no call is waiting
    /// ahead of it.
    pub(super) fn may_run(&self) -> bool {
        self.waiting.is_empty() && self.has_place()
    }

    pub(super) fn may_wait(&self, max_wait: Duration) -> bool {
        !max_wait.is_zero() && self.waiting() < self.config.max_waiting as usize
    }

    /// Adds a call that [may run](Self::may_run).
    #[inline]
    pub(super) fn run(&mut self, data: T) -> Token {
        let (generation, at) = (self.next, self.free.pop().unwrap_or(self.slots.len()));
        match self.slots.get_mut(at) {
            Some(slot) => *slot = Some((generation, data)),
            None => self.slots.push(Some((generation, data))),
        }
        self.next = generation.next();
        Token { generation, serial: at as u64 }
    }

    /// Adds a call that [may wait](Self::may_wait).
    pub(super) fn wait(&mut self, data: T, max_wait: Duration, now: Time) -> Token {
        self.observe(now);
        let token = self.run(data);
        let waiter = Waiter { token: token.clone(), since: now, max_wait };
        let timeout = waiter.timeout();
        self.timeouts.insert(self.timeouts.partition_point(|other| *other < timeout), timeout);
        self.waiting.push_back(waiter);
        token
    }

    pub(super) fn first_waiting(&self) -> Option<(Token, &T)> {
        let token = &self.waiting.front()?.token;
        self.slots.get(slot_of(token))?.as_ref().map(|(_, data)| (token.clone(), data))
    }

    /// Starts the call at the head of the queue, and replaces its data. The caller must have checked
    /// [`has_place`](Self::has_place).
    pub(super) fn start(&mut self, data: T) -> Option<Token> {
        let (token, _) = self.first_waiting()?;
        *self.slots.get_mut(slot_of(&token))? = Some((token.generation, data));
        self.end_wait(&token);
        Some(token)
    }

    /// Ends a running or a waiting call.
    #[inline]
    pub(super) fn end(&mut self, token: &Token) -> Result<T, FinishError> {
        let fits = |call: &mut (Generation, T)| call.0 == token.generation;
        let Some((_, data)) = self.slots.get_mut(slot_of(token)).and_then(|slot| slot.take_if(fits)) else {
            return Err(if token.generation < self.next { FinishError::Ended } else { FinishError::Unknown });
        };
        self.free.push(slot_of(token));
        if self.waiting.front().is_some_and(|first| first.token <= *token) {
            self.end_wait(token);
        }
        Ok(data)
    }

    /// Removes one waiting call that has timed out, and returns its token.
    pub(super) fn time_out(&mut self, now: Time) -> Option<Token> {
        self.observe(now);
        let token = self.timeouts.front().filter(|(due, _)| *due <= now)?.1.clone();
        self.end(&token).ok().map(|_| token)
    }

    pub(super) fn next_timeout(&self) -> Option<Time> {
        self.timeouts.front().map(|(due, _)| *due)
    }

    pub(super) fn last_timeout(&self) -> Option<Time> {
        self.timeouts.back().map(|(due, _)| *due)
    }

    /// How long each waiting call has waited and may still wait, in the order of arrival.
    pub(super) fn waits(&self, now: Time) -> impl DoubleEndedIterator<Item = (Duration, Duration)> {
        self.waiting
            .iter()
            .map(move |it| (now.since(it.since), it.max_wait.saturating_sub(now.since(it.since))))
    }

    /// All calls in the order of arrival. Allocates.
    pub(super) fn calls(&self) -> Vec<(Token, &T)> {
        let occupied = (0..).zip(&self.slots).filter_map(|(serial, slot)| {
            slot.as_ref().map(|(generation, data)| (Token { generation: *generation, serial }, data))
        });
        let mut calls: Vec<_> = occupied.collect();
        calls.sort_unstable_by_key(|(token, _)| token.clone());
        calls
    }

    fn end_wait(&mut self, token: &Token) {
        if let Ok(at) = self.waiting.binary_search_by(|waiter| waiter.token.cmp(token))
            && let Some(waiter) = self.waiting.remove(at)
            && let Ok(at) = self.timeouts.binary_search(&waiter.timeout())
        {
            self.timeouts.remove(at);
        }
    }

    fn observe(&mut self, now: Time) {
        if self.waiting.back().is_some_and(|last| last.since > now) {
            self.waiting.iter_mut().for_each(|waiter| waiter.since = waiter.since.min(now));
            self.timeouts.clear();
            self.timeouts.extend(self.waiting.iter().map(Waiter::timeout));
            self.timeouts.make_contiguous().sort_unstable();
        }
    }

    /// A copy for the model checker, with the slots and generations renumbered and times relative to `now`.
    /// `rename` maps each call's data.
    pub(super) fn canonicalize(&self, now: Time, rename: impl Fn(&T) -> T) -> Self {
        let (mut queue, mut waiting) = (Self::new(self.config), self.waiting.iter().peekable());
        for (token, data) in self.calls() {
            _ = match waiting.next_if(|waiter| waiter.token == token) {
                Some(it) => {
                    queue.wait(rename(data), it.max_wait, canonicalize_time(it.since, now, Duration::MAX))
                }
                None => queue.run(rename(data)),
            };
        }
        queue.withheld = self.withheld;
        queue
    }

    /// What `token` becomes in the copy made by `canonicalize`. A finished token points at slot 0 with an old
    /// generation, so that the checker notices if a bug mistakes it for the call in that slot.
    pub(super) fn canonicalize_token(&self, token: &Token) -> Token {
        let generations = || self.slots.iter().flatten().map(|(generation, _)| *generation);
        let serial = generations().filter(|other| *other < token.generation).count() as u64;
        if generations().any(|other| other == token.generation) {
            Token { generation: Generation(serial + 1), serial }
        } else {
            Token { generation: Generation(0), serial: 0 }
        }
    }

    /// Checks the invariants, and returns the violated one. `waits` says whether a call's data marks it as
    /// waiting.
    pub(super) fn check(&self, waits: impl Fn(&T) -> bool) -> Result<(), &'static str> {
        self.config.validate().map_err(|_| "the bulkhead's configuration is invalid")?;
        let (calls, mut free) = (self.calls(), self.free.clone());
        free.sort_unstable();
        if !self.slots.iter().enumerate().filter(|(_, slot)| slot.is_none()).map(|(at, _)| at).eq(free) {
            return Err("the free slots are not the empty ones");
        }
        if self.next.0 > u64::MAX / 2 || calls.iter().any(|(token, _)| token.generation >= self.next) {
            return Err("a token is outstanding that was never given out");
        }
        let waiting = calls.iter().filter(|(_, data)| waits(data)).map(|(token, _)| token);
        if !waiting.eq(self.waiting.iter().map(|it| &it.token)) || !calls.is_sorted_by_key(|it| waits(it.1)) {
            return Err("the waiting calls are not the latest arrivals");
        }
        if self.running() > self.config.max_calls as usize
            || self.waiting() > self.config.max_waiting as usize
        {
            return Err("more calls run or wait than may");
        }
        let mut timeouts: Vec<_> = self.waiting.iter().map(Waiter::timeout).collect();
        timeouts.sort_unstable();
        if self.timeouts != timeouts || !self.waiting.iter().is_sorted_by_key(|waiter| waiter.since) {
            return Err("the timeouts are not those of the waiting calls");
        }
        Ok(())
    }
}

#[inline]
fn slot_of(token: &Token) -> usize {
    usize::try_from(token.serial).unwrap_or(usize::MAX)
}
