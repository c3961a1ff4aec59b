//! The connection pool of one database. It runs on its own thread with its own tokio runtime, so callers can
//! use any runtime or none.
//!
//! When the server is at its connection limit, we cannot open another session. If ordinary work held all of
//! ours, it could wait for a lock held by a prepared transaction, whose commit could then never get a
//! session. So one session is reserved for commits and rollbacks: work must leave the newest idle session
//! alone, unless a commit or rollback already has one.
//!
//! The reserved session may be the only one that we can get, and then no work would ever run. So if the
//! server refuses another session, work may take the reserved one while no commit can need it: we know of no
//! prepared transaction, and no other work is running that could prepare one. We do not know the transactions
//! of an earlier process until we try to commit them. Work that waits for their locks ends at its timeout.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, MutexGuard, OnceCell, Semaphore, mpsc, oneshot};
use tokio::task::{LocalSet, spawn_local};
use tokio_postgres::error::SqlState;
use tokio_postgres::tls::MakeTlsConnect;
use tokio_postgres::{CancelToken, Socket};

use crate::abandon::abandon;
use crate::ending::Branches;
use crate::server::require_own_sessions;
use crate::session::Session;
use crate::{Error, Options, hosts};

/// The kind of a call: `Work` runs the application's statements, and `Ending` commits, rolls back or lists
/// prepared transactions. Each kind has its own connection limit, because work may be waiting for locks that
/// only an `Ending` call can release.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    Work,
    Ending,
}

type Job = Box<dyn FnOnce(Rc<Connections>) + Send>;
type Connect = Box<dyn Fn() -> Pin<Box<dyn Future<Output = Result<Session, Error>>>>>;
type Cancel = Box<dyn Fn(CancelToken) -> Pin<Box<dyn Future<Output = ()>>>>;

/// The handle of the pool's thread. Dropping it stops that thread and closes the connections.
pub(crate) struct Pool(mpsc::UnboundedSender<Job>);

pub(crate) struct Connections {
    pub(crate) connect: Connect,
    pub(crate) cancel: Cancel,
    /// Held while we terminate an abandoned session, so that at most one extra connection is open for that
    /// purpose.
    pub(crate) terminating: Mutex<()>,
    /// Set once we have verified that no pooler shares our server sessions with other clients.
    has_own_sessions: OnceCell<()>,
    /// The lowest `synchronous_commit` for new sessions: see [`Session::configure`].
    commit_level: Cell<usize>,
    /// The idle sessions, oldest first, each with the time at which it became idle.
    idle: RefCell<Vec<(Session, Instant)>>,
    /// For each [`Lane`], how many calls hold a session right now.
    running: [Cell<usize>; 2],
    branches: Arc<Branches>,
    /// The call that holds this lock may take the idle session that is reserved for commits and rollbacks.
    reserve: Mutex<()>,
    lanes: [Arc<Semaphore>; 2],
    /// Limits plain (not distributed) transactions to three quarters of the `Work` connections. They may be
    /// blocked on locks, and must not take every connection away from prepares.
    ordinary: Semaphore,
    pub(crate) timeout: Duration,
}

