//! Runs a [`Contender`] on the background task of a node, so that it renews and cleans up whatever the application does.

use core::future::poll_fn;
use core::pin::Pin;
use core::task::{Context, Poll, Waker};
use std::sync::{Arc, Mutex};

use super::keys::variant;
use super::{CoordinationError, KeyspaceCall, KeyspaceNode, Watch};
use crate::coordination::keyspace::{Answer, KeyRange, KeyspaceError, Query, Revision};
use crate::coordination::locks::{Claim, Contender, Move, RecipeError, Standing};
use crate::driver::lock;
use crate::driver::monitor::Monitor;
use crate::driver::runtime::Sleep;
use crate::time::Time;

pub(super) const STOPPED: RecipeError = RecipeError::Unavailable(super::error::STOPPED);

/// The application's end of a running contender. Dropping it releases the contender.
#[derive(Debug)]
pub(super) struct Tenure {
    node: KeyspaceNode,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Changes when the standing, the published value or `State::done` does. Nothing else wakes the application.
    news: Monitor<()>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) contender: Contender,
    /// The result of the release, once the background task has ended.
    pub(super) done: Option<Result<(), RecipeError>>,
    runner: Option<Waker>,
}

impl State {
    /// `None` while the contender waits.
    pub(super) fn verdict(&mut self, now: Time) -> Option<Result<(), RecipeError>> {
        match (self.contender.standing(now), &self.done) {
            (Standing::Ended(reason), _) => Some(Err(reason.clone())),
            (_, Some(_)) => Some(Err(STOPPED)),
            (standing, None) => (*standing == Standing::Holding).then_some(Ok(())),
        }
    }

    /// Why the contender does not hold, if it has failed.
    pub(super) fn trouble(&mut self, now: Time) -> Option<RecipeError> {
        match self.contender.standing(now) {
            Standing::Retrying(reason) => Some(reason.clone()),
            _ => self.verdict(now)?.err(),
        }
    }
}

impl Tenure {
    pub(super) fn start(node: KeyspaceNode, claim: Claim) -> Result<Self, RecipeError> {
        let state = State { contender: Contender::new(claim)?, done: None, runner: None };
        let shared = Arc::new(Shared { state: Mutex::new(state), news: Monitor::default() });
        let mut runner = Runner {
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

    /// Reads the clock under the lock, so that the contender receives the readings in order.
    pub(super) fn inspect<R>(&self, inspect: impl FnOnce(&mut State, Time) -> R) -> R {
        inspect(&mut lock(&self.shared.state), self.node.now())
    }

    pub(super) fn change(&self, change: impl FnOnce(&mut Contender)) {
        let runner = self.inspect(|state, _| {
            change(&mut state.contender);
            state.runner.take()
        });
        runner.into_iter().for_each(Waker::wake);
        self.shared.news.change(|()| ());
    }

    /// Waits until `check` has a result. The call does not delay the release.
    pub(super) fn until<R: Send + 'static, E: Send + 'static>(
        &self,
        check: fn(&mut State, Time) -> Option<Result<R, E>>,
    ) -> KeyspaceCall<R, E> {
        let (shared, node) = (Arc::clone(&self.shared), self.node.background());
        KeyspaceCall::lazy(async move {
            shared.news.until(|()| check(&mut lock(&shared.state), node.now())).await
        })
    }

    /// Sets the value, and waits until the keyspace has it.
    pub(super) fn publish(&self, value: Vec<u8>) -> KeyspaceCall<(), RecipeError> {
        self.change(|contender| contender.set_value(value));
        self.until(|state, now| match state.verdict(now) {
            Some(Ok(())) => state.contender.is_published().then_some(Ok(())),
            Some(failed) => Some(failed),
            None => state.trouble(now).map(Err),
        })
    }

    /// Releases at once. The call waits for the clean-up, and retains the node until then.
    pub(super) fn release(self) -> KeyspaceCall<(), RecipeError> {
        self.change(Contender::release);
        KeyspaceCall::lazy(async move { self.until(|state, _| state.done.clone()).await })
    }
}

impl Drop for Tenure {
    fn drop(&mut self) {
        self.change(Contender::release);
        if self.inspect(|state, _| state.done.is_none()) {
            self.node.clean_up(self.until(|state, _| state.done.clone()));
        }
    }
}

/// Passes the result of a call to the contender.
type Report = Box<dyn FnOnce(&mut Contender, Time) + Send>;

struct Runner {
    node: KeyspaceNode,
    shared: Arc<Shared>,
    calls: Vec<Pin<Box<dyn Future<Output = Report> + Send>>>,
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
            let next = state.contender.poll(now);
            let news = (state.contender.standing(now).clone(), state.contender.is_published());
            let watched = state.contender.watched().map(|(keys, from)| (keys.to_vec(), from));
            state.runner = Some(cx.waker().clone());
            if let Move::Done(result) = next {
                state.done = Some(result);
                break;
            }
            drop(state);
            if news != self.reported {
                self.reported = news;
                shared.news.change(|()| ());
            }
            let Move::Wait(until) = next else {
                self.calls.push(Box::pin(call(self.node.clone(), next, now)));
                continue;
            };
            let Some(report) = self.poll_calls(cx).or_else(|| self.poll_watches(watched, cx)) else {
                if self.poll_alarm(until, cx) {
                    continue;
                }
                return Poll::Pending;
            };
            report(&mut lock(&shared.state).contender, self.node.now());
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
        let (.., watches) = self.watches.get_or_insert_with(|| {
            let watches = keys.iter().map(|key| self.node.watch_from(key.clone(), from)).collect();
            (keys, from, watches)
        });
        watches.iter_mut().find_map(|watch| watch.poll_next(cx).is_ready().then_some(()))?;
        self.watches = None;
        Some(Box::new(|contender, _| contender.changed()))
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
        lock(&self.shared.state).done.get_or_insert(Err(STOPPED));
        self.shared.news.change(|()| ());
    }
}

async fn call(node: KeyspaceNode, next: Move, sent: Time) -> Report {
    match next {
        Move::Write(command) => {
            let result = node.write(command).await.map_err(RecipeError::from);
            Box::new(|contender, now| contender.written(result, now))
        }
        Move::Read(get) => {
            let answer = node.read_local(Query::Get(get)).await;
            let result = answer.map(|answer| variant!(Answer::Found, answer)).map_err(RecipeError::from);
            Box::new(|contender, now| contender.read(result, now))
        }
        Move::Renew(lease) => match node.renew(lease).await {
            answer @ (Ok(_) | Err(CoordinationError::Refused(KeyspaceError::LeaseNotFound(_)))) => {
                let is_alive = answer.is_ok();
                Box::new(move |contender, now| contender.renewed(lease, sent, is_alive, now))
            }
            Err(_) => Box::new(|_, _| ()),
        },
        Move::Wait(_) | Move::Done(_) => Box::new(|_, _| ()),
    }
}

impl From<CoordinationError> for RecipeError {
    fn from(error: CoordinationError) -> Self {
        match error {
            CoordinationError::Refused(error) => Self::Refused(error),
            CoordinationError::Unavailable(error) => Self::Unavailable(error),
        }
    }
}
