//! A small machine for tests of the model checker: nodes claim a prize, each node votes once, and a majority wins.

use std::time::Duration;

use quorate::durable::{Image, Record, RecoverError};
use quorate::id::{CellId, NodeId, Permutation, Permute};
use quorate::ledger::Output;
use quorate::machine::{Context, Input, InputOf, Machine};
use quorate::time::Delay;
use quorate_check::check::Bounds;
use quorate_check::spec::{Observation, PhaseLabel, Property, Spec};
use quorate_check::world::{FoundState, Mistake, World, disk_of};
use serde::{Deserialize, Serialize};

const VOTE: CellId = CellId(0);
pub(crate) const ONE_WINNER: &str = "at most one winner";

/// Bugs that are common in such protocols.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Bug {
    None,
    /// The vote is sent before it is durable.
    VoteBeforePersist,
    /// The vote is not persisted at all.
    VoteNotPersisted,
    /// The vote is not persisted, and the durable state is not checked against the machine.
    VoteNotPersistedNorChecked,
    /// A step panics.
    Panic,
    /// A node that is started with an emptied disk takes part like a new one.
    TrustsEmptyDisk,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Permute)]
pub(crate) enum Message {
    Claim,
    Vote,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Timer {
    Retry,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, Permute)]
pub(crate) struct Claim;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Claimant {
    me: NodeId,
    nodes: u64,
    bug: Bug,
    vote: Option<NodeId>,
    claiming: bool,
    votes: Vec<NodeId>,
    won: bool,
}

impl Permute for Claimant {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.me.permute(by);
        self.vote.permute(by);
        self.votes.permute(by);
        self.votes.sort_unstable();
    }
}

impl Claimant {
    fn ask(&self, cx: &mut impl Context<Self>) {
        for peer in (0..self.nodes).map(NodeId).filter(|peer| *peer != self.me) {
            cx.send_immediate(peer, Message::Claim);
        }
        cx.set_timer(Timer::Retry, Delay::exactly(Duration::from_millis(10)));
    }

    fn vote(&mut self, claimant: NodeId, cx: &mut impl Context<Self>) {
        if self.vote.is_none() {
            self.vote = Some(claimant);
            if !matches!(self.bug, Bug::VoteNotPersisted | Bug::VoteNotPersistedNorChecked) {
                cx.persist(Record::Put { cell: VOTE, value: claimant });
            }
        }
        if self.vote != Some(claimant) {
            return;
        }
        if self.bug == Bug::VoteBeforePersist {
            cx.send_immediate(claimant, Message::Vote);
        } else {
            cx.send(claimant, Message::Vote);
        }
    }
}

impl Machine for Claimant {
    type Config = ();
    type Message = Message;
    type Timer = Timer;
    type Request = Claim;
    type Cell = NodeId;
    type Entry = ();
    type Notice = ();

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start | Input::Loaded { .. } => {}
            Input::Request(Claim) => {
                self.claiming = true;
                self.vote(self.me, cx);
                self.ask(cx);
            }
            Input::Timer(Timer::Retry) if self.claiming && !self.won => self.ask(cx),
            Input::Timer(Timer::Retry) => {}
            Input::Message { from, message: Message::Claim } => self.vote(from, cx),
            Input::Message { from, message: Message::Vote } => {
                if !self.claiming || self.votes.contains(&from) {
                    return;
                }
                self.votes.push(from);
                self.votes.sort_unstable();
                let votes = self.votes.len() as u64;
                assert!(self.bug != Bug::Panic || votes < 2, "planted");
                if votes * 2 > self.nodes && !self.won {
                    self.won = true;
                    cx.cancel_timer(Timer::Retry);
                    cx.notify(());
                }
            }
        }
    }
}

/// The specification.
#[derive(Clone, Debug)]
pub(crate) struct Claims {
    pub(crate) nodes: usize,
    pub(crate) bug: Bug,
    pub(crate) signed: bool,
}

/// Ghost state: all nodes that ever won.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Winners(Vec<NodeId>);

impl Permute for Winners {
    fn permute(&mut self, by: &Permutation<'_>) {
        self.0.permute(by);
        self.0.sort_unstable();
    }
}

