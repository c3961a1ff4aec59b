//! Checks the three commit protocols when the coordinator loses its disk, and is started under its old id.
//!
//! The other worlds of these protocols assume that a coordinator knows its past. This one looks only at what
//! the applications are told. The original store and its replacement each begin one transaction, and the work
//! of a transaction says which store began it.

// | file | concern |
// |---|---|
// | `protocols.rs` | the requests and notices of each protocol |

mod protocols;

use std::marker::PhantomData;

use quorate::commit::{Outcome, TxId};
use quorate::durable::{Image, Record, RecoverError};
use quorate::id::NodeId;
use quorate::ledger::Output;
use quorate::machine::{Effect, Input, Machine, Recorder};
use quorate::time::Time;
use serde::{Deserialize, Serialize};

use crate::support::waivers;
use quorate_check::check::{Level, by_level};
use quorate_check::node::ImageOf;
use quorate_check::spec::{
    Data, Event, InitialState, Observation, Property, RequestOf, Spec, TimerName, TimerOf, Value, Waiver,
    ensure,
};
use quorate_check::world::{FoundState, Limits, Mistake, World};

pub(crate) use protocols::{PaxosCommit, Tcc, TwoPhase};

pub(crate) const VARIES: &str = "a coordinator that starts on an empty disk under its old id";
const COORDINATOR: NodeId = NodeId(0);

/// The coordinator and all participants get one outcome, and a commit only for work that all have prepared.
const ATOMIC: &str = "a transaction stays atomic when its coordinator gets a new disk";
/// A new store uses no transaction id of its predecessor, and no ballot.
const NO_REUSE: &str = "a new disk reuses no number";
/// A participant that has committed for the original store prepares nothing for its replacement.
const REFUSED: &str = "a participant refuses the coordinator's new disk";

/// Which of the coordinator's stores: 0 for the original, and 1 for its replacement.
type Store = u8;

/// What this spec needs to know about a protocol. Node 0 is the coordinator, and the participants follow it.
pub(crate) trait Protocol: Clone + std::fmt::Debug + Send + Sync + 'static {
    type Node: Machine<
            Message: Value + Ord + Data,
            Timer: TimerName + Data,
            Request: Value + Data,
            Cell: Value,
            Entry: Value,
            Notice: Value,
        > + Value;

    const NODES: usize;
    const PARTICIPANTS: &[NodeId];

    fn recover(node: NodeId, disk: &DiskOf<Self>) -> Result<Self::Node, RecoverError>;
    fn check_durable_state(node: &Self::Node, disk: &DiskOf<Self>) -> Result<(), &'static str>;
    fn begin(branches: Vec<(NodeId, Store)>) -> <Self::Node as Machine>::Request;
    fn vote_yes(tx: TxId) -> <Self::Node as Machine>::Request;
    fn told(notice: &<Self::Node as Machine>::Notice) -> Option<Told>;

    /// Other worlds cover the timers that only retransmit or give up.
    fn can_expire(timer: &<Self::Node as Machine>::Timer) -> bool;

    /// The round of the ballot that `message` begins.
    fn round(_message: &<Self::Node as Machine>::Message) -> Option<u64> {
        None
    }

    fn has_too_many_ballots(_node: &Self::Node) -> bool {
        false
    }
}

type DiskOf<P> = Image<<<P as Protocol>::Node as Machine>::Cell, <<P as Protocol>::Node as Machine>::Entry>;

/// A notice to an application.
#[derive(Clone, Copy)]
pub(crate) enum Told {
    Begun(TxId),
    Prepare(TxId, Store),
    Ended(TxId, Outcome),
    StoreReplaced,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct NewDiskSpec<P> {
    #[serde(skip)]
    protocol: PhantomData<P>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct History {
    store: Store,
    /// The transaction of each store, once it is requested.
    transactions: [Option<Transaction>; 2],
    /// The rounds of the original store, ascending.
    old_rounds: Vec<u64>,
    is_refused: bool,
}

waivers::without_symmetry!(History);

/// The sets of participants have one bit for each node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Transaction {
    tx: Option<TxId>,
    outcome: Option<Outcome>,
    asked: u8,
    voted: u8,
    committed: u8,
}

pub(crate) fn setup<P: Protocol>(level: Level) -> (NewDiskSpec<P>, Limits) {
    let limits = Limits::faults(2, by_level(level, 0, 0, 1), 0);
    (NewDiskSpec { protocol: PhantomData }, Limits { wrong_starts: Some(1), ..limits })
}

/// The cells that a coordinator writes to an empty disk for a first transaction whose prepares are lost.
///
/// A world cannot explore the random choice of a new store. So we let the shipped code make it here, and give
/// each store another result.
fn disk_after_choice<P: Protocol>(store: Store) -> DiskOf<P> {
    let mut disk = Image::default();
    let Ok(mut coordinator) = P::recover(COORDINATOR, &disk) else { return disk };
    let script = [u32::from(store)];
    let mut cx = Recorder::new(Time::ZERO, &script);
    coordinator.step(Input::Request(begin::<P>(store)), &mut cx);
    for effect in cx.effects {
        if let Effect::Persist(record @ Record::Put { .. }) = effect {
            // Writing a cell never fails.
            let _ = disk.apply(record);
        }
    }
    disk
}

fn begin<P: Protocol>(store: Store) -> <P::Node as Machine>::Request {
    P::begin(P::PARTICIPANTS.iter().map(|node| (*node, store)).collect())
}

const fn bit(node: NodeId) -> u8 {
    1 << node.0
}

impl History {
    fn of_store(&mut self, store: Store) -> &mut Transaction {
        self.transactions[usize::from(store)].get_or_insert_default()
    }

