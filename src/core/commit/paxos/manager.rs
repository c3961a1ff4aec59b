//! The resource manager: two-phase commit's [participant](crate::commit::participant), which sends its votes to the
//! Paxos acceptors.
//!
//! The participant is reused unchanged: its requests and notices, its durable state, when it is in doubt, what an
//! operator can do then, and its limits. Only its messages are translated:
//!
//! - a vote goes to the acceptors;
//! - an inquiry goes to a leader, and never to another resource manager;
//! - once the transaction has aborted here, a repeated prepare is not answered. The participant would vote
//!   no, but it may have voted yes before, and Paxos allows only one proposal per ballot in each instance.
//!
//! So a prepare that a crash has interrupted never gets a vote. The application is told to abort at the restart,
//! and the other resource managers learn of the abort through a leader's ballot.

use alloc::vec::Vec;

use super::config::{Config, ConfigError, Member, Role};
use super::message::Message;
use crate::Payload;
use crate::commit::Rejection;
use crate::commit::config::Member as CommonMember;
use crate::commit::ids::{Mode, Nodes, Outcome, TxId, Vote};
use crate::commit::message::Message as Said;
use crate::commit::participant::{Cell, Entry, Notice, Participant, Phase, Request, Timer};
use crate::durable::{DurableState, Image, Recover, RecoverError};
use crate::id::NodeId;
use crate::machine::{Capabilities, Context, Effect, EffectOf, InnerContext, Input, InputOf, Machine};
use crate::shared::Shared;
use crate::versions::OTHER_STORES;

/// A resource manager in any number of transactions. See [the module](crate::commit::paxos).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct ResourceManager<W> {
    #[cfg_attr(feature = "check", permute(skip))]
    config: Shared<Config>,
    participant: Participant<W>,
}

impl<W: Payload> ResourceManager<W> {
    /// A new node, with nothing durable.
    ///
    /// # Errors
    /// [`ConfigError`], if the configuration is invalid.
    pub fn new(member: Member) -> Result<Self, ConfigError> {
        let common = to_common_member(&member)?;
        let participant = Participant::new(common)?;
        Ok(Self { config: Shared(member.config), participant })
    }

    /// The inner participant, for the state of each transaction and the size of its work.
    ///
    /// The in-memory state may not be durable yet. Never answer a peer or a client from it, only from
    /// effects.
    #[must_use]
    pub const fn participant(&self) -> &Participant<W> {
        &self.participant
    }

    /// Checks the node's own invariants.
    ///
    /// # Errors
    /// A short description of the violated invariant, which is a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        self.participant.check()
    }

    /// Translates a leader's message and passes it to the participant. The participant takes orders only from
    /// a transaction's coordinator, so the message is presented as coming from there, even after a takeover.
    ///
    /// The rejections in here change nothing, so they need not wait for an fsync.
    fn message(&mut self, from: NodeId, message: Message<W>, cx: &mut impl Context<Self>) {
        let tx = message.tx();
        if let Err(reason) = self.validate_sender(from, tx) {
            return cx.notify_immediate(Notice::Rejected { from, reason });
        }
        let mode = Mode::PresumedAbort;
        let mut known = ManagersByTransaction::new();
        let said = match message {
            Message::Prepare { managers, work, .. } => {
                if let Err(reason) = self.config.check_managers(managers.iter().copied()) {
                    return cx.notify_immediate(Notice::Rejected { from, reason });
                }
                if self.has_aborted(tx) {
                    // The participant would answer "no", but we may have voted yes before we learned of the
                    // abort, and two different proposals in ballot 0 would break Paxos. So stay silent. The
                    // leader can learn the outcome from the acceptors.
                    return;
                }
                if self.participant.peers(tx).is_some_and(|peers| *peers != managers) {
                    return cx.notify_immediate(Notice::Rejected { from, reason: Rejection::Contradiction });
                }
                known.push((tx, managers.clone()));
                Said::Prepare { tx, mode, peers: managers, work }
            }
            Message::Decision { outcome, .. } => Said::Decision { tx, mode, outcome },
            Message::PresumedAbort { .. } => Said::Answer { tx, outcome: Some(Outcome::Abort) },
            _ => return cx.notify_immediate(Notice::Rejected { from, reason: Rejection::Misdirected }),
        };
        self.step_participant(Input::Message { from: tx.coordinator, message: said }, Some(from), &known, cx);
    }

    fn has_aborted(&self, tx: TxId) -> bool {
        let phase = self.participant.phase(tx);
        matches!(phase, Some(Phase::Decided(Outcome::Abort) | Phase::Finished(Some(Outcome::Abort))))
    }

    fn validate_sender(&self, from: NodeId, tx: TxId) -> Result<(), Rejection> {
        if !self.config.commit.is_member(from) {
            return Err(Rejection::NotAMember);
        }
        self.config.check_tx_id(tx)?;
        if self.config.role(from) == Role::Leader { Ok(()) } else { Err(Rejection::WrongRole) }
    }

    fn step_participant(
        &mut self,
        input: InputOf<Participant<W>>,
        from: Option<NodeId>,
        managers: &[(TxId, Nodes)],
        cx: &mut impl Context<Self>,
    ) {
        let translator = Translator { config: &self.config, from, managers };
        let emit = |effect: EffectOf<Participant<W>>, cx: &mut _| translator.emit(effect, cx);
        self.participant.step(input, &mut InnerContext::new(cx, emit));
    }
}

