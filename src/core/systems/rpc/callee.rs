//! The server side of RPC. It keeps a session for each incarnation (*run*) of a caller, runs each call at
//! most once, and keeps the answer for retries until the caller acknowledges it.
//!
//! A call is *over* once the caller has reported, by leaving it out of a `Progress` message, that it no
//! longer waits for the answer.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::{CallError, CallId, Cause, Config, Message, Notice, RpcNode, RunId, SessionId, Timer, Usage};
use crate::Payload;
use crate::id::NodeId;
use crate::machine::Context;
use crate::shared::Shared;
use crate::time::{Delay, Time};

/// We cannot tell which of two `RunId`s of a caller is newer. If we kept only one session per caller, a
/// delayed `Open` from before its restart would replace the session that it is using now.
const SESSIONS_PER_CALLER: usize = 2;
/// A caller with calls in flight sends a message every `retry_interval`. After this many intervals of silence
/// we assume that it has left, and may evict it to make space for a new caller.
const DEPARTED_INTERVALS: u32 = 10;
/// One in this many of the `max_running` slots is reserved for callers that have few calls running, so that
/// one busy caller cannot starve the others.
const RESERVED_SHARE: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Callee<P> {
    #[cfg_attr(feature = "check", permute(skip))]
    config: Shared<Config>,
    next: SessionId,
    /// The sessions of each caller, the oldest first.
    callers: BTreeMap<NodeId, Vec<Session<P>>>,
    /// The calls that we have passed to the application, and that it has not replied to yet. A call stays
    /// here even if its session is dropped, so that it still counts against `max_running`.
    running: BTreeSet<(NodeId, CallId)>,
}

/// The calls that one incarnation of one caller has made to us.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
struct Session<P> {
    id: SessionId,
    /// The caller no longer waits for any call below this id, except for those in `open`. Once a call is over
    /// it must stay over: we have dropped its entry in `calls`, so a delayed copy would run again.
    horizon: CallId,
    /// The calls below `horizon` that the caller still waits for, as ascending sequence numbers. There are at
    /// most `max_calls`.
    open: Vec<u64>,
    /// The calls that have arrived and that the caller may still be waiting for, by sequence number. This is
    /// how we recognise a retry.
    calls: BTreeMap<u64, Stage<P>>,
    /// The time since the caller's last message. Each sweep adds `retry_interval` instead of reading the
    /// clock, so that sessions don't expire just because our own process was paused.
    silence: Duration,
}

/// The state of a call at the callee: its handler is running, or we hold its result for retries.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
enum Stage<P> {
    Running { deadline: Time },
    Done(Result<P, CallError>),
}

impl<P> Callee<P> {
    pub(super) const fn new(config: Shared<Config>, run: RunId) -> Self {
        Self {
            config,
            next: SessionId { run, number: 0 },
            callers: BTreeMap::new(),
            running: BTreeSet::new(),
        }
    }

    pub(super) fn usage(&self) -> Usage {
        let sessions = || self.callers.values().flatten();
        Usage {
            open: 0,
            running: self.running.len(),
            retained: sessions().map(|session| session.calls.len()).sum(),
            sessions: sessions().count(),
            sessions_opened: self.next.number,
        }
    }

    pub(super) fn check(&self, run: RunId) -> Result<(), &'static str> {
        self.config.validate().map_err(|_| "the configuration is invalid")?;
        let Config { max_calls, max_running, max_peers, .. } = *self.config;
        let is_valid = |session: &Session<P>| {
            session.open.len() <= max_calls
                && session.open.is_sorted()
                && session.calls.range(session.horizon.sequence..).count() <= max_calls.saturating_mul(2)
                && !session.calls.keys().any(|sequence| session.is_over(*sequence))
        };
        let holds = self.next.run == run
            && self.running.len() <= max_running
            && self.callers.len() <= max_peers
            && self.callers.values().all(|all| all.len() <= SESSIONS_PER_CALLER && all.iter().all(is_valid));
        if holds { Ok(()) } else { Err("the sessions are inconsistent, or exceed a limit") }
    }
}

