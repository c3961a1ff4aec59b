//! Request-response (remote procedure calls, RPC) between nodes, with correlation ids, deadlines, cancellation, and retries
//! that the callee deduplicates: at-most-once execution.
//!
//! # Start here
//! Applications use `driver::rpc`, which has handlers and awaitable calls. [`docs/systems/calls.md`] is the guide.
//!
//! In an event loop of your own, run an [`RpcNode`] with a [`Config`], and a new [`Incarnation`] at each start. It is both caller and
//! callee. A [`Request`] begins, cancels or answers a call. A [`Notice`] asks you to run a handler, or has the result of a call.
//! `Message`, `SessionId` and [`Timer`] are internal: the loop passes them unread.
//!
//! # Example
//! ```
//! use quorate::durable::{Image, Recover};
//! use quorate::id::{NodeId, RequestId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::rpc::{CallError, Cause, Config, RpcNode, Incarnation, Notice, Request, Timer};
//! use quorate::time::Time;
//!
//! let caller = RpcNode::<u64>::recover(Incarnation::new(Config::default(), 0), &Image::default(), 0)?;
//! let id = RequestId(1);
//! let call = Request::Call { id, to: NodeId(2), deadline: Time(1000), request: 7 };
//! let (caller, _) = caller.stepped(Input::Request(call), Time(0), &[]);
//!
//! // The callee has not opened a session by the deadline, so the request has never left.
//! let (_, effects) = caller.stepped(Input::Timer(Timer::Deadline), Time(1000), &[]);
//! let ended = Notice::Ended { id, result: Err(CallError::NotRun(Cause::TimedOut)) };
//! assert!(matches!(&effects[..], [Effect::Notify { notice, .. }] if *notice == ended));
//! # Ok::<(), quorate::durable::RecoverError>(())
//! ```
//!
//! # Promises
//! - A call ends once, by its deadline. No answer reaches another call, also across restarts.
//! - A call runs at most once. After [`CallError::NotRun`] it has not run, and never will.
//! - A call does not start after its cancellation has arrived, even if the cancellation overtook it.
//! - Every table has a limit in the [`Config`]. Only deadlines depend on clocks.
//!
//! # Sessions
//! A callee stores calls in memory, so a restart forgets which ones have run. Therefore the caller first opens a *session*, whose
//! id the callee never issues again, and sends each call in one session only. A callee that does not know the session runs nothing,
//! and the call ends with [`Cause::SessionLost`]. So a callee may forget any session at any time.
//!
//! A caller holds new calls back while the callee is silent, and confirms the session again after an idle period. That costs a
//! round trip, but these calls survive a restart of the callee, and time out as `NotRun`.
//!
//! It also holds them back after an answer of `NotRun(Stopped)`, because the callee may exit at any moment. They end with that error if
//! the callee still confirms the session, and are sent if it has restarted. This lasts for at most 50 retry intervals.
//!
//! # Progress
//! One message, `Message::Progress`, lists the calls that the caller still waits for. All other calls up to
//! that moment are over: the callee releases their answers, abandons their handlers, and ignores their late
//! copies. The list is both acknowledgement and cancellation, needs no tombstones, and a slow call does not
//! delay the release of later ones.
//!
//! The same message drives retries. The callee replies with the listed calls that are not running, and the caller sends those
//! again. So a slow handler or a slow link does not cause large payloads to be repeated.
//!
//! On a slow link many probes are on their way, and the reply to each lists the same lost call. So after it has repeated calls, the
//! caller sends `Message::Open` as a *barrier*, and ignores all lists until the reply arrives. On a link that
//! preserves order, one loss then causes one copy. Reordering can cause further copies, which the callee
//! deduplicates.
//!
//! Sources: Birrell and Nelson, "Implementing Remote Procedure Calls", 1984; Lampson, "Reliable Messages and Connection
//! Establishment", 1993.
//!
//! [`docs/systems/calls.md`]: ../../quorate/manual/calls/index.html

// | file | concern |
// |---|---|
// | `caller.rs` | open calls, deadlines, retries |
// | `contact.rs` | whether a callee is live, silent or stopping |
// | `callee.rs` | sessions, deduplication, retained answers |
// | `message.rs` | ids, messages, requests and notices |
// | `error.rs` | why a call has no answer |
// | `config.rs` | limits and intervals |

mod callee;
mod caller;
mod config;
mod contact;
mod error;
mod message;

use alloc::string::ToString;

use crate::Payload;
use crate::durable::{DurableState, Image, Record, Recover, RecoverError};
use crate::id::CellId;
use crate::machine::room::{payload_bytes, payload_room};
use crate::machine::{Context, Input, InputOf, Machine, Never};
use crate::shared::Shared;
use callee::Callee;
use caller::Caller;

pub use config::{Config, Incarnation};
pub use error::{CallError, Cause};
pub use message::{CallId, Notice, Request, Timer};

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::message::{Message, RunId, SessionId};
}
pub(crate) use hidden::*;

/// The node's only durable state: the `RunId` of its latest incarnation, from which the next restart derives
/// a different one.
const RUN: CellId = CellId(0);

