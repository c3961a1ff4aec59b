//! The result of one request, for asynchronous and for blocking code.

use core::any::Any;
use core::fmt;
use core::pin::Pin;
use core::task::{Context, Poll};
use core::time::Duration;

use super::erased::AnyValue;
use crate::driver::adapter::reply;
use crate::driver::event_loop::drain::Ticket;
use crate::raft::Index;
use crate::replicated::Error;

/// The future result of a request that is already submitted. It works with any executor.
///
/// For pipelining, submit many requests first, and wait for their replies later. Dropping a reply does not cancel its request.
/// Each request ends, at the latest when it [times out](crate::replicated::Config::request_timeout) or its node stops.
/// Only [wake-ups](super::Service::applied_after) have no timeout.
#[must_use = "the request may fail"]
pub struct Reply<T> {
    untyped: Untyped,
    convert: Convert<T>,
}

/// Downcasts a result to its real type, on the caller's thread. Returns `None` if it has a different type.
type Convert<T> = fn(Value) -> Option<Result<T, Error>>;

/// A reply without the type of its result, so that its methods are compiled once and not for each type.
pub(super) struct Untyped(reply::ReplyFuture<Value, Error>);

/// The sending end of a [`Reply`].
pub(super) type Promise = reply::Promise<Value, Error>;

/// The result of any request.
pub(super) enum Value {
    /// The result of `applied_after`. It has its own variant to avoid an allocation.
    Index(Index),
    Boxed(AnyValue),
}

impl Value {
    pub(super) fn new(value: impl Any + Send) -> Self {
        Self::Boxed(Box::new(value))
    }

    pub(super) fn downcast<T: Any>(self) -> Option<T> {
        match self {
            Self::Index(index) => (&mut Some(index) as &mut dyn Any).downcast_mut::<Option<T>>()?.take(),
            Self::Boxed(value) => value.downcast().ok().map(|value| *value),
        }
    }
}

impl Untyped {
    /// Creates a promise and its reply. With a `ticket`, a clean stop waits for the request. If `is_change`
    /// is also set, `join` reports the request if the stop leaves it unfinished and the caller has dropped
    /// the reply.
    pub(super) fn new(ticket: Option<Ticket>, is_change: bool) -> (Promise, Self) {
        let is_unfinished = |error: &Error| error.is_transient() || matches!(error, Error::Unknown(_));
        let (promise, reply) = match ticket {
            Some(ticket) if is_change => reply::ReplyFuture::reported(ticket, is_unfinished),
            Some(ticket) => reply::ReplyFuture::awaited(ticket),
            None => reply::ReplyFuture::new(),
        };
        (promise, Self(reply))
    }

    pub(super) fn ready(result: Result<Value, Error>) -> Self {
        Self(reply::ReplyFuture::ready(result))
    }

    /// The reply to a request whose result is a `T`.
    pub(super) fn typed<T: Any>(self) -> Reply<T> {
        self.converted(|value| value.downcast().map(Ok))
    }

    pub(super) const fn converted<T>(self, convert: Convert<T>) -> Reply<T> {
        Reply { untyped: self, convert }
    }

    fn wait(self) -> Result<Value, Error> {
        self.0.wait()
    }

    fn wait_timeout(self, timeout: Duration) -> Result<Result<Value, Error>, Self> {
        self.0.wait_timeout(timeout).map_err(Self)
    }

    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Value, Error>> {
        Pin::new(&mut self.0).poll(cx)
    }
}

/// Converts a result to its real type. That cannot fail, because only a [`Service`](super::Service) of the
/// same state machine can reach a node, and the router checks that each notice is of the kind that its
/// request expects.
fn expect_type<T>(result: Result<Value, Error>, convert: Convert<T>) -> Result<T, Error> {
    result.and_then(|value| convert(value).expect("a result has the type that its request names"))
}

impl<T> Reply<T> {
    /// Blocks until the request has ended. In asynchronous code use `.await`: the node may need this thread.
    ///
    /// # Errors
    /// Whether the request may have taken effect, and the cause.
    pub fn wait(self) -> Result<T, Error> {
        expect_type(self.untyped.wait(), self.convert)
    }

    /// As [`wait`](Self::wait), at most for `timeout`, which may be zero.
    ///
    /// # Errors
    /// The reply itself, if the request is still pending.
    pub fn wait_timeout(self, timeout: Duration) -> Result<Result<T, Error>, Self> {
        match self.untyped.wait_timeout(timeout) {
            Ok(result) => Ok(expect_type(result, self.convert)),
            Err(untyped) => Err(untyped.converted(self.convert)),
        }
    }
}

impl<T> Future for Reply<T> {
    type Output = Result<T, Error>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.untyped.poll(cx).map(|result| expect_type(result, self.convert))
    }
}

impl<T> fmt::Debug for Reply<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reply").finish_non_exhaustive()
    }
}
