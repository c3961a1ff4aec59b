//! The connections of one database, on a thread of their own. So callers need no particular runtime.
//!
//! A full server admits no further session. If work had all of ours, it could wait for a lock whose commit finds none. So one
//! session is reserved for commits and rollbacks: unless one of them runs, work leaves the newest idle session alone.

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
use crate::server::require_own_sessions;
use crate::session::Session;
use crate::{Error, Options, hosts};

/// Work may wait for locks that only the end of a prepared transaction releases, so each has its own connections.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    Work,
    Ending,
}

type Job = Box<dyn FnOnce(Rc<Connections>) + Send>;
type Connect = Box<dyn Fn() -> Pin<Box<dyn Future<Output = Result<Session, Error>>>>>;
type Cancel = Box<dyn Fn(CancelToken) -> Pin<Box<dyn Future<Output = ()>>>>;

/// Dropping it ends the thread, and closes the connections.
pub(crate) struct Pool(mpsc::UnboundedSender<Job>);

pub(crate) struct Connections {
    pub(crate) connect: Connect,
    pub(crate) cancel: Cancel,
    /// Admits one connection beside the lanes, which ends abandoned sessions.
    pub(crate) terminating: Mutex<()>,
    /// Set once it is known that no pooler shares the sessions.
    has_own_sessions: OnceCell<()>,
    /// Each with the end of its last call.
    idle: RefCell<Vec<(Session, Instant)>>,
    /// The calls of [`Lane::Ending`] that have a session.
    endings: Cell<usize>,
    /// The right to the reserved session.
    reserve: Mutex<()>,
    lanes: [Arc<Semaphore>; 2],
    /// Ordinary transactions may wait for locks, so they leave a quarter of the connections for work to prepares.
    ordinary: Semaphore,
    pub(crate) timeout: Duration,
}

impl Pool {
    pub(crate) fn start(
        options: Options,
        tls: impl MakeTlsConnect<Socket, Stream: 'static> + Clone + Send + 'static,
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
                idle: RefCell::default(),
                endings: Cell::new(0),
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

    /// Runs `call` on a connection. It must leave no transaction open.
    pub(crate) fn call<T: Send + 'static>(
        &self,
        lane: Lane,
        call: impl AsyncFnOnce(&Session) -> Result<T, Error> + Send + 'static,
    ) -> Call<T> {
        self.submit(async move |connections| connections.run(lane, Instant::now(), call).await)
    }

    /// As [`call`](Self::call), for an ordinary transaction.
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
        // The thread lives as long as the sender.
        let _ = self.0.send(Box::new(move |shared| {
            spawn_local(async move {
                let _ = reply.send(job(&shared).await);
            });
        }));
        Call(result)
    }
}

impl Connections {
    /// After a timeout or a panic the session is abandoned, so its state never reaches another call.
    async fn run<T>(
        self: &Rc<Self>,
        lane: Lane,
        begun: Instant,
        call: impl AsyncFnOnce(&Session) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let place = self.in_time(begun, Arc::clone(&self.lanes[lane as usize]).acquire_owned()).await?;
        let (session, _reserve) = self.in_time(begun, self.session_for(lane)).await??;
        let own_endings = usize::from(lane == Lane::Ending);
        self.endings.update(|count| count + own_endings);
        let ended = self.in_time(begun, catching(call(&session))).await;
        self.endings.update(|count| count - own_endings);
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
            // The server has reported success, but a failover could undo it.
            return result.and(Err(Error::NotReplicated));
        }
        // A failover may make the earlier primary read-only without closing its connections.
        let is_useless = |error: &Error| {
            error.is_unavailable() || error.code() == Some(&SqlState::READ_ONLY_SQL_TRANSACTION)
        };
        if session.is_reusable() && !result.as_ref().is_err_and(is_useless) {
            self.idle.borrow_mut().push((session, Instant::now()));
        }
        result
    }

    /// An idle session, or a new one. The caller holds the guard, if any, until it has returned that session.
    async fn session_for(&self, lane: Lane) -> Result<(Session, Option<MutexGuard<'_, ()>>), Error> {
        let reserve = self.reserve.try_lock().ok().filter(|_| lane == Lane::Ending);
        if let Some(session) = self.take_idle(reserve.as_ref()) {
            return Ok((session, reserve));
        }
        match self.open().await {
            Ok(session) => Ok((session, reserve)),
            // Without a queue, the rollbacks of refused prepares could take the session before each attempt of a commit.
            Err(error) if lane == Lane::Ending && reserve.is_none() => {
                let reserve = self.reserve.lock().await;
                let session = self.take_idle(Some(&reserve)).ok_or(error)?;
                Ok((session, Some(reserve)))
            }
            Err(error) => Err(error),
        }
    }

    /// The newest idle session that the caller may use.
    fn take_idle(&self, reserve: Option<&MutexGuard<'_, ()>>) -> Option<Session> {
        self.close_unused();
        let reserved = usize::from(reserve.is_none() && self.endings.get() == 0);
        let mut idle = self.idle.borrow_mut();
        let at = idle.len().checked_sub(1 + reserved)?;
        let (session, _) = idle.remove(at);
        Some(session)
    }

    /// Limits a part of the call that has `begun` at this time.
    async fn in_time<T>(&self, begun: Instant, part: impl Future<Output = T>) -> Result<T, Error> {
        let remaining = self.timeout.saturating_sub(begun.elapsed());
        tokio::time::timeout(remaining, part).await.map_err(|_| Error::Timeout(self.timeout))
    }

    /// Closes the sessions that were idle for the timeout of a call. A replica that no longer leads would otherwise retain the
    /// connections that its successor needs. And once a server is silent, each of its sessions would cost one more call.
    fn close_unused(&self) {
        self.idle
            .borrow_mut()
            .retain(|(session, since)| !session.client.is_closed() && since.elapsed() < self.timeout);
    }

    async fn open(&self) -> Result<Session, Error> {
        let session = (self.connect)().await?;
        let check = async || require_own_sessions(&session.client, &(self.connect)().await?.client).await;
        self.has_own_sessions.get_or_try_init(check).await?;
        session.configure().await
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
        // tokio's blocking receive would panic in asynchronous code, where programs may connect.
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
