//! The client side of RPC. It tracks each call until it has an answer or its deadline passes, and resends
//! calls that were lost. `rpc.rs` explains sessions, probes and barriers.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::contact::Contact;
use super::{CallError, CallId, Cause, Config, Message, Notice, RpcNode, RunId, SessionId, Timer};
use crate::Payload;
use crate::id::{NodeId, RequestId};
use crate::machine::Context;
use crate::machine::room::{number_bytes, payload_room};
use crate::shared::Shared;
use crate::time::{Delay, Time};

/// A `Progress` message acknowledges answers by listing all calls that are still open, so it grows with their
/// number. We send one once the finished calls exceed an eighth of the open ones, which keeps the cost per
/// call constant.
const OPEN_PER_ACKNOWLEDGED: usize = 8;
/// A sequence number that no call has. An `Open` whose nonce has it is a barrier (see
/// `Link::awaits_barrier`), not a request for a new session.
const BARRIER: u64 = u64::MAX;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub(super) struct Caller<P> {
    #[cfg_attr(feature = "check", permute(skip))]
    config: Shared<Config>,
    next: CallId,
    links: BTreeMap<NodeId, Link<P>>,
    /// When `Timer::Deadline` will fire, if it is set. No open call has an earlier deadline.
    alarm: Option<Time>,
}

/// Our session with one callee, and our open calls to it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
struct Link<P> {
    /// `None` until the callee has answered our `Open`. Every call in `calls` that was sent was sent in this
    /// session. We never resend a call in another session, where the callee could run it again.
    session: Option<SessionId>,
    /// The nonce of our latest `Open`, which the reply must echo. Once we have a session, its sequence number
    /// says whether we are waiting for a [barrier](Self::awaits_barrier).
    nonce: CallId,
    /// The calls that have not finished, by sequence number.
    calls: BTreeMap<u64, Outgoing<P>>,
    /// How many answers we have received since we last sent a `Progress` to acknowledge them.
    unreported: usize,
    #[cfg_attr(feature = "serde", serde(rename = "silence"))]
    contact: Contact,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
struct Outgoing<P> {
    id: RequestId,
    deadline: Time,
    request: P,
    was_sent: bool,
}

impl<P> Caller<P> {
    pub(super) const fn new(config: Shared<Config>, run: RunId) -> Self {
        Self { config, next: CallId { run, sequence: 0 }, links: BTreeMap::new(), alarm: None }
    }

    pub(super) fn open_calls(&self) -> usize {
        self.links.values().map(|link| link.calls.len()).sum()
    }

    pub(super) fn check(&self, run: RunId) -> Result<(), &'static str> {
        self.config.validate().map_err(|_| "the configuration is invalid")?;
        let is_valid = |link: &Link<P>| {
            link.nonce.run == run
                && link.calls.len() <= self.config.max_calls
                && link.calls.iter().all(|(sequence, call)| {
                    *sequence < self.next.sequence
                        && self.alarm.is_some_and(|alarm| alarm <= call.deadline)
                        && (link.session.is_some() || !call.was_sent)
                })
        };
        let holds = self.next.run == run
            && self.links.len() <= self.config.max_peers
            && self.links.values().all(is_valid);
        if holds { Ok(()) } else { Err("the open calls are inconsistent, or exceed a limit") }
    }
}

impl<P: Payload> Caller<P> {
    pub(super) fn call(
        &mut self,
        id: RequestId,
        to: NodeId,
        deadline: Time,
        request: P,
        cx: &mut impl Context<RpcNode<P>>,
    ) {
        if self.links.len() >= self.config.max_peers && !self.links.contains_key(&to) {
            // We are at `max_peers`. An idle link to a stopping callee lingers for many retry intervals, so
            // drop such links rather than let them block a call to another callee.
            self.links.retain(|_, link| !link.contact.is_stopping() || !link.calls.is_empty());
        }
        if let Err(cause) = self.admit(to, &request, cx) {
            return cx.notify(Notice::Ended { id, result: Err(CallError::NotRun(cause)) });
        }
        let call = self.next;
        self.next.sequence = call.sequence.saturating_add(1);
        if self.links.is_empty() {
            cx.set_timer(Timer::Retry, Delay::exactly(self.config.retry_interval));
        }
        let link = self.links.entry(to).or_insert_with(|| {
            cx.send(to, Message::Open { nonce: call });
            Link { session: None, nonce: call, calls: BTreeMap::new(), unreported: 0, contact: Contact::LIVE }
        });
        let mut outgoing = Outgoing { id, deadline, request, was_sent: false };
        if let Some(session) = link.session.filter(|_| link.contact.is_live()) {
            outgoing.send(to, session, call, cx);
        }
        // While the callee is stopping, new calls are held back. Probe it to learn whether it has restarted
        // (so we can send them) or not (so they fail). One reply settles all held calls, so probe only for
        // the first.
        let is_probe =
            link.contact.is_stopping() && link.calls.values().next_back().is_none_or(|it| it.was_sent);
        link.calls.insert(call.sequence, outgoing);
        if is_probe {
            link.report(to, self.next, is_probe, cx);
        }
        if self.alarm.is_none_or(|alarm| deadline < alarm) {
            self.set_alarm(deadline, cx);
        }
    }

