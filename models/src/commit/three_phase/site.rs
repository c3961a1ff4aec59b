//! A site of three-phase commit: it votes, and becomes the leader when it suspects all sites with lower ids.
//!
//! The lowest site is the coordinator. If it is suspected, the next one leads the *termination protocol* (Bernstein,
//! Hadzilacos and Goodman 1987, 7.5): it asks for the phase of every site, and decides by the answers
//! (`termination.rs`).

use quorate::commit::Outcome;
use quorate::durable::Record;
use quorate::id::{CellId, NodeId};
use quorate::machine::{Context, Input, InputOf, Machine, Never};

use super::message::{DurableState, Message, Notice, Phase, Request};

/// The only durable cell.
pub const STATE_CELL: CellId = CellId(0);
/// The initial leader.
pub const COORDINATOR: NodeId = NodeId(0);

/// A set of sites, as a bit mask.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Sites(u64);

impl Sites {
    pub(super) const fn contains(self, site: NodeId) -> bool {
        site.0 < 64 && self.0 & (1 << site.0) != 0
    }

    pub(super) const fn with(self, site: NodeId) -> Self {
        if site.0 < 64 { Self(self.0 | (1 << site.0)) } else { self }
    }
}

/// A site of three-phase commit, in one transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Site {
    pub(super) me: NodeId,
    pub(super) sites: u64,
    pub(super) phase: Phase,
    /// Whether the site has recovered from a crash. Then it only asks for the decision.
    crashed: bool,
    /// The sites that it suspects to have crashed.
    pub(super) suspected: Sites,
    /// The leader that it follows. Messages of lower leaders are outdated, except decisions.
    pub(super) leader: NodeId,
    pub(super) leader_state: LeaderState,
    /// Recovered sites that have asked for the decision and have no answer yet.
    inquirers: Sites,
}

/// What a leader is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum LeaderState {
    /// Nothing: the site does not lead, has not begun, or has decided.
    Idle,
    /// Votes.
    Votes { yes: Sites },
    /// The phases of the sites: which have answered, and which of them are committable.
    States { told: Sites, committable: Sites },
    /// Acknowledgements.
    Acknowledgements { from: Sites },
}

impl Site {
    /// One of `sites` sites, with the durable state that it finds on disk.
    #[must_use]
    pub const fn new(me: NodeId, sites: u64, kept: Option<DurableState>) -> Self {
        let phase = match kept {
            None | Some(DurableState::Joined) => Phase::Initial,
            Some(DurableState::Voted) => Phase::Wait,
            Some(DurableState::Decided(outcome)) => Phase::Decided(outcome),
        };
        let (suspected, inquirers) = (Sites(0), Sites(0));
        Self {
            me,
            sites,
            phase,
            crashed: kept.is_some(),
            suspected,
            leader: COORDINATOR,
            leader_state: LeaderState::Idle,
            inquirers,
        }
    }