impl Pool {
    pub(crate) fn start(
        options: Options,
        tls: impl MakeTlsConnect<Socket, Stream: 'static> + Clone + Send + 'static,
        branches: Arc<Branches>,
    ) -> Result<Self, Error> {
        let Options { mut config, connections, timeout, .. } = options;
        if connections == 0 || timeout.is_zero() {
            return Err(Error::ZeroLimit(if connections == 0 { "connections" } else { "timeout" }));
        }
        let is_named_in_options =
            config.get_options().is_some_and(|options| options.contains("application_name"));
        if config.get_application_name().is_none() && !is_named_in_options {
            config.application_name("quorate");
        }
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::Io)?;
        let (sender, mut jobs) = mpsc::unbounded_channel::<Job>();
        let serve = move || {
            let cancel_tls = tls.clone();
            let cancel: Cancel = Box::new(move |token| {
                let tls = cancel_tls.clone();
                Box::pin(async move { drop(token.cancel_query(tls).await) })
            });
            let connect: Connect = Box::new(move || {
                let (config, tls) = (config.clone(), tls.clone());
                Box::pin(async move { hosts::connect(&config, tls, timeout).await })
            });
            let connections = connections.min(Semaphore::MAX_PERMITS);
            let lanes = [(); 2].map(|()| Arc::new(Semaphore::new(connections)));
            let shared = Rc::new(Connections {
                connect,
                cancel,
                terminating: Mutex::new(()),
                has_own_sessions: OnceCell::new(),
                commit_level: Cell::new(0),
                idle: RefCell::default(),
                running: Default::default(),
                branches,
                reserve: Mutex::new(()),
                lanes,
                ordinary: Semaphore::new(connections - connections / 4),
                timeout,
            });
            LocalSet::new().block_on(&runtime, async {
                loop {
                    match tokio::time::timeout(timeout, jobs.recv()).await {
                        Ok(Some(job)) => job(Rc::clone(&shared)),
                        Ok(None) => break,
                        Err(_) => shared.close_unused(),
                    }
                }
            });
        };
        thread::Builder::new().name("quorate-postgres".to_owned()).spawn(serve).map_err(Error::Io)?;
        Ok(Self(sender))
    }

    /// Runs `call` on a pooled session, within the connection limit of `lane`. `call` must not leave a
    /// transaction open.
    pub(crate) fn call<T: Send + 'static>(
        &self,
        lane: Lane,
        call: impl AsyncFnOnce(&Session) -> Result<T, Error> + Send + 'static,
    ) -> Call<T> {
        self.submit(async move |connections| connections.run(lane, Instant::now(), call).await)
    }

    /// Like [`call`](Self::call), for a plain transaction that is not part of a distributed one. It also
    /// counts against the `ordinary` limit.
    pub(crate) fn call_ordinary<T: Send + 'static>(
        &self,
        call: impl AsyncFnOnce(&Session) -> Result<T, Error> + Send + 'static,
    ) -> Call<T> {
        self.submit(async move |connections| {
            let begun = Instant::now();
            let _place = connections.in_time(begun, connections.ordinary.acquire()).await?;
            connections.run(Lane::Work, begun, call).await
        })
    }

    /// Runs `job` on the thread of the connections.
    fn submit<T: Send + 'static>(
        &self,
        job: impl AsyncFnOnce(&Rc<Connections>) -> Result<T, Error> + Send + 'static,
    ) -> Call<T> {
        let (reply, result) = oneshot::channel();
        // The pool's thread runs until this sender is dropped, so the send should not fail. If it does,
        // `reply` is dropped and the `Call` reports `Interrupted`.
        let _ = self.0.send(Box::new(move |shared| {
            spawn_local(async move {
                let _ = reply.send(job(&shared).await);
            });
        }));
        Call(result)
    }
}

