//! Drives an [`Ownership`] (a lock, permit, leadership or registration) on the node's background task. So its
//! lease is renewed and its key is cleaned up even if the application is busy or polls nothing.

use core::future::poll_fn;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use std::sync::{Arc, Mutex};

use super::keys::variant;
use super::{KeyspaceCall, KeyspaceNode, Watch};
use crate::coordination::keyspace::{Answer, KeyRange, Query, Revision};
use crate::coordination::locks::{Claim, Contender, Move, RecipeError, Standing};
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{Boxed, Sleep, lock};
use crate::internal::coordination::{Ownership, Report, STOPPED};
use crate::time::Time;

/// The application's handle to a running `Ownership`. Dropping it releases the lock.
#[derive(Debug)]
pub(super) struct Holding {
    node: KeyspaceNode,
    shared: Arc<Shared>,
}

/// The state of one `Ownership`, shared between the application's handle, the background `Runner`, and a
/// clean stop.
#[derive(Debug)]
pub(super) struct Shared {
    state: Mutex<State>,
    /// Wakes the application's futures. It is signalled when the standing changes, a value is published, or
    /// the release finishes, but not on routine events such as renewals.
    news: Monitor<()>,
}

#[derive(Debug)]
struct State {
    ownership: Ownership,
    runner: Option<Waker>,
}

impl Shared {
    fn change<R>(&self, change: impl FnOnce(&mut Ownership) -> R) -> R {
        let mut state = lock(&self.state);
        let result = change(&mut state.ownership);
        let runner = state.runner.take();
        drop(state);
        runner.into_iter().for_each(Waker::wake);
        self.news.change(|()| ());
        result
    }

    /// Cancels the acquisition if the application is still waiting for it, and makes the stop of `node` wait
    /// until our key has left the queue.
    pub(super) fn cancel_waiter(self: Arc<Self>, node: &KeyspaceNode) {
        if self.change(Ownership::cancel_waiter) {
            node.clean_up(async move { self.news.until(|()| lock(&self.state).ownership.released()).await });
        }
    }
}

impl Holding {
    pub(super) fn start(node: KeyspaceNode, claim: Claim) -> Result<Self, RecipeError> {
        let state = State { ownership: Ownership::new(claim)?, runner: None };
        let shared = Arc::new(Shared { state: Mutex::new(state), news: Monitor::default() });
        let mut runner = Runner {
            number: node.accept_ownership(&shared).ok_or(RecipeError::Unavailable(STOPPED))?,
            node: node.background(),
            shared: Arc::clone(&shared),
            calls: Vec::new(),
            watches: None,
            alarm: None,
            reported: (Standing::Waiting, false),
        };
        node.spawn(poll_fn(move |cx| runner.poll(cx)));
        Ok(Self { node, shared })
    }

    /// Calls `inspect` with the ownership and the current time. We read the clock while we hold the lock, so
    /// that the contender never sees time go backwards.
    pub(super) fn inspect<R>(&self, inspect: impl FnOnce(&mut Ownership, Time) -> R) -> R {
        inspect(&mut lock(&self.shared.state).ownership, self.node.now())
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Contender)) {
        self.shared.change(|ownership| change(&mut ownership.contender));
    }

    /// Returns a future that waits until `check` returns `Some`. The future does not own this `Holding`, so
    /// keeping it does not delay the release.
    pub(super) fn until<R: Send + 'static, E: Send + 'static>(
        &self,
        check: fn(&mut Ownership, Time) -> Option<Result<R, E>>,
    ) -> KeyspaceCall<R, E> {
        let shared = Arc::clone(&self.shared);
        let node = self.node.background();
        KeyspaceCall::lazy(async move {
            shared.news.until(|()| check(&mut lock(&shared.state).ownership, node.now())).await
        })
    }

    /// Sets the value, and waits until the keyspace has it.
    pub(super) fn publish(&self, value: Vec<u8>) -> KeyspaceCall<(), RecipeError> {
        self.change(|contender| contender.set_value(value));
        self.until(Ownership::published)
    }

    /// Starts the release immediately. The returned future waits until the key is removed, and keeps the node
    /// alive until then.
    pub(super) fn release(self) -> KeyspaceCall<(), RecipeError> {
        self.change(Contender::release);
        KeyspaceCall::lazy(async move { self.until(|ownership, _| ownership.released()).await })
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        self.change(Contender::release);
        if self.inspect(|ownership, _| ownership.released().is_none()) {
            self.node.clean_up(self.until(|ownership, _| ownership.released()));
        }
    }
}

