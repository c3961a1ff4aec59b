//! The serving side: sessions, deduplication of retries, and retained answers.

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

/// Ids of runs have no order. With only one session, a late `Open` of an earlier run would end that of the current run.
const SESSIONS_PER_CALLER: usize = 2;
/// A caller with open calls sends a message in each interval. After this many intervals without one, a new caller may replace it.
const DEPARTED_INTERVALS: u32 = 10;
/// This fraction of `max_running` is reserved for callers with few running calls.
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
    /// The calls for which the application owes a reply. They may outlive their session.
    running: BTreeSet<(NodeId, CallId)>,
}

/// The calls of one run of one caller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
struct Session<P> {
    id: SessionId,
    /// Every call before this one is over, unless it is in `open`. Invariant: a call that is over stays over.
    horizon: CallId,
    /// Ascending sequence numbers, at most `max_calls`.
    open: Vec<u64>,
    /// The calls that have arrived and are not over, by sequence number.
    calls: BTreeMap<u64, Stage<P>>,
    /// The time since the caller's last message. It counts sweeps, so a pause of this node ends no session.
    silence: Duration,
}

/// A call at its callee.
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

    /// Forgets one silent caller without a running call. Returns whether there was one.
    fn forget_departed_caller(&mut self) -> bool {
        let min_silence = self.config.retry_interval.saturating_mul(DEPARTED_INTERVALS);
        let departed = self.callers.iter().filter_map(|(caller, sessions)| {
            let silence = sessions.iter().map(|session| session.silence).min()?;
            let stages = || sessions.iter().flat_map(|session| session.calls.values());
            let has_left = silence >= min_silence && stages().all(|stage| matches!(stage, Stage::Done(_)));
            // A caller that has acknowledged all answers loses nothing, so it goes first.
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
        // Without room the call counts as lost. A refusal that is not retained would be a false `NotRun`: another copy might run.
        // The oldest open calls always have room, so the caller makes progress.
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

    /// Whether another call of `caller` may run. A running call cannot be displaced, so the reserve exists before others ask for it.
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
        // A prefix of a list that is too long is still true.
        if let Some(first_omitted) = open.get(self.config.max_calls) {
            next.sequence = *first_omitted;
            open.truncate(self.config.max_calls);
            open.shrink_to_fit();
        }
        // Of two lists with the same horizon, the shorter one is the later one.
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

/// The session of a message from the caller's `run`. If there is none, informs the caller.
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
    /// Forgets the calls that `is_released` selects, and abandons those of them that run.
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

    /// Abandons late calls. They stay in the table: the caller's clock may be slower, so a retry may follow.
    fn time_out(&mut self, from: NodeId, cx: &mut impl Context<RpcNode<P>>) {
        for (&sequence, stage) in &mut self.calls {
            if matches!(stage, Stage::Running { deadline } if *deadline <= cx.now()) {
                *stage = Stage::Done(Err(CallError::MayHaveRun(Cause::TimedOut)));
                cx.notify(Notice::Abandoned { from, call: CallId { sequence, ..self.horizon } });
            }
        }
    }
}