impl Connections {
    /// Gets a session for `lane` and runs `call` on it, all within the timeout counted from `begun`. After a
    /// timeout or a panic, the session's state is unknown, so it is terminated instead of being reused.
    async fn run<T>(
        self: &Rc<Self>,
        lane: Lane,
        begun: Instant,
        call: impl AsyncFnOnce(&Session) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let place = self.in_time(begun, Arc::clone(&self.lanes[lane as usize]).acquire_owned()).await?;
        let (session, _reserve) = self.in_time(begun, self.session_for(lane)).await??;
        self.running(lane).update(|count| count + 1);
        let ended = self.in_time(begun, catching(call(&session))).await;
        self.running(lane).update(|count| count - 1);
        let result = match ended {
            Ok(Ok(result)) => result,
            Ok(Err(error)) | Err(error) => {
                let connections = Rc::clone(self);
                spawn_local(async move {
                    abandon(&connections, session).await;
                    drop(place);
                });
                return Err(error);
            }
        };
        if session.has_cancelled_wait() {
            // The wait for the synchronous standby was cancelled. The server has reported success, but a
            // failover could still undo the call, so turn that into an error.
            return result.and(Err(Error::NotReplicated));
        }
        // Discard the session if its server is unavailable or has become read-only. A failover may demote the
        // old primary without closing its connections.
        let is_useless = |error: &Error| {
            error.is_unavailable() || error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION)
        };
        if session.is_reusable() && !result.as_ref().is_err_and(is_useless) {
            self.idle.borrow_mut().push((session, Instant::now()));
        }
        result
    }

    /// Takes an idle session or opens a new one. If this also returns the `reserve` guard, the caller must
    /// hold it until the session is back in the pool.
    async fn session_for(&self, lane: Lane) -> Result<(Session, Option<MutexGuard<'_, ()>>), Error> {
        let reserve = self.reserve.try_lock().ok().filter(|_| lane == Lane::Ending);
        if let Some(session) = self.take_idle(reserve.as_ref()) {
            return Ok((session, reserve));
        }
        match self.open().await {
            Ok(session) => Ok((session, reserve)),
            // We cannot open a session, and another commit or rollback has the reserved one. Queue for it
            // rather than fail. Otherwise a stream of rollbacks for failed prepares could take it before
            // every retry of a commit.
            Err(error) if lane == Lane::Ending && reserve.is_none() => {
                let reserve = self.reserve.lock().await;
                let session = self.take_idle(Some(&reserve)).ok_or(error)?;
                Ok((session, Some(reserve)))
            }
            Err(error) if lane == Lane::Work && self.can_lend_reserve() => {
                self.close_unused();
                let (session, _) = self.idle.borrow_mut().pop().ok_or(error)?;
                Ok((session, None))
            }
            Err(error) => Err(error),
        }
    }

    /// Whether work may take the reserved session, because no commit can need it before that work has ended.
    fn can_lend_reserve(&self) -> bool {
        self.running(Lane::Work).get() == 0 && self.branches.is_empty()
    }

    const fn running(&self, lane: Lane) -> &Cell<usize> {
        &self.running[lane as usize]
    }

    /// Takes the newest idle session that the caller may use. The very newest is reserved for commits and
    /// rollbacks, so it is skipped unless the caller holds `reserve`, or such a call already has a session.
    fn take_idle(&self, reserve: Option<&MutexGuard<'_, ()>>) -> Option<Session> {
        self.close_unused();
        let reserved = usize::from(reserve.is_none() && self.running(Lane::Ending).get() == 0);
        let mut idle = self.idle.borrow_mut();
        let at = idle.len().checked_sub(1 + reserved)?;
        let (session, _) = idle.remove(at);
        Some(session)
    }

    /// Awaits `part`, one stage of a call that started at `begun`. Fails if the timeout for the whole call
    /// expires first.
    async fn in_time<T>(&self, begun: Instant, part: impl Future<Output = T>) -> Result<T, Error> {
        let remaining = self.timeout.saturating_sub(begun.elapsed());
        tokio::time::timeout(remaining, part).await.map_err(|_| Error::Timeout(self.timeout))
    }

    /// Closes the sessions that have been idle for longer than the call timeout. Otherwise a coordinator
    /// replica that has lost the leadership would keep connections that the new leader needs. Also, if a
    /// server stops responding, each old session would waste another call's timeout.
    fn close_unused(&self) {
        self.idle
            .borrow_mut()
            .retain(|(session, since)| !session.client.is_closed() && since.elapsed() < self.timeout);
    }

    async fn open(&self) -> Result<Session, Error> {
        let session = (self.connect)().await?;
        let check = async || require_own_sessions(&session.client, &(self.connect)().await?.client).await;
        self.has_own_sessions.get_or_try_init(check).await?;
        session.configure(&self.commit_level).await
    }
}

/// Turns a panic into an error.
async fn catching<T>(call: impl Future<Output = T>) -> Result<T, Error> {
    let mut call = pin!(call);
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| call.as_mut().poll(cx))) {
        Ok(polled) => polled.map(Ok),
        Err(_) => Poll::Ready(Err(Error::Interrupted)),
    })
    .await
}

/// The future result of a call that is already submitted. It works with any executor. Dropping it does not cancel the
/// call, but dropping the database does.
#[derive(Debug)]
#[must_use = "the call may fail"]
pub struct Call<T>(oneshot::Receiver<Result<T, Error>>);

impl<T> Call<T> {
    /// Blocks until the call has ended.
    ///
    /// # Errors
    /// The error of the call.
    pub fn wait(mut self) -> Result<T, Error> {
        // Park the thread ourselves. tokio's `blocking_recv` panics inside a runtime, and programs may well
        // call `Postgres::connect` from async code.
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        loop {
            match Pin::new(&mut self).poll(&mut Context::from_waker(&waker)) {
                Poll::Ready(result) => return result,
                Poll::Pending => thread::park(),
            }
        }
    }
}

impl<T> Future for Call<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx).map(|result| result.unwrap_or(Err(Error::Interrupted)))
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