/// One node that makes and serves calls. Requests and answers are payloads `P`. See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct RpcNode<P> {
    caller: Caller<P>,
    callee: Callee<P>,
    run: RunId,
    is_run_persisted: bool,
}

#[cfg(feature = "serde")]
crate::serial::deserialize_checked!(
    RpcNode<P> { caller, callee, run, is_run_persisted } |node| node.check()
);

/// The sizes of a node's tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// Calls of this node that have not ended.
    pub open: usize,
    /// Calls to this node for which the application has not replied, abandoned ones included.
    pub running: usize,
    /// Calls to this node that are retained for deduplication.
    pub retained: usize,
    /// The sessions of callers.
    pub sessions: usize,
    /// The sessions that this run has opened so far.
    pub sessions_opened: u64,
}

impl<P> RpcNode<P> {
    /// The sizes of the tables.
    #[must_use]
    pub fn usage(&self) -> Usage {
        Usage { open: self.caller.open_calls(), ..self.callee.usage() }
    }

    /// Checks the invariants, and the limits of all tables.
    ///
    /// # Errors
    /// The violated invariant.
    pub fn check(&self) -> Result<(), &'static str> {
        self.caller.check(self.run)?;
        self.callee.check(self.run)
    }
}

impl<P: Payload> Machine for RpcNode<P> {
    type Config = Incarnation;
    type Message = Message<P>;
    type Timer = Timer;
    type Request = Request<P>;
    type Cell = RunId;
    type Entry = Never;
    type Notice = Notice<P>;

    fn seed_config(incarnation: &mut Incarnation, seed: u64) {
        incarnation.entropy ^= seed;
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        // Persist our `RunId` before anything else. This machine never uses `send_immediate` or
        // `notify_immediate`, so no call or session id of this incarnation leaves before the record is
        // durable. Otherwise a crash could make us use the same ids again.
        if !core::mem::replace(&mut self.is_run_persisted, true) {
            cx.persist(Record::Put { cell: RUN, value: self.run });
        }
        let Self { caller, callee, .. } = self;
        match input {
            Input::Start | Input::Loaded { .. } => {}
            Input::Request(Request::Call { id, to, deadline, request }) => {
                caller.call(id, to, deadline, request, cx);
            }
            Input::Request(Request::Cancel { id }) => caller.cancel(id, cx),
            Input::Request(Request::Reply { to, call, result }) => callee.reply(to, call, result, cx),
            Input::Timer(Timer::Deadline) => caller.expire(cx),
            Input::Timer(Timer::Retry) => caller.retry(cx),
            Input::Timer(Timer::Sweep) => callee.sweep(cx),
            Input::Message { from, message } => match message {
                Message::Open { nonce } => callee.open(from, nonce, cx),
                Message::Opened { nonce, session } => caller.opened(from, nonce, session, cx),
                Message::Call { session, call, time_left, request } => {
                    callee.call((from, session), call, time_left, request, cx);
                }
                Message::Answer { call, result } => caller.answered(from, call, result, cx),
                Message::Progress { session, next, open, is_probe } => {
                    callee.progress((from, session), next, open, is_probe, cx);
                }
                Message::Resend { session, calls } => caller.resend(from, session, &calls, cx),
                Message::SessionLost { session } => caller.session_lost(from, session, cx),
            },
        }
    }
}

impl<P: Payload> Recover for RpcNode<P> {
    fn recover(
        Incarnation { config, entropy }: Incarnation,
        stored: &(impl DurableState<RunId, Never> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        config.validate().map_err(|error| RecoverError::Config(error.to_string()))?;
        // Derive the new id by adding an odd number to the stored one. Even if `entropy` is the same at every
        // start, that cycles through all 2^64 values before an id repeats.
        let run = RunId(stored.cell(RUN)?.unwrap_or_default().0.wrapping_add(entropy | 1));
        let (caller, callee) = (Caller::new(Shared(config.clone()), run), Callee::new(Shared(config), run));
        Ok(Self { caller, callee, run, is_run_persisted: false })
    }

    fn check_durable_state(&self, image: &Image<RunId, Never>) -> Result<(), &'static str> {
        let is_stored = !self.is_run_persisted || image.get(RUN) == Some(&self.run);
        if is_stored { Ok(()) } else { Err("the id of the run differs") }
    }
}

/// Checks that `payload`, the request or the answer of `call`, can be sent: it fits in a message, is within
/// `max_payload_bytes`, and can be encoded.
fn check_payload<P: Payload>(
    config: &Config,
    call: CallId,
    payload: &P,
    cx: &impl Context<RpcNode<P>>,
) -> Result<(), Cause> {
    let message = || Message::Answer { call, result: Ok(payload.clone()) };
    let room = payload_room(0, cx);
    let bytes = payload_bytes(payload.size_bytes(), &message, cx);
    if bytes > room {
        return Err(Cause::TooLarge {
            bytes: bytes as u64,
            limit: room.min(config.max_payload_bytes) as u64,
        });
    }
    config.admit(payload)?;
    if cx.can_encode(&message) { Ok(()) } else { Err(Cause::Unencodable) }
}
