//! The shipped `Caller`, as a client that is not a member.
//!
//! Its requests are *in transit* until the search delivers them, in any order or never. They survive a cut of their
//! connection, and a restart of the client. A notice reaches the caller only while it is connected to that node, so a
//! cut also loses the replies. The clock of the client jumps over each pause, and otherwise only to a deadline.
//!
//! A world can only choose among requests to its nodes. So each event at the client is a request for the status of
//! node 0, which changes nothing there.

use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::replicated::client::{Action, Caller, CallerConfig};
use quorate::replicated::{Cause, Error, SessionLimits};
use quorate::time::Time;
use quorate_check::spec::ensure;
use serde::{Deserialize, Serialize};

use super::caller::{CLIENT_NUMBERS, CLIENT_VERDICT};
use super::{Increment, Notice, Request};

pub(super) const REMOTE_RESULTS: &str = "the calls of a remote client are linearizable";

const BEGIN: RequestId = RequestId(90);
const CUT: RequestId = RequestId(91);
const DEADLINE: RequestId = RequestId(92);
const RESTART: RequestId = RequestId(93);
/// A cut, after which the client reaches no node before its deadline.
const OUTAGE: RequestId = RequestId(94);
/// Each start of the client has this many request ids. The number is even, so the client begins at node 0.
const IDS_PER_START: u64 = 100;
const TIMEOUT: Duration = Duration::from_secs(3600);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// The calls of the client in order, and how often each of its faults may happen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct RemoteScript {
    pub(super) calls: Vec<RemoteCall>,
    pub(super) cuts: u8,
    pub(super) deadlines: u8,
    pub(super) restarts: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum RemoteCall {
    Write,
    Read,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct RemoteClient {
    /// The faults in it count down.
    script: RemoteScript,
    config: CallerConfig,
    limits: SessionLimits,
    caller: Caller<Increment, (), usize, usize>,
    now: Time,
    node: Option<NodeId>,
    in_transit: Vec<(NodeId, Request)>,
    calls: Vec<Record>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Record {
    /// `None` once the call has ended, or the client has restarted.
    id: Option<RequestId>,
    /// For an open read: the value of the counter when it began.
    least: usize,
    /// Whether a connection was cut while the call was open.
    was_cut: bool,
    verdict: Option<Result<(), Error>>,
}

impl RemoteClient {
    pub(super) fn new(script: &RemoteScript, nodes: usize, limits: SessionLimits) -> Self {
        let mut config = CallerConfig::new(nodes);
        config.silence_timeout = Duration::MAX;
        Self {
            script: script.clone(),
            config,
            // The client never takes its session for idle, so it meets the expiry.
            limits: SessionLimits { timeout_ms: u32::MAX, ..limits },
            caller: start(config, script.restarts),
            now: Time::ZERO,
            node: None,
            in_transit: Vec::new(),
            calls: Vec::new(),
        }
    }

    /// What can happen next at `node`. In the prologue, the calls run one after the other, without a fault.
    pub(super) fn offers(&self, node: NodeId, is_prologue: bool) -> impl Iterator<Item = Request> {
        let RemoteScript { calls, cuts, deadlines, restarts } = &self.script;
        let is_busy = !is_prologue && !self.caller.is_idle();
        let events = [
            (BEGIN, self.calls.len() < calls.len() && (!is_prologue || self.caller.is_idle())),
            (CUT, is_busy && *cuts > 0),
            (DEADLINE, is_busy && *deadlines > 0),
            (OUTAGE, is_busy && *deadlines > 0),
            (RESTART, is_busy && *restarts > 0),
        ];
        let events = events.into_iter().filter(move |(_, may_happen)| *may_happen && node == NodeId(0));
        let in_transit = self.in_transit.iter().filter(move |(to, _)| *to == node);
        events.map(|(id, _)| Request::Status { id }).chain(in_transit.map(|(_, request)| request.clone()))
    }

    pub(super) fn on_request(&mut self, node: NodeId, request: &Request, counter: usize) {
        match *request {
            Request::Status { id: BEGIN } => self.begin(counter),
            Request::Status { id: CUT } => {
                self.script.cuts -= 1;
                self.cut();
            }
            Request::Status { id: id @ (DEADLINE | OUTAGE) } => {
                if id == OUTAGE {
                    self.cut();
                }
                self.script.deadlines -= 1;
                self.now = self.now.after(TIMEOUT);
            }
            Request::Status { id: RESTART } => {
                self.script.restarts -= 1;
                self.caller = start(self.config, self.script.restarts);
                self.node = None;
                self.calls.iter_mut().for_each(|call| call.id = None);
            }
            _ => self.in_transit.retain(|(to, sent)| (*to, sent) != (node, request)),
        }
    }

    fn begin(&mut self, counter: usize) {
        let (id, least) = match self.script.calls[self.calls.len()] {
            RemoteCall::Write => (self.caller.write(command(self.calls.len()), TIMEOUT, self.now), 0),
            RemoteCall::Read => (self.caller.read((), TIMEOUT, self.now), counter),
        };
        self.calls.push(Record { id: Some(id), least, was_cut: false, verdict: None });
    }

    fn cut(&mut self) {
        self.calls.iter_mut().for_each(|call| call.was_cut |= call.id.is_some());
        self.caller.on_closed(Cause::Unreachable, self.now);
    }

    pub(super) fn on_recovered(&mut self, node: NodeId) {
        if self.node == Some(node) {
            self.cut();
        }
    }

    pub(super) fn on_notice(&mut self, node: NodeId, notice: &Notice) {
        if self.node == Some(node) {
            self.caller.on_notice(notice.clone(), self.now);
        }
    }

    /// Carries out the caller's actions, and compares its results with the increments that have run.
    pub(super) fn settle(&mut self, order: &[Increment]) -> Result<(), &'static str> {
        loop {
            match self.caller.poll(self.now) {
                Some(Action::Connect { position }) => {
                    self.node = Some(NodeId(position as u64));
                    self.caller.on_connected(self.limits, self.now);
                }
                Some(Action::Disconnect) => self.node = None,
                Some(Action::Send { request, .. }) => {
                    self.in_transit.extend(self.node.map(|to| (to, request)));
                }
                Some(Action::Done(notice)) => self.on_done(&notice, order)?,
                None => match self.caller.deadline().filter(|at| at.since(self.now) <= LONGEST_PAUSE) {
                    Some(at) => self.now = at,
                    None => break,
                },
            }
        }
        self.calls.iter().enumerate().try_for_each(|(at, call)| {
            let is_refused = matches!(call.verdict, Some(Err(Error::NotApplied(_))));
            ensure(!is_refused || !order.contains(&command(at)), CLIENT_VERDICT)
        })
    }

    fn on_done(&mut self, notice: &Notice, order: &[Increment]) -> Result<(), &'static str> {
        let at = self.calls.iter().position(|call| call.id == notice.request()).ok_or(REMOTE_RESULTS)?;
        let call = &mut self.calls[at];
        let verdict = match *notice {
            Notice::Applied { response, .. } => {
                Ok(ensure(order.get(response.wrapping_sub(1)) == Some(&command(at)), REMOTE_RESULTS)?)
            }
            Notice::Answered { answer, .. } => {
                Ok(ensure((call.least..=order.len()).contains(&answer), REMOTE_RESULTS)?)
            }
            Notice::Failed { error: Error::Unknown(Cause::Acknowledged), .. } => return Err(CLIENT_NUMBERS),
            Notice::Failed { error, .. } => Err(error),
            _ => return Err(REMOTE_RESULTS),
        };
        *call = Record { id: None, least: 0, verdict: Some(verdict), ..*call };
        Ok(())
    }

    /// Whether a write has ended with `verdict` after its connection was cut.
    pub(super) fn has_retried_to(&self, verdict: Result<(), Error>) -> bool {
        let mut calls = self.calls.iter().zip(&self.script.calls);
        calls.any(|(call, kind)| *kind == RemoteCall::Write && call.was_cut && call.verdict == Some(verdict))
    }
}

fn start(config: CallerConfig, restarts_left: u8) -> Caller<Increment, (), usize, usize> {
    Caller::new(config, IDS_PER_START * (1 + u64::from(restarts_left))).expect("a world has a node")
}

fn command(call: usize) -> Increment {
    Increment::Remote(RequestId(call as u64))
}