impl Spec for Claims {
    type Machine = Claimant;
    type History = Winners;

    fn nodes(&self) -> usize {
        self.nodes
    }

    fn recover(
        &self,
        node: NodeId,
        disk: &Image<NodeId, ()>,
        _applied: u64,
    ) -> Result<Claimant, RecoverError> {
        let vote = disk.get(VOTE).copied();
        let nodes = self.nodes as u64;
        Ok(Claimant { me: node, nodes, bug: self.bug, vote, claiming: false, votes: Vec::new(), won: false })
    }

    fn check_durable_state(&self, machine: &Claimant, disk: &Image<NodeId, ()>) -> Result<(), &'static str> {
        let agrees = machine.vote == disk.get(VOTE).copied() || self.bug == Bug::VoteNotPersistedNorChecked;
        if agrees { Ok(()) } else { Err("the vote") }
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<Claim>) {
        if world.node(node).is_some_and(|node| !node.machine.claiming) {
            requests.push(Claim);
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, winners: &mut Winners) -> Result<(), &'static str> {
        let told = seen.outputs.iter().any(|output| matches!(output, Output::Notify(())));
        if told && !winners.0.contains(&seen.node) {
            winners.0.push(seen.node);
            winners.0.sort_unstable();
        }
        if winners.0.len() > 1 { Err(ONE_WINNER) } else { Ok(()) }
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::observed(ONE_WINNER),
            Property::always("votes are counted once", |world| {
                world.machines().all(|machine| machine.votes.len() <= world.nodes().len())
            }),
            Property::sometimes("somebody wins", |world| !world.history().0.is_empty()),
            Property::sometimes("the winner crashes", |world| {
                world
                    .history()
                    .0
                    .iter()
                    .any(|winner| world.node(*winner).is_some_and(|node| !node.machine.won))
            }),
        ]
    }

    fn wrong_start(
        &self,
        node: NodeId,
        mistake: Mistake,
        disk: &Image<NodeId, ()>,
        applied: u64,
    ) -> Option<FoundState<Self>> {
        let refused = |disk, why| Some(FoundState { disk, applied, recovered: Err(why) });
        match mistake {
            Mistake::EmptyDisk if self.bug == Bug::TrustsEmptyDisk => {
                Some(FoundState::from_disk(self, node, Image::default(), 0))
            }
            Mistake::EmptyDisk => refused(Image::default(), RecoverError::Missing(VOTE)),
            Mistake::DiskOf(other) => {
                refused(disk_of(self, other, node, disk), RecoverError::Inconsistent("of another node"))
            }
            Mistake::OtherPeers => refused(disk.clone(), RecoverError::config("other peers")),
            Mistake::OlderDisk(_) => None,
        }
    }

    fn bounds(&self) -> Bounds {
        Bounds::from([("claims", None)])
    }

    fn is_symmetric(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    fn flushes_atomically(&self) -> bool {
        true
    }

    fn signature(&self, machine: &Claimant) -> u64 {
        if !self.signed {
            return 0;
        }
        let vote = machine.vote.map_or(0, |vote| if vote == machine.me { 1 } else { 2 });
        vote | u64::from(machine.claiming) << 2
            | u64::from(machine.won) << 3
            | (machine.votes.len() as u64) << 4
    }

    fn relation(&self, machine: &Claimant, about: NodeId) -> u64 {
        if !self.signed {
            return 0;
        }
        u64::from(machine.vote == Some(about)) | u64::from(machine.votes.contains(&about)) << 1
    }

    fn message_signature(&self, message: &Message) -> u64 {
        if self.signed && *message == Message::Vote { 1 } else { 0 }
    }

    fn phase_label(&self, machine: &Claimant) -> Option<PhaseLabel> {
        let hue = if machine.won { 145 } else { 215 + u16::from(machine.claiming) * 175 };
        Some(PhaseLabel { label: self.summary(machine), hue })
    }

    fn summary(&self, machine: &Claimant) -> String {
        match (machine.won, machine.claiming) {
            (true, _) => "winner".to_owned(),
            (false, true) => "claimant".to_owned(),
            (false, false) => "voter".to_owned(),
        }
    }
}