    fn admit(&self, to: NodeId, request: &P, cx: &impl Context<RpcNode<P>>) -> Result<(), Cause> {
        // A `Progress` message must list all open calls to this callee, so we cannot have more than fit in
        // one message.
        let max_listed = payload_room(0, cx) / number_bytes(self.next.sequence);
        let has_room = match self.links.get(&to) {
            Some(link) => link.calls.len() < self.config.max_calls.min(max_listed),
            None => self.links.len() < self.config.max_peers,
        };
        if !has_room || self.next.sequence == u64::MAX {
            return Err(Cause::CallerBusy);
        }
        super::check_payload(&self.config, self.next, request, cx)
    }

    fn set_alarm(&mut self, at: Time, cx: &mut impl Context<RpcNode<P>>) {
        self.alarm = Some(at);
        cx.set_timer(Timer::Deadline, Delay::exactly(at.since(cx.now())));
    }

    pub(super) fn cancel(&mut self, id: RequestId, cx: &mut impl Context<RpcNode<P>>) {
        for (to, link) in &mut self.links {
            if link.fail(Cause::Cancelled, |call| call.id == id, cx) {
                link.report(*to, self.next, false, cx);
            }
        }
    }

    /// Fails the calls whose deadline has passed, tells their callees, and sets the timer for the next
    /// deadline.
    pub(super) fn expire(&mut self, cx: &mut impl Context<RpcNode<P>>) {
        let now = cx.now();
        for (to, link) in &mut self.links {
            if link.fail(Cause::TimedOut, |call| call.deadline <= now, cx) {
                link.report(*to, self.next, false, cx);
            }
        }
        self.alarm = None;
        let calls = self.links.values().flat_map(|link| link.calls.values());
        if let Some(earliest) = calls.map(|call| call.deadline).min() {
            self.set_alarm(earliest, cx);
        }
    }

    /// Runs every `retry_interval`. Probes each callee that we have open calls to, so that lost messages are
    /// detected, and drops the links that are idle and silent.
    pub(super) fn retry(&mut self, cx: &mut impl Context<RpcNode<P>>) {
        self.links.retain(|to, link| {
            link.contact.age();
            let is_waiting = !link.calls.is_empty();
            if is_waiting && (link.session.is_none() || link.awaits_barrier()) {
                cx.send(*to, Message::Open { nonce: link.nonce });
            } else {
                // Send `Progress` even if no call is open, because our last acknowledgement or cancellation
                // may have been lost.
                link.report(*to, self.next, is_waiting, cx);
            }
            is_waiting || !link.contact.is_silent()
        });
        if !self.links.is_empty() {
            cx.set_timer(Timer::Retry, Delay::exactly(self.config.retry_interval));
        }
    }

    pub(super) fn opened(
        &mut self,
        from: NodeId,
        nonce: CallId,
        session: Option<SessionId>,
        cx: &mut impl Context<RpcNode<P>>,
    ) {
        let Some(link) = self.links.get_mut(&from).filter(|link| link.nonce == nonce) else { return };
        if link.session.is_some() {
            return link.pass_barrier(from, self.next, session, cx);
        }
        link.session = session;
        if session.is_some() {
            link.resume(from, self.next, &[], cx);
        } else {
            link.fail(Cause::CalleeBusy, |_| true, cx);
            self.links.remove(&from);
        }
    }

    /// Handles a reply that shows that the callee still has `session`. Resends the `listed` calls, which the
    /// callee is not running, and sends the calls that we have held back.
    pub(super) fn resend(
        &mut self,
        from: NodeId,
        session: SessionId,
        listed: &[u64],
        cx: &mut impl Context<RpcNode<P>>,
    ) {
        let Some(link) = self.links.get_mut(&from).filter(|link| link.session == Some(session)) else {
            return;
        };
        if !listed.is_sorted() {
            return cx.notify(Notice::Rejected { from });
        }
        let lost = if link.awaits_barrier() { &[] } else { listed };
        if link.resume(from, self.next, lost, cx) {
            link.nonce.sequence = BARRIER;
        }
    }

    pub(super) fn answered(
        &mut self,
        from: NodeId,
        call: CallId,
        result: Result<P, CallError>,
        cx: &mut impl Context<RpcNode<P>>,
    ) {
        let Some(link) = self.links.get_mut(&from).filter(|_| call.run == self.next.run) else { return };
        let Some(Outgoing { id, .. }) = link.calls.remove(&call.sequence) else { return };
        if link.session.is_some() && matches!(result, Err(CallError::NotRun(Cause::Stopped))) {
            link.contact = Contact::STOPPING;
        }
        cx.notify(Notice::Ended { id, result });
        link.unreported = link.unreported.saturating_add(1);
        if link.unreported > link.calls.len() / OPEN_PER_ACKNOWLEDGED {
            link.report(from, self.next, false, cx);
        }
        let was_live = link.contact.is_live();
        link.contact.confirm();
        if !was_live && let Some(session) = link.session {
            self.resend(from, session, &[], cx);
        }
    }