impl<P: Payload> Callee<P> {
    pub(super) fn open(&mut self, from: NodeId, nonce: CallId, cx: &mut impl Context<RpcNode<P>>) {
        let is_full = self.callers.len() >= self.config.max_peers && !self.callers.contains_key(&from);
        if (is_full && !self.forget_departed_caller()) || self.next.number == u64::MAX {
            return cx.send(from, Message::Opened { nonce, session: None });
        }
        if self.callers.is_empty() {
            cx.set_timer(Timer::Sweep, Delay::exactly(self.config.retry_interval));
        }
        let sessions = self.callers.entry(from).or_default();
        if let Some(session) = sessions.iter_mut().find(|session| session.horizon.run == nonce.run) {
            session.silence = Duration::ZERO;
            return cx.send(from, Message::Opened { nonce, session: Some(session.id) });
        }
        if sessions.len() >= SESSIONS_PER_CALLER
            && let Some((idlest, _)) = sessions.iter().enumerate().min_by_key(|(_, it)| Reverse(it.silence))
        {
            sessions.remove(idlest).release(from, |_| true, cx);
        }
        let (id, horizon) = (self.next, CallId { sequence: 0, ..nonce });
        self.next.number = id.number.saturating_add(1);
        sessions.push(Session {
            id,
            horizon,
            open: Vec::new(),
            calls: BTreeMap::new(),
            silence: Duration::ZERO,
        });
        cx.send(from, Message::Opened { nonce, session: Some(id) });
    }

    /// Makes space for a new caller by evicting one that has been silent for `DEPARTED_INTERVALS` and has no
    /// call running. Returns whether there was one.
    fn forget_departed_caller(&mut self) -> bool {
        let min_silence = self.config.retry_interval.saturating_mul(DEPARTED_INTERVALS);
        let departed = self.callers.iter().filter_map(|(caller, sessions)| {
            let silence = sessions.iter().map(|session| session.silence).min()?;
            let stages = || sessions.iter().flat_map(|session| session.calls.values());
            let has_left = silence >= min_silence && stages().all(|stage| matches!(stage, Stage::Done(_)));
            // Prefer a caller that has acknowledged all its answers, since evicting it loses nothing. Among
            // equals, take the one that has been silent longest.
            has_left.then(|| ((stages().next().is_none(), silence), *caller))
        });
        let Some((_, caller)) = departed.max() else { return false };
        self.callers.remove(&caller);
        true
    }

    pub(super) fn call(
        &mut self,
        (from, id): (NodeId, SessionId),
        call: CallId,
        time_left: Duration,
        request: P,
        cx: &mut impl Context<RpcNode<P>>,
    ) {
        let is_busy = !self.has_place_for(from);
        let Some(session) = resume(&mut self.callers, (from, id), call.run, cx) else { return };
        match session.calls.get(&call.sequence) {
            Some(Stage::Done(result)) => {
                return cx.send(from, Message::Answer { call, result: result.clone() });
            }
            Some(Stage::Running { .. }) => return,
            None if session.is_over(call.sequence) => return,
            None => {}
        }
        // If the session's table is full, drop the call as if the network had lost it, and let the caller
        // resend it. We must not reply `NotRun` without recording that, because another copy of the call
        // could run later. Calls below `horizon` are exempt, so the caller's oldest calls always get through.
        if call >= session.horizon && session.calls.len() >= self.config.max_calls.saturating_mul(2) {
            return;
        }
        if let Some(cause) = self.config.admit(&request).err().or(is_busy.then_some(Cause::CalleeBusy)) {
            let result = Err(CallError::NotRun(cause));
            session.calls.insert(call.sequence, Stage::Done(result.clone()));
            return cx.send(from, Message::Answer { call, result });
        }
        let deadline = cx.now().after(time_left);
        session.calls.insert(call.sequence, Stage::Running { deadline });
        self.running.insert((from, call));
        cx.notify(Notice::Called { from, call, deadline, request });
    }

    /// Whether we may start another call from `caller`. When only the reserved slots are left, a caller gets
    /// one only if it has fewer calls running than there are free slots. Running calls cannot be preempted,
    /// so we hold these slots back before any other caller needs them.
    fn has_place_for(&self, caller: NodeId) -> bool {
        let free = self.config.max_running.saturating_sub(self.running.len());
        let has_others = self.callers.len() > 1;
        let reserved = (self.config.max_running / RESERVED_SHARE).max(usize::from(has_others));
        if free > reserved {
            return true;
        }
        let first = (caller, CallId { run: RunId(0), sequence: 0 });
        let held = self.running.range(first..).take_while(|(owner, _)| *owner == caller);
        held.take(free).count() < free
    }

    pub(super) fn reply(
        &mut self,
        to: NodeId,
        call: CallId,
        result: Result<P, CallError>,
        cx: &mut impl Context<RpcNode<P>>,
    ) {
        self.running.remove(&(to, call));
        let session =
            self.callers.get_mut(&to).and_then(|all| all.iter_mut().find(|it| it.horizon.run == call.run));
        let Some(stage @ Stage::Running { .. }) = session.and_then(|it| it.calls.get_mut(&call.sequence))
        else {
            return;
        };
        let result = result.and_then(|answer| {
            super::check_payload(&self.config, call, &answer, cx)
                .map(|()| answer)
                .map_err(CallError::MayHaveRun)
        });
        *stage = Stage::Done(result.clone());
        cx.send(to, Message::Answer { call, result });
    }