    fn find(&mut self, tx: TxId) -> Option<&mut Transaction> {
        self.transactions.iter_mut().flatten().find(|transaction| transaction.tx == Some(tx))
    }

    fn on_notice<P: Protocol>(&mut self, node: NodeId, told: Told) -> Result<(), &'static str> {
        match told {
            Told::Begun(tx) => {
                ensure(self.find(tx).is_none(), NO_REUSE)?;
                self.of_store(self.store).tx = Some(tx);
            }
            Told::Prepare(tx, store) => {
                let knows_original = self.transactions[0].is_some_and(|it| it.committed & bit(node) != 0);
                let knows_both = self.of_store(store).asked & bit(node) != 0;
                ensure(store == 0 || !knows_original || knows_both, REFUSED)?;
                self.of_store(store).tx = Some(tx);
                self.of_store(store).asked |= bit(node);
            }
            Told::Ended(tx, outcome) => {
                let Some(transaction) = self.find(tx) else { return Ok(()) };
                ensure(*transaction.outcome.get_or_insert(outcome) == outcome, ATOMIC)?;
                if outcome == Outcome::Commit {
                    ensure(P::PARTICIPANTS.iter().all(|node| transaction.voted & bit(*node) != 0), ATOMIC)?;
                    transaction.committed |= bit(node);
                }
            }
            Told::StoreReplaced => self.is_refused = true,
        }
        Ok(())
    }

    fn on_round(&mut self, round: u64) -> Result<(), &'static str> {
        match (self.store, self.old_rounds.binary_search(&round)) {
            (0, Err(at)) => self.old_rounds.insert(at, round),
            (1, Ok(_)) => return Err(NO_REUSE),
            _ => {}
        }
        Ok(())
    }
}

impl<P: Protocol> Spec for NewDiskSpec<P> {
    type Machine = P::Node;
    type History = History;

    fn nodes(&self) -> usize {
        P::NODES
    }

    fn initial_states(&self) -> Vec<InitialState<Self>> {
        vec![InitialState { disks: vec![(disk_after_choice::<P>(0), 0)], history: History::default() }]
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, _: u64) -> Result<P::Node, RecoverError> {
        P::recover(node, disk)
    }

    fn check_durable_state(&self, machine: &P::Node, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        P::check_durable_state(machine, disk)
    }

    fn wrong_start(
        &self,
        node: NodeId,
        mistake: Mistake,
        _: &ImageOf<Self>,
        _: u64,
    ) -> Option<FoundState<Self>> {
        let is_modelled = node == COORDINATOR && mistake == Mistake::EmptyDisk;
        is_modelled.then(|| FoundState::from_disk(self, node, disk_after_choice::<P>(1), 0))
    }

    fn requests(&self, world: &World<Self>, node: NodeId, requests: &mut Vec<RequestOf<Self>>) {
        let History { store, transactions, .. } = world.history();
        if node == COORDINATOR && transactions[usize::from(*store)].is_none() {
            requests.push(begin::<P>(*store));
        }
        let unanswered = transactions.iter().flatten().filter(|it| it.asked & !it.voted & bit(node) != 0);
        requests.extend(unanswered.filter_map(|it| it.tx).map(P::vote_yes));
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut History) -> Result<(), &'static str> {
        match seen.event {
            Event::WrongStart { .. } => history.store = 1,
            Event::Requested(_) if seen.node == COORDINATOR => _ = history.of_store(history.store),
            Event::Requested(request) => {
                let mut transactions = history.transactions.iter_mut().flatten();
                if let Some(voted) =
                    transactions.find(|it| it.tx.is_some_and(|tx| P::vote_yes(tx) == *request))
                {
                    voted.voted |= bit(seen.node);
                }
            }
            _ => {}
        }
        seen.outputs.iter().try_for_each(|output| match output {
            Output::Notify(notice) => {
                P::told(notice).map_or(Ok(()), |told| history.on_notice::<P>(seen.node, told))
            }
            Output::Send { message, .. } => P::round(message).map_or(Ok(()), |round| history.on_round(round)),
            Output::Loopback(_) | Output::Load { .. } => Ok(()),
        })
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = Vec::from([ATOMIC, NO_REUSE, REFUSED].map(Property::observed));
        properties.push(Property::sometimes("a new disk is told of its refusal", |world: &World<Self>| {
            world.history().is_refused
        }));
        properties
    }

    fn can_expire(&self, _: NodeId, timer: &TimerOf<Self>) -> bool {
        P::can_expire(timer)
    }

    fn exceeded_bound(&self, machine: &P::Node) -> Option<&'static str> {
        P::has_too_many_ballots(machine).then_some("ballots")
    }

    fn waivers(&self) -> &[Waiver] {
        waivers::BURSTY_STARTED
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }

    fn flushes_atomically(&self) -> bool {
        true
    }

    fn sends_before_persist(&self) -> bool {
        false
    }
}