struct Runner {
    /// The key under which `Backlog::ownerships` lists this ownership.
    number: u64,
    node: KeyspaceNode,
    shared: Arc<Shared>,
    calls: Vec<Boxed<Report>>,
    watches: Option<(Vec<KeyRange>, Revision, Vec<Watch>)>,
    alarm: Option<(Time, Sleep)>,
    /// The standing, and whether the value was published, when the application was last woken.
    reported: (Standing, bool),
}

impl Runner {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while !self.node.is_stopped() {
            let shared = Arc::clone(&self.shared);
            let mut state = lock(&shared.state);
            let now = self.node.now();
            let next = state.ownership.poll(now);
            let contender = &mut state.ownership.contender;
            let news = (contender.standing(now).clone(), contender.is_published());
            let watched = contender.watched().map(|(keys, from)| (keys.to_vec(), from));
            state.runner = Some(cx.waker().clone());
            drop(state);
            if news != self.reported {
                self.reported = news;
                shared.news.change(|()| ());
            }
            let until = match next {
                Move::Done(_) => break,
                Move::Wait(until) => until,
                next => {
                    self.calls.extend(call(self.node.clone(), next, now));
                    continue;
                }
            };
            let Some(report) = self.poll_calls(cx).or_else(|| self.poll_watches(watched, cx)) else {
                if self.poll_alarm(until, cx) {
                    continue;
                }
                return Poll::Pending;
            };
            lock(&shared.state).ownership.report(report, self.node.now());
        }
        Poll::Ready(())
    }

    fn poll_calls(&mut self, cx: &mut Context<'_>) -> Option<Report> {
        let (at, report) =
            self.calls.iter_mut().enumerate().find_map(|(at, call)| match call.as_mut().poll(cx) {
                Poll::Ready(report) => Some((at, report)),
                Poll::Pending => None,
            })?;
        drop(self.calls.swap_remove(at));
        Some(report)
    }

    fn poll_watches(
        &mut self,
        wanted: Option<(Vec<KeyRange>, Revision)>,
        cx: &mut Context<'_>,
    ) -> Option<Report> {
        self.watches
            .take_if(|(keys, from, _)| wanted.as_ref().is_none_or(|it| (&it.0, it.1) != (keys, *from)));
        let (keys, from) = wanted?;
        let (keys, _, watches) = self.watches.get_or_insert_with(|| {
            let watches = keys.iter().map(|key| self.node.watch_from(key.clone(), from)).collect();
            (keys, from, watches)
        });
        let report = keys.iter().zip(watches).find_map(|(keys, watch)| match watch.poll_next(cx) {
            Poll::Ready(Ok(page)) => Some(Report::Events(keys.clone(), from, page)),
            Poll::Ready(Err(_)) => Some(Report::Changed),
            Poll::Pending => None,
        })?;
        self.watches = None;
        Some(report)
    }

    fn poll_alarm(&mut self, until: Option<Time>, cx: &mut Context<'_>) -> bool {
        self.alarm.take_if(|(at, _)| Some(*at) != until);
        let Some(until) = until else { return false };
        self.alarm.get_or_insert_with(|| (until, self.node.sleep_until(until)));
        self.alarm.take_if(|(_, sleep)| Pin::new(sleep).poll(cx).is_ready()).is_some()
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.node.forget_ownership(self.number);
        lock(&self.shared.state).ownership.stop();
        self.shared.news.change(|()| ());
    }
}

/// Builds the request that `next` asks for. `None` for `Wait` and `Done`, which need no request.
fn call(node: KeyspaceNode, next: Move, sent: Time) -> Option<Boxed<Report>> {
    Some(match next {
        Move::Write(command) => Box::pin(async move { Report::Written(node.write(command).await) }),
        Move::Read(get) => Box::pin(async move {
            let answer = node.read_local(Query::Get(get)).await;
            Report::Read(answer.map(|answer| variant!(Answer::Found, answer)))
        }),
        Move::Renew(lease) => Box::pin(async move { Report::Renewed(lease, sent, node.renew(lease).await) }),
        Move::Wait(_) | Move::Done(_) => return None,
    })
}