    pub(super) fn progress(
        &mut self,
        (from, id): (NodeId, SessionId),
        mut next: CallId,
        mut open: Vec<u64>,
        is_probe: bool,
        cx: &mut impl Context<RpcNode<P>>,
    ) {
        if !open.iter().chain([&next.sequence]).is_sorted_by(|a, b| a < b) {
            return cx.notify(Notice::Rejected { from });
        }
        let Some(session) = resume(&mut self.callers, (from, id), next.run, cx) else { return };
        // If the list is longer than we want to store, truncate it and lower `next` to the first call that we
        // cut off. What remains is still true; it only says less.
        if let Some(first_omitted) = open.get(self.config.max_calls) {
            next.sequence = *first_omitted;
            open.truncate(self.config.max_calls);
            open.shrink_to_fit();
        }
        // `Progress` messages may arrive out of order, and an older one must not revive calls that are over.
        // A message is newer if it has a higher `next`, or the same `next` and fewer open calls.
        if (next, Reverse(open.len())) > (session.horizon, Reverse(session.open.len())) {
            session.release(from, |sequence| is_over(sequence, next, &open), cx);
            (session.horizon, session.open) = (next, open);
        }
        if is_probe {
            let is_stalled = |call: &u64| !matches!(session.calls.get(call), Some(Stage::Running { .. }));
            let calls = session.open.iter().copied().filter(is_stalled).collect();
            cx.send(from, Message::Resend { session: id, calls });
        }
    }

    /// Abandons the calls whose deadline has passed, and forgets the sessions of silent callers.
    pub(super) fn sweep(&mut self, cx: &mut impl Context<RpcNode<P>>) {
        let Config { retry_interval, session_timeout, .. } = *self.config;
        self.callers.retain(|from, sessions| {
            sessions.retain_mut(|session| {
                let is_expired = session.silence >= session_timeout;
                session.silence = session.silence.saturating_add(retry_interval);
                if is_expired {
                    session.release(*from, |_| true, cx);
                }
                session.time_out(*from, cx);
                !is_expired
            });
            !sessions.is_empty()
        });
        if !self.callers.is_empty() {
            cx.set_timer(Timer::Sweep, Delay::exactly(retry_interval));
        }
    }
}

/// Looks up the session that a message from incarnation `run` of the caller refers to, and resets its
/// silence. If we don't have it, replies with `SessionLost` and returns `None`.
fn resume<'a, P: Payload>(
    callers: &'a mut BTreeMap<NodeId, Vec<Session<P>>>,
    (from, id): (NodeId, SessionId),
    run: RunId,
    cx: &mut impl Context<RpcNode<P>>,
) -> Option<&'a mut Session<P>> {
    let mut sessions = callers.get_mut(&from).into_iter().flatten();
    let Some(session) = sessions.find(|session| session.id == id && session.horizon.run == run) else {
        cx.send(from, Message::SessionLost { session: id });
        return None;
    };
    session.silence = Duration::ZERO;
    Some(session)
}

fn is_over(sequence: u64, horizon: CallId, open: &[u64]) -> bool {
    sequence < horizon.sequence && open.binary_search(&sequence).is_err()
}

impl<P> Session<P> {
    fn is_over(&self, sequence: u64) -> bool {
        is_over(sequence, self.horizon, &self.open)
    }
}

impl<P: Payload> Session<P> {
    /// Forgets the calls that `is_released` selects. For those whose handler is still running, tells the
    /// application that the answer is no longer needed.
    fn release(
        &mut self,
        from: NodeId,
        is_released: impl Fn(u64) -> bool,
        cx: &mut impl Context<RpcNode<P>>,
    ) {
        self.calls.retain(|&sequence, stage| {
            let is_released = is_released(sequence);
            if is_released && matches!(stage, Stage::Running { .. }) {
                cx.notify(Notice::Abandoned { from, call: CallId { sequence, ..self.horizon } });
            }
            !is_released
        });
    }

    /// Abandons the running calls whose deadline has passed. They stay in the table as timed out, because the
    /// caller's clock may be slower than ours, and a retry must not run the handler again.
    fn time_out(&mut self, from: NodeId, cx: &mut impl Context<RpcNode<P>>) {
        for (&sequence, stage) in &mut self.calls {
            if matches!(stage, Stage::Running { deadline } if *deadline <= cx.now()) {
                *stage = Stage::Done(Err(CallError::MayHaveRun(Cause::TimedOut)));
                cx.notify(Notice::Abandoned { from, call: CallId { sequence, ..self.horizon } });
            }
        }
    }
}