impl<W: Payload> Machine for ResourceManager<W> {
    type Config = Member;
    type Message = Message<W>;
    type Timer = Timer;
    type Request = Request;
    type Cell = Cell;
    type Entry = Entry<W>;
    type Notice = Notice<W>;

    const CAPABILITIES: Capabilities = OTHER_STORES;

    fn for_peer(message: Message<W>, peer: Capabilities) -> Option<Message<W>> {
        (peer.contains(OTHER_STORES) || !matches!(message, Message::OtherStore { .. })).then_some(message)
    }

    fn configured_node(member: &Self::Config) -> Option<NodeId> {
        Some(member.me)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let (input, known) = match input {
            Input::Message { from, message } => return self.message(from, message, cx),
            Input::Request(request) => {
                let managers = match request {
                    Request::Vote { tx, .. } | Request::Fail { tx } => {
                        self.participant.peers(tx).map(|peers| (tx, peers.clone()))
                    }
                    Request::Done { .. }
                    | Request::Resolve { .. }
                    | Request::QueryOutcome { .. }
                    | Request::Forget { .. } => None,
                };
                (Input::Request(request), managers.into_iter().collect())
            }
            Input::Start => (Input::Start, self.undecided_managers()),
            Input::Timer(timer) => (Input::Timer(timer), self.undecided_managers()),
            Input::Loaded { log, from, entries } => {
                (Input::Loaded { log, from, entries }, ManagersByTransaction::new())
            }
        };
        self.step_participant(input, None, &known, cx);
    }
}

/// For some transactions, the list of their resource managers. Sorted by transaction id.
type ManagersByTransaction = Vec<(TxId, Nodes)>;

impl<W: Payload> ResourceManager<W> {
    /// The resource managers of all undecided transactions.
    fn undecided_managers(&self) -> ManagersByTransaction {
        let open = self.participant.transactions();
        open.filter_map(|(tx, _)| Some((tx, self.participant.peers(tx)?.clone()))).collect()
    }
}

/// Translates the effects of the inner participant.
struct Translator<'a> {
    config: &'a Config,
    /// The leader whose message is being handled.
    from: Option<NodeId>,
    /// The resource managers of each transaction for which this step may send a vote or an inquiry. They are
    /// copied beforehand, because the participant is borrowed during its step.
    managers: &'a [(TxId, Nodes)],
}

