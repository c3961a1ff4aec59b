//! Checks request forwarding under `on_raft`, between an *origin* (the replica that receives a request) and a
//! leader. Either may crash.
//!
//! Raft is reduced to the one fact that forwarding relies on: after each restart, the leader leads a new
//! term. The origin may believe in any term. Both nodes use the real `Forwarder` and `Deduplicator`.

use quorate::durable::{Record, RecoverError};
use quorate::id::{CellId, NodeId};
use quorate::internal::on_raft::{Attempt, Deduplicator, Expiry, Forwarder, PendingRequest, Target};
use quorate::ledger::Output;
use quorate::machine::{Context, Input, InputOf, Machine, Never};
use quorate::raft::Term;
use quorate::time::Time;
use serde::{Deserialize, Serialize};

use quorate_check::check::{Level, by_level};
use quorate_check::node::ImageOf;
use quorate_check::spec::{Event, Observation, Property, Spec, Waiver, ensure};
use quorate_check::world::{Limits, World};

use crate::support::waivers;

/// The leader never executes a write twice, despite duplicates, retries and restarts.
const ONCE: &str = "a forwarded write runs at most once";
/// A write that the origin reports as not executed (`Expiry::Unsent`) is never executed, before or
/// afterwards.
const REJECTED: &str = "a rejected write never runs";
/// A write that the origin reports as successful has been executed.
const ACKNOWLEDGED: &str = "an acknowledged write has run";

const ORIGIN: NodeId = NodeId(0);
const LEADER: NodeId = NodeId(1);
const STARTS: CellId = CellId(0);
const WRITES: usize = 2;
const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// The origin or the leader.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Relay {
    /// How often this node has started. The origin uses it as its `run` id, and the leader as its term.
    start: u64,
    forwarder: Forwarder<usize>,
    target: Target,
    deduplicator: Deduplicator,
    verdict: Verdict,
}

/// What the leader does with an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Verdict {
    Done,
    Declined,
    /// The leader executes the write, but loses its leadership before it can confirm that.
    Interrupted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) enum Message {
    Ask(Attempt, usize),
    Reply(Attempt, Verdict),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Request {
    Write(usize),
    /// A tick of the origin, which now believes in this term.
    Tick(Term),
    /// A tick after all deadlines.
    Expire,
    /// Changes what the leader does with the following attempts.
    Switch(Verdict),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Notice {
    Ran(usize),
    Acknowledged(usize),
    Rejected(usize),
}

impl Machine for Relay {
    type Config = ();
    type Message = Message;
    type Timer = Never;
    type Request = Request;
    type Cell = u64;
    type Entry = Never;
    type Notice = Notice;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let deadline = Time::ZERO.after(TIMEOUT);
        match input {
            Input::Start => {
                cx.persist(Record::Put { cell: STARTS, value: self.start });
                self.deduplicator.lead(Term(self.start));
            }
            Input::Request(Request::Write(request)) => {
                self.forwarder.submit(PendingRequest { request, is_write: true, bytes: 1, deadline });
            }
            Input::Request(Request::Tick(term)) => {
                self.target.term = term;
                self.tick(Time::ZERO, cx);
            }
            Input::Request(Request::Expire) => self.tick(deadline, cx),
            Input::Request(Request::Switch(verdict)) => self.verdict = verdict,
            Input::Message { from, message } => self.on_message(from, message, cx),
            Input::Loaded { .. } => {}
        }
        while let Some((attempt, pending)) = self.forwarder.next_attempt(self.target) {
            cx.send(LEADER, Message::Ask(attempt, pending.request));
        }
    }
}

impl Relay {
    fn tick(&mut self, now: Time, cx: &mut impl Context<Self>) {
        for (write, expiry) in self.forwarder.tick(Some(self.target), now) {
            if expiry == Expiry::Unsent {
                cx.notify(Notice::Rejected(write));
            }
        }
    }

    fn on_message(&mut self, from: NodeId, message: Message, cx: &mut impl Context<Self>) {
        match message {
            Message::Ask(attempt, write) => {
                if !self.deduplicator.admit(from, attempt) {
                    return;
                }
                if self.verdict != Verdict::Declined {
                    cx.notify(Notice::Ran(write));
                }
                cx.send(from, Message::Reply(attempt, self.verdict));
            }
            Message::Reply(attempt, Verdict::Done) => {
                if let Some(write) = self.forwarder.answered(attempt) {
                    cx.notify(Notice::Acknowledged(write));
                }
            }
            Message::Reply(attempt, Verdict::Declined) => self.forwarder.declined(attempt),
            Message::Reply(attempt, Verdict::Interrupted) => _ = self.forwarder.interrupted(attempt),
        }
    }
}

/// The bounds of the world.
#[derive(Clone, Debug)]
pub(super) struct ForwardingSpec {
    /// The most requests, of all kinds, that the two applications make together.
    max_requests: u8,
}

/// What the applications have done and received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Writes {
    requests: u8,
    submitted: usize,
    has_run: [bool; WRITES],
    is_rejected: [bool; WRITES],
    is_any_acknowledged: bool,
}