    /// Handles the callee's report that it does not know `session`. Calls that we sent in that session fail,
    /// because they may have run and a new session could not deduplicate them. Calls that were never sent
    /// wait for a new session.
    pub(super) fn session_lost(
        &mut self,
        from: NodeId,
        session: SessionId,
        cx: &mut impl Context<RpcNode<P>>,
    ) {
        let Some(link) = self.links.get_mut(&from).filter(|link| link.session == Some(session)) else {
            return;
        };
        link.fail(Cause::SessionLost, |call| call.was_sent, cx);
        if link.calls.is_empty() {
            self.links.remove(&from);
        } else {
            if link.contact.is_stopping() {
                link.contact = Contact::LIVE;
            }
            link.session = None;
            link.nonce = self.next;
            cx.send(from, Message::Open { nonce: link.nonce });
        }
    }
}

impl<P: Payload> Link<P> {
    /// Whether we have resent calls and are waiting for the reply to a barrier (a repeated `Open`). Replies
    /// to earlier probes may still be in flight and list those calls as lost. On a link that preserves order
    /// they arrive before the barrier's reply, so we ignore the lists until then.
    const fn awaits_barrier(&self) -> bool {
        self.nonce.sequence == BARRIER
    }

    /// Called when the callee has confirmed our session. Resends the `lost` calls, and sends those that were
    /// held back, or fails the latter if the callee is stopping. Returns whether there was anything to send.
    fn resume(&mut self, to: NodeId, next: CallId, lost: &[u64], cx: &mut impl Context<RpcNode<P>>) -> bool {
        let Some(session) = self.session else { return false };
        self.contact.confirm();
        if self.contact.is_stopping() {
            self.fail(Cause::Stopped, |call| !call.was_sent, cx);
        }
        let mut has_sent = false;
        for (&sequence, call) in &mut self.calls {
            if !call.was_sent || lost.binary_search(&sequence).is_ok() {
                call.send(to, session, CallId { sequence, ..next }, cx);
                has_sent = true;
            }
        }
        has_sent
    }

    /// Handles an `Opened` that arrives while we already have a session, which is the reply to a barrier.
    ///
    /// A *probe* is a `Progress` that asks the callee which of our calls it has lost. After resending such
    /// calls, we ignore these lists until the callee has answered a *barrier*, a repeated `Open`. Otherwise
    /// the replies to older probes would make us resend the same calls again. `retry` sent the barrier
    /// instead of a probe, so send that probe now.
    fn pass_barrier(
        &mut self,
        to: NodeId,
        next: CallId,
        offered: Option<SessionId>,
        cx: &mut impl Context<RpcNode<P>>,
    ) {
        if !self.awaits_barrier() {
            return;
        }
        self.nonce.sequence = 0;
        // Don't adopt a different session, because the callee could run our calls again in it. If the callee
        // has lost ours, it answers the probe below with `SessionLost`.
        if offered == self.session {
            self.resume(to, next, &[], cx);
        }
        let is_probe = !self.calls.is_empty();
        self.report(to, next, is_probe, cx);
    }

    /// Fails the calls that `is_affected` selects: with `MayHaveRun` if they were sent, and with `NotRun`
    /// otherwise. Returns whether there were any.
    fn fail(
        &mut self,
        cause: Cause,
        is_affected: impl Fn(&Outgoing<P>) -> bool,
        cx: &mut impl Context<RpcNode<P>>,
    ) -> bool {
        let before = self.calls.len();
        self.calls.retain(|_, call| {
            let ends = is_affected(call);
            if ends {
                let error =
                    if call.was_sent { CallError::MayHaveRun(cause) } else { CallError::NotRun(cause) };
                cx.notify(Notice::Ended { id: call.id, result: Err(error) });
            }
            !ends
        });
        self.calls.len() < before
    }

    /// Sends a `Progress` message with our open calls, which acknowledges or cancels all others. With
    /// `is_probe`, the callee replies with the calls that we should resend. Does nothing without a session.
    fn report(&mut self, to: NodeId, next: CallId, is_probe: bool, cx: &mut impl Context<RpcNode<P>>) {
        let Some(session) = self.session else { return };
        self.unreported = 0;
        let open: Vec<u64> = self.calls.keys().copied().collect();
        cx.send(to, Message::Progress { session, next, open, is_probe });
    }
}

impl<P: Payload> Outgoing<P> {
    /// Sends the call, unless its deadline has passed.
    fn send(&mut self, to: NodeId, session: SessionId, call: CallId, cx: &mut impl Context<RpcNode<P>>) {
        let time_left = self.deadline.since(cx.now());
        if !time_left.is_zero() {
            self.was_sent = true;
            cx.send(to, Message::Call { session, call, time_left, request: self.request.clone() });
        }
    }
}