impl Translator<'_> {
    fn emit<W: Payload>(&self, effect: EffectOf<Participant<W>>, cx: &mut impl Context<ResourceManager<W>>) {
        match effect {
            // A participant never uses `send_immediate`, so we can ignore `release` and always wait for the
            // fsync.
            Effect::Send { message, .. } => self.forward_message(message, cx),
            Effect::Notify { notice, release } => {
                let notice = self.forward_notice(notice, cx);
                cx.emit(Effect::Notify { notice, release });
            }
            Effect::Persist(record) => cx.persist(record),
            Effect::SetTimer { timer, after } => cx.set_timer(timer, after),
            Effect::CancelTimer(timer) => cx.cancel_timer(timer),
            Effect::Load { log, from, upto } => cx.load(log, from, upto),
        }
    }

    fn forward_message<W: Payload>(&self, message: Said<W>, cx: &mut impl Context<ResourceManager<W>>) {
        match message {
            Said::Vote { tx, vote } => self.send_vote(tx, vote, cx),
            Said::Acknowledge { tx, heuristic_outcome } => {
                // Acknowledge to the leader that sent the decision, which after a takeover is not the
                // coordinator.
                cx.send(self.from.unwrap_or(tx.coordinator), Message::Acknowledge { tx, heuristic_outcome });
            }
            Said::Inquire { tx, .. } => self.send_inquiry(tx, tx.coordinator, cx),
            Said::OtherStore { tx } => cx.send(tx.coordinator, Message::OtherStore { tx }),
            // Drop inquiries to other resource managers, because a leader can get the outcome from the
            // acceptors. The participant sends none of the other messages here.
            Said::InquirePeer { .. }
            | Said::Prepare { .. }
            | Said::OnePhase { .. }
            | Said::Decision { .. }
            | Said::WrittenOff { .. }
            | Said::Announce { .. }
            | Said::Declined { .. }
            | Said::Answer { .. } => {}
        }
    }

    fn forward_notice<W: Payload>(
        &self,
        notice: Notice<W>,
        cx: &mut impl Context<ResourceManager<W>>,
    ) -> Notice<W> {
        match notice {
            // The coordinator did not answer: ask another leader to take over.
            Notice::InDoubt { tx } => {
                if let Some(leader) = another_leader(self.config, tx, |upto| cx.choose(upto)) {
                    self.send_inquiry(tx, leader, cx);
                }
                Notice::InDoubt { tx }
            }
            Notice::Rejected { from, reason } => Notice::Rejected { from: self.from.unwrap_or(from), reason },
            other => other,
        }
    }

    fn send_vote<W: Payload>(&self, tx: TxId, vote: Vote, cx: &mut impl Context<ResourceManager<W>>) {
        let Some(managers) = self.managers(tx) else { return };
        // If `from` is set, this vote answers a leader's message directly, usually a retransmitted `Prepare`.
        // The first acceptors have then not produced a decision, so send the vote to all of them.
        let many = if self.from.is_some() { usize::MAX } else { self.config.initial_acceptors };
        for acceptor in self.config.acceptors.iter().take(many) {
            cx.send(*acceptor, Message::Vote { tx, managers: managers.clone(), vote });
        }
    }

    fn send_inquiry<W: Payload>(&self, tx: TxId, leader: NodeId, cx: &mut impl Context<ResourceManager<W>>) {
        if let Some(managers) = self.managers(tx) {
            cx.send(leader, Message::Inquire { tx, managers });
        }
    }

    fn managers(&self, tx: TxId) -> Option<Nodes> {
        let at = self.managers.binary_search_by_key(&tx, |(tx, _)| *tx).ok()?;
        self.managers.get(at).map(|(_, managers)| managers.clone())
    }
}

/// A random leader other than the coordinator of `tx`, which spreads the inquiries over all leaders.
pub(super) fn another_leader(config: &Config, tx: TxId, choose: impl FnOnce(u32) -> u32) -> Option<NodeId> {
    let mut others = config.leaders.iter().filter(|leader| **leader != tx.coordinator);
    let many = others.clone().count();
    let chosen = if many > 1 { choose(u32::try_from(many).unwrap_or(u32::MAX)) } else { 0 };
    others.nth(usize::try_from(chosen).unwrap_or(0)).copied()
}

/// The configuration of the inner participant.
fn to_common_member(member: &Member) -> Result<CommonMember, ConfigError> {
    member.config.validate(member.me, Role::ResourceManager)?;
    Ok(CommonMember { me: member.me, config: alloc::sync::Arc::new(member.config.commit.clone()) })
}

impl<W: Payload> Recover for ResourceManager<W> {
    /// `applied` has the same meaning as for [a participant](Participant).
    fn recover(
        member: Member,
        stored: &(impl DurableState<Cell, Entry<W>> + ?Sized),
        applied: u64,
    ) -> Result<Self, RecoverError> {
        let common = to_common_member(&member).map_err(RecoverError::config)?;
        let participant = Participant::recover(common, stored, applied)?;
        Ok(Self { config: Shared(member.config), participant })
    }

    fn check_durable_state(&self, image: &Image<Cell, Entry<W>>) -> Result<(), &'static str> {
        self.participant.check_durable_state(image)
    }
}

#[cfg(feature = "serde")]
crate::serial::deserialize_checked!(
    ResourceManager<W: Payload> { config, participant }
    |node| node.config.validate(node.participant.id(), Role::ResourceManager), node.check()
);