waivers::without_symmetry!(Relay, Message, Request, Notice, Writes);

pub(super) fn world(level: Level) -> (ForwardingSpec, Limits) {
    (
        ForwardingSpec { max_requests: by_level(level, 4, 5, 6) },
        Limits::faults(2, by_level(level, 1, 2, 2), 1),
    )
}

impl Spec for ForwardingSpec {
    type Machine = Relay;
    type History = Writes;

    fn nodes(&self) -> usize {
        2
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<Relay, RecoverError> {
        let start = disk.get(STARTS).map_or(1, |last| last + 1);
        Ok(Relay {
            start,
            forwarder: Forwarder::new(node, start),
            target: Target { leader: LEADER, term: Term(1) },
            deduplicator: Deduplicator::default(),
            verdict: Verdict::Done,
        })
    }

    /// Forwarding has no durable state.
    fn check_durable_state(&self, _: &Relay, _: &ImageOf<Self>) -> Result<(), &'static str> {
        Ok(())
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<Request>) {
        let history = world.history();
        let Some(relay) =
            world.node(node).map(|it| &it.machine).filter(|_| history.requests < self.max_requests)
        else {
            return;
        };
        if node != ORIGIN {
            let verdicts = [Verdict::Done, Verdict::Declined, Verdict::Interrupted].into_iter();
            return requests.extend(verdicts.filter(|it| *it != relay.verdict).map(Request::Switch));
        }
        requests.extend((history.submitted < WRITES).then_some(Request::Write(history.submitted)));
        if relay.forwarder.pending() > 0 {
            requests.extend([Request::Tick(Term(1)), Request::Tick(Term(2)), Request::Expire]);
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut Writes) -> Result<(), &'static str> {
        history.requests += u8::from(matches!(seen.event, Event::Requested(_)));
        history.submitted += usize::from(matches!(seen.event, Event::Requested(Request::Write(_))));
        for output in seen.outputs {
            match *output {
                Output::Notify(Notice::Ran(write)) => {
                    ensure(!history.has_run[write], ONCE)?;
                    history.has_run[write] = true;
                }
                Output::Notify(Notice::Acknowledged(write)) => {
                    ensure(history.has_run[write], ACKNOWLEDGED)?;
                    history.is_any_acknowledged = true;
                }
                Output::Notify(Notice::Rejected(write)) => history.is_rejected[write] = true,
                _ => {}
            }
        }
        Ok(())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::observed(ONCE),
            Property::observed(ACKNOWLEDGED),
            Property::always(REJECTED, |world: &World<Self>| {
                (0..WRITES)
                    .all(|write| !(world.history().has_run[write] && world.history().is_rejected[write]))
            }),
            Property::sometimes(
                "one write is acknowledged, and another is rejected",
                |world: &World<Self>| {
                    world.history().is_any_acknowledged && world.history().is_rejected.contains(&true)
                },
            ),
        ]
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::COMMON
    }
}
