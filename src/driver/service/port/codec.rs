//! The only part of a port that depends on the state machine. The rest is compiled once, in this library.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use crate::driver::runtime::OnDrop;
use crate::driver::service::Served;
use crate::driver::service::erased::{AnyValue, Exchange};
use crate::driver::service::reply::Value;
use crate::internal::replicated::client::{MAX_REPLY_BYTES, decode_request, encode_value};
use crate::internal::replicated::{Application, PreparedCommand, Retainable, bytes_of};
use crate::replicated::{Cause, Data, Encoded, Error};
use crate::time::Time;

/// No query runs for a client while this many bytes of its answers are unsent.
const MAX_UNSENT_ANSWER_BYTES: usize = 16 << 20;

#[derive(Clone, Copy)]
pub(super) struct Codec {
    pub(super) application: &'static str,
    /// Encodes the command again, as for a local write.
    pub(super) command: fn(&Encoded) -> Option<PreparedCommand>,
    /// Returns an `Exchange`, for a query of this connection whose caller waits until this time.
    pub(super) query: fn(&Encoded, &Arc<Queries>, Time) -> Option<AnyValue>,
    pub(super) response_bytes: fn(&Value) -> usize,
    pub(super) response: fn(Value) -> Result<Encoded, Error>,
    pub(super) answer: fn(Value) -> Result<Encoded, Error>,
}

impl Codec {
    pub(super) fn of<S: Served<Query: Data, Answer: Data>>() -> Self {
        Self {
            application: S::APPLICATION,
            command: |bytes| decode_request(bytes).map(<S as Application>::prepare),
            query: |bytes, queries, deadline| {
                let measure = |answer: &S::Answer| answer.measure(S::ENCODING) as usize;
                let meter = Some(AnswerMeter { queries: Arc::clone(queries), deadline, measure, bytes: 0 });
                Some(Box::new(Exchange::<S> { query: Some(decode_request(bytes)?), answer: None, meter }))
            },
            response_bytes: |value| {
                let Value::Boxed(value) = value else { return 0 };
                value.downcast_ref::<S::Response>().map_or(0, |it| it.measure(S::ENCODING) as usize)
            },
            // The command has run, so this error must not be one that the client takes for a refusal.
            response: |value| {
                let encoded = value.downcast::<S::Response>().and_then(|it| encode_value(S::ENCODING, &it));
                encoded.filter(fits).ok_or(Error::Unknown(Cause::ResponseNotRetained))
            },
            answer: |value| {
                let answer = value.downcast::<Exchange<S>>().and_then(|exchange| exchange.answer);
                let answer = answer.ok_or(Error::NotApplied(Cause::Full))?;
                let encoded =
                    encode_value(S::ENCODING, &answer).ok_or(Error::NotApplied(Cause::Unreadable))?;
                Some(encoded).filter(fits).ok_or(Error::NotApplied(Cause::AnswerTooLarge))
            },
        }
    }
}

fn fits(result: &Encoded) -> bool {
    bytes_of(result).len() <= MAX_REPLY_BYTES as usize
}

/// What the event loop tells a connection about its queries.
#[derive(Default)]
pub(super) struct Queries {
    unsent_bytes: AtomicUsize,
    /// The deadline of the query that runs now, or 0.
    running_until: AtomicU64,
}

impl Queries {
    /// Whether a query runs whose caller still waits.
    pub(super) fn is_running(&self, now: Time) -> bool {
        now < Time(self.running_until.load(Ordering::Relaxed))
    }
}

/// Counts one answer among the unsent ones of its connection, until it is dropped.
///
/// A query of a few bytes can have an answer of megabytes, and the replica answers all waiting queries in one go. So
/// a limit on the admitted queries would not bound the memory. We check it just before each query runs.
pub(in crate::driver::service) struct AnswerMeter<A> {
    queries: Arc<Queries>,
    deadline: Time,
    measure: fn(&A) -> usize,
    bytes: usize,
}

impl<A> AnswerMeter<A> {
    /// Runs `query`, unless too many answers are unsent.
    pub(in crate::driver::service) fn run(&mut self, query: impl FnOnce() -> A) -> Option<A> {
        let Queries { unsent_bytes, running_until } = &*self.queries;
        running_until.store(self.deadline.0, Ordering::Relaxed);
        let _ends = OnDrop(|| running_until.store(0, Ordering::Relaxed));
        let answer = (unsent_bytes.load(Ordering::Relaxed) < MAX_UNSENT_ANSWER_BYTES).then(query)?;
        self.bytes = (self.measure)(&answer).min(MAX_UNSENT_ANSWER_BYTES);
        unsent_bytes.fetch_add(self.bytes, Ordering::Relaxed);
        Some(answer)
    }
}

impl<A> Drop for AnswerMeter<A> {
    fn drop(&mut self) {
        self.queries.unsent_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