    /// This site.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.me
    }

    /// The phase of the site.
    #[must_use]
    pub const fn phase(&self) -> Phase {
        self.phase
    }

    /// Whether the site has crashed, and no longer takes part.
    #[must_use]
    pub const fn has_crashed(&self) -> bool {
        self.crashed
    }

    /// Whether it suspects `site` to have crashed.
    #[must_use]
    pub const fn suspects(&self, site: NodeId) -> bool {
        self.suspected.contains(site)
    }

    /// The state that must be durable.
    #[must_use]
    pub const fn durable_state(&self) -> DurableState {
        match self.phase {
            Phase::Initial => DurableState::Joined,
            Phase::Wait | Phase::PreCommitted => DurableState::Voted,
            Phase::Decided(outcome) => DurableState::Decided(outcome),
        }
    }

    /// The other sites that it does not suspect.
    pub(super) fn others(&self) -> impl Iterator<Item = NodeId> + use<> {
        let (me, suspected) = (self.me, self.suspected);
        (0..self.sites).map(NodeId).filter(move |site| *site != me && !suspected.contains(*site))
    }

    /// Whether `so_far` contains every other site that it does not suspect.
    pub(super) fn covers_all_others(&self, so_far: Sites) -> bool {
        self.others().all(|site| so_far.contains(site))
    }

    pub(super) fn broadcast(&self, message: Message, cx: &mut impl Context<Self>) {
        self.others().for_each(|site| cx.send(site, message));
    }

    fn persist(&self, cx: &mut impl Context<Self>) {
        cx.persist(Record::Put { cell: STATE_CELL, value: self.durable_state() });
    }

    /// Persists the decision, and notifies the application. A leader then sends it to all sites.
    pub(super) fn decide(&mut self, outcome: Outcome, cx: &mut impl Context<Self>) {
        if matches!(self.phase, Phase::Decided(_)) {
            return;
        }
        self.phase = Phase::Decided(outcome);
        self.persist(cx);
        cx.notify(Notice::Decided { outcome });
        if self.leader_state != LeaderState::Idle {
            self.leader_state = LeaderState::Idle;
            self.broadcast(Message::Decision { outcome }, cx);
        }
        for site in (0..self.sites).map(NodeId).filter(|site| self.inquirers.contains(*site)) {
            cx.send(site, Message::Decision { outcome });
        }
        self.inquirers = Sites::default();
    }

    fn start(&mut self, cx: &mut impl Context<Self>) {
        self.persist(cx);
        match self.phase {
            // The site has not voted, so no site can have committed.
            Phase::Initial if self.crashed => self.decide(Outcome::Abort, cx),
            Phase::Wait | Phase::PreCommitted => self.broadcast(Message::Inquire, cx),
            Phase::Initial | Phase::Decided(_) => {}
        }
    }

    fn request(&mut self, request: Request, cx: &mut impl Context<Self>) {
        if self.crashed {
            return;
        }
        match request {
            Request::Begin => self.begin(cx),
            Request::Vote { yes } => self.vote(yes, cx),
            Request::Suspect { site } if site != self.me => self.suspect(site, cx),
            Request::Suspect { .. } => {}
        }
    }

    fn begin(&mut self, cx: &mut impl Context<Self>) {
        if self.me != COORDINATOR || self.phase != Phase::Initial {
            return;
        }
        if self.suspected != Sites::default() {
            // A site that crashed before it was asked has aborted, so the transaction aborts.
            self.leader_state = LeaderState::Votes { yes: Sites::default() };
            self.decide(Outcome::Abort, cx);
        } else {
            self.phase = Phase::Wait;
            self.persist(cx);
            self.leader_state = LeaderState::Votes { yes: Sites::default() };
            self.broadcast(Message::VoteRequest, cx);
        }
    }

    fn vote(&mut self, yes: bool, cx: &mut impl Context<Self>) {
        if self.phase != Phase::Initial || self.me == COORDINATOR {
            return;
        }
        if yes {
            self.phase = Phase::Wait;
            self.persist(cx);
        }
        cx.send(COORDINATOR, Message::Vote { yes });
        if !yes {
            self.decide(Outcome::Abort, cx);
        }
    }

    fn message(&mut self, from: NodeId, message: Message, cx: &mut impl Context<Self>) {
        match message {
            Message::Decision { outcome } => return self.decide(outcome, cx),
            Message::Inquire => return self.on_inquire(from, cx),
            _ if self.crashed || from < self.leader && is_leader_message(message) => return,
            _ => {}
        }
        match message {
            Message::VoteRequest if self.phase == Phase::Initial => cx.notify(Notice::Asked),
            Message::Vote { yes } => self.on_vote(from, yes, cx),
            Message::PreCommit => {
                if matches!(self.phase, Phase::Wait | Phase::PreCommitted) {
                    self.phase = Phase::PreCommitted;
                    cx.send(from, Message::Acknowledge);
                }
            }
            Message::Acknowledge => self.on_acknowledge(from, cx),
            Message::StateRequest => self.on_state_request(from, cx),
            Message::State { phase } => self.on_state(from, phase, cx),
            Message::VoteRequest | Message::Decision { .. } | Message::Inquire => {}
        }
    }

    fn on_inquire(&mut self, from: NodeId, cx: &mut impl Context<Self>) {
        match self.phase {
            Phase::Decided(outcome) => cx.send(from, Message::Decision { outcome }),
            _ => self.inquirers = self.inquirers.with(from),
        }
    }

    fn on_vote(&mut self, from: NodeId, yes: bool, cx: &mut impl Context<Self>) {
        let LeaderState::Votes { yes: so_far } = self.leader_state else { return };
        if !yes {
            return self.decide(Outcome::Abort, cx);
        }
        self.leader_state = LeaderState::Votes { yes: so_far.with(from) };
        self.advance(cx);
    }

    fn on_acknowledge(&mut self, from: NodeId, cx: &mut impl Context<Self>) {
        if let LeaderState::Acknowledgements { from: so_far } = self.leader_state {
            self.leader_state = LeaderState::Acknowledgements { from: so_far.with(from) };
            self.advance(cx);
        }
    }

    /// Goes to the next step if the leader has the answers of all other sites.
    pub(super) fn advance(&mut self, cx: &mut impl Context<Self>) {
        match self.leader_state {
            LeaderState::Votes { yes } if self.covers_all_others(yes) => self.pre_commit(cx),
            LeaderState::Acknowledgements { from } if self.covers_all_others(from) => {
                self.decide(Outcome::Commit, cx);
            }
            LeaderState::States { told, committable } if self.covers_all_others(told) => {
                self.terminate(committable, cx);
            }
            _ => {}
        }
    }

    /// All sites have voted yes. They learn this before any site commits.
    pub(super) fn pre_commit(&mut self, cx: &mut impl Context<Self>) {
        self.phase = Phase::PreCommitted;
        self.leader_state = LeaderState::Acknowledgements { from: Sites::default() };
        self.broadcast(Message::PreCommit, cx);
        self.advance(cx);
    }
}

/// Whether only a leader sends this message.
const fn is_leader_message(message: Message) -> bool {
    matches!(message, Message::VoteRequest | Message::PreCommit | Message::StateRequest)
}

impl Machine for Site {
    type Config = u64;
    type Message = Message;
    type Timer = ();
    type Request = Request;
    type Cell = DurableState;
    type Entry = Never;
    type Notice = Notice;

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start => self.start(cx),
            Input::Message { from, message } => self.message(from, message, cx),
            Input::Request(request) => self.request(request, cx),
            Input::Timer(()) | Input::Loaded { .. } => {}
        }
    }
}

crate::support::waivers::without_symmetry!(Site); // sites have ranks: they are not interchangeable
