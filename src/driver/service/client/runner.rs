//! Runs a client's `Caller`. Whichever thread has an input steps it under a lock, so a request reaches the writer of
//! its connection without passing through another task. One task waits for the caller's deadlines.

use core::mem::take;
use core::task::Waker;
use core::time::Duration;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use super::connection::{Connection, Connector};
use crate::driver::runtime::monitor::Monitor;
use crate::driver::runtime::{OnDrop, Tasks, lock};
use crate::driver::service::reply::{Promise, Untyped, Value};
use crate::id::RequestId;
use crate::replicated::client::{Action, Caller};
use crate::replicated::{Cause, Encoded, Error, Notice};
use crate::time::Time;

/// The longest wait for the tasks of a client that is dropped. They usually need less than a millisecond.
const FAREWELL: Duration = Duration::from_millis(100);

/// A caller whose commands, queries and results are all encoded.
pub(super) type BytesCaller = Caller<Encoded, Encoded, Encoded, Encoded>;
/// `Caller::write` or `Caller::read`.
pub(super) type Begin = fn(&mut BytesCaller, Encoded, Duration, Time) -> RequestId;

/// What the clones of a client share. Dropping it lets the runner end.
pub(super) struct RunnerHandle(Arc<Runner>);

impl RunnerHandle {
    pub(super) fn call(&self, begin: Begin, value: Encoded, timeout: Duration) -> Untyped {
        let (promise, reply) = Untyped::new(None, false);
        self.0.step(|state, now| {
            let id = begin(&mut state.caller, value, timeout, now);
            state.promises.insert(id, promise);
        });
        reply
    }
}

impl Drop for RunnerHandle {
    fn drop(&mut self) {
        let mut is_idle = false;
        self.0.step(|state, _| {
            state.has_handle = false;
            is_idle = state.caller.is_idle();
        });
        // A command-line tool exits now. If the request that ends its session were not sent by then, many runs in a
        // minute would fill the cluster's table of sessions.
        if is_idle {
            self.0.tasks.join_briefly(FAREWELL);
        }
    }
}

pub(super) struct Runner {
    state: Mutex<State>,
    /// Set when the timer task must look at the state again.
    alarm: Monitor<bool>,
    pub(super) connector: Connector,
    pub(super) tasks: Arc<Tasks>,
}

struct State {
    caller: BytesCaller,
    promises: BTreeMap<RequestId, Promise>,
    connection: Option<Arc<Connection>>,
    /// When the timer task wakes up by itself.
    wakes_at: Option<Time>,
    has_handle: bool,
    /// Whether the timer task has ended, for example because its tokio runtime has shut down.
    is_stopped: bool,
}

impl State {
    fn is_finished(&self) -> bool {
        !self.has_handle && self.caller.is_idle()
    }
}

impl Runner {
    pub(super) fn start(caller: BytesCaller, connector: Connector) -> io::Result<Arc<RunnerHandle>> {
        let promises = BTreeMap::new();
        let state =
            State { caller, promises, connection: None, wakes_at: None, has_handle: true, is_stopped: false };
        let tasks = Tasks::new(connector.options.runtime.clone(), |_| {});
        let runner = Arc::new(Self { state: Mutex::new(state), alarm: Monitor::default(), connector, tasks });
        let timer = Arc::clone(&runner);
        let owner = Arc::clone(&runner);
        let stops = OnDrop(move || owner.stop());
        runner.tasks.spawn("client".to_owned(), None, async move {
            let _stops = stops;
            timer.run_timer().await;
        })?;
        Ok(Arc::new(RunnerHandle(runner)))
    }

    /// Passes an event of `connection` to the caller, unless that has left the connection.
    pub(super) fn report(
        self: &Arc<Self>,
        connection: &Arc<Connection>,
        event: impl FnOnce(&mut BytesCaller, Time),
    ) {
        self.step(|state, now| {
            if state.connection.as_ref().is_some_and(|current| Arc::ptr_eq(current, connection)) {
                event(&mut state.caller, now);
            }
        });
    }

    async fn run_timer(self: &Arc<Self>) {
        let runtime = &self.tasks.runtime;
        loop {
            self.step(|_, _| {});
            let wakes_at = {
                let mut state = lock(&self.state);
                if state.is_finished() {
                    return;
                }
                state.wakes_at = state.caller.deadline();
                state.wakes_at
            };
            let timeout = wakes_at.map_or(Duration::MAX, |at| at.since(runtime.now()));
            runtime.timeout(timeout, self.alarm.until(|is_set| take(is_set).then_some(()))).await;
        }
    }

    fn stop(self: &Arc<Self>) {
        self.step(|state, _| {
            state.is_stopped = true;
            state.caller.end_session();
        });
        let connection = lock(&self.state).connection.take();
        connection.inspect(|connection| connection.close_when_sent());
    }

    /// Applies `input`, and carries out the caller's actions.
    fn step(self: &Arc<Self>, input: impl FnOnce(&mut State, Time)) {
        let mut wakers = Vec::new();
        let mut dialled = None;
        let mut guard = lock(&self.state);
        let state = &mut *guard;
        let now = self.tasks.runtime.now();
        input(state, now);
        if state.is_stopped {
            state.caller.abort();
        }
        while let Some(action) = state.caller.poll(now) {
            match action {
                Action::Connect { position } => {
                    dialled = Some(Arc::clone(state.connection.insert(Connection::new(position))));
                }
                Action::Disconnect => _ = state.connection.take().inspect(|connection| connection.close()),
                Action::Send { request, timeout } => {
                    let refusal =
                        state.connection.as_ref().and_then(|it| it.send(request, now.after(timeout)));
                    refusal.into_iter().for_each(|notice| state.caller.on_notice(notice, now));
                }
                Action::Done(notice) => {
                    let promise = notice.request().and_then(|id| state.promises.remove(&id));
                    wakers.extend(promise.and_then(|promise| promise.set(result_of(notice))));
                }
            }
        }
        let deadline = state.caller.deadline();
        let is_earlier = deadline.is_some_and(|at| state.wakes_at.is_none_or(|wakes_at| at < wakes_at));
        if is_earlier {
            state.wakes_at = deadline;
        }
        let must_ring = is_earlier || state.is_finished();
        // A waker runs the user's code, which may call the client again.
        drop(guard);
        if must_ring {
            self.alarm.change(|is_set| *is_set = true);
        }
        if let Some(connection) = dialled {
            // The system may refuse to start a thread. This connection then never reports anything, so the `Caller`
            // gives it up after its `silence_timeout` and dials again. That is why we can ignore the error.
            let _ = self.tasks.spawn("client-in".to_owned(), None, connection.run(Arc::clone(self)));
        }
        wakers.into_iter().for_each(Waker::wake);
    }
}

fn result_of(notice: Notice<Encoded, Encoded>) -> Result<Value, Error> {
    match notice {
        Notice::Applied { response: value, .. } | Notice::Answered { answer: value, .. } => {
            Ok(Value::new(value))
        }
        Notice::Failed { error, .. } => Err(error),
        _ => Err(Error::Unknown(Cause::Stopped)),
    }
}
