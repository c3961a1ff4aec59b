//! Anti-entropy: the replicas of a [`Crdt`] exchange their changes until all have the same, whatever the network loses, delays
//! and repeats, and whichever nodes crash. Then they are silent.
//!
//! ```
//! use quorate::crdt::GCounter;
//! use quorate::crdt::sync::{AntiEntropy, Config, Incarnation, Notice, Request};
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::{clock::Epoch, config::Member, time::Time};
//!
//! let member = Member { me: NodeId(1), config: Config::new(ClusterId(7), [1, 2].map(NodeId)).into() };
//! let replica = AntiEntropy::<GCounter>::new(Incarnation { member, epoch: Epoch(0x5eed) })?;
//! let (replica, _) = replica.stepped(Input::Start, Time::ZERO, &[]);
//!
//! let add = Request::Change { id: RequestId(1), wall_ms: 0, op: 5 };
//! let (next, effects) = replica.stepped(Input::Request(add), Time::ZERO, &[]);
//! assert_eq!((replica.state().value(), next.state().value()), (0, 5));
//! // The answer follows the records, and waits for no other replica.
//! assert!(matches!(effects[..], [Effect::Persist(_), .., Effect::Notify { notice: Notice::Changed { .. }, .. }]));
//! # Ok::<(), quorate::durable::RecoverError>(())
//! ```
//!
//! # How it works
//! - **Pushes.** A replica sends its own changes to all others, as soon as they are durable. Changes that are made while its disk
//!   writes are sent together.
//! - **Digests.** Each message contains the events that its sender has ([`Crdt::seen`]). A replica that lacks some of them asks
//!   for them. It gets the deltas if the other still has them, or else a [`Patch`](super::Patch), which is computed from the whole state.
//! - **Silence.** Once per [`Config::sync_interval`], a replica sends its digest to each node that may have other events. If all have
//!   the same, nothing is sent, except for one more comparison [after each start](Config::max_message_delay).
//!
//! Changes are not retransmitted on a timer: an interval without an answer costs only another digest. While
//! an fsync is in progress, answers are held back, at most one for each node. So a hung disk does not fill
//! the memory.
//!
//! # Short digests
//! A digest lists every epoch, so it grows with each restart of a node. Once it is long, a message carries
//! only the hash of the digest, and at most the events of each node's latest epoch. The receiver combines
//! these events with the digests that it already has. If no combination has that hash, the receiver asks for
//! the whole digest, which travels in chunks if necessary. A patch or a state always comes with the whole
//! digest.
//!
//! # Large groups
//! With more than [`Config::fan_out`] other members, replicas relay changes along a tree, and report to each other which members have
//! them. A change then costs three messages for each member. A replica without a report about some members asks `fan_out` of them
//! in each interval, in rotation. So changes pass failed nodes, but later. Each start, each admission and each round
//! of garbage collection still needs a digest from every member, at that rate. An absent member is asked until it is retired.
//! Choose a [`Config::sync_interval`] in which a change reaches all disks: each further interval costs such a round of questions.
//!
//! If a rotation would take more than eight intervals, a replica also asks the member that it last heard from, in each interval. So a change
//! takes one interval to a server at which the replicas meet, and one from there. If nobody replies in the first interval after its start, a
//! replica asks every member once. After that, it finds a server quickly only if that has the lowest id.
//!
//! # Large states
//! With the [codec](Context::codec) of a driver, a message above 1 MiB travels in chunks. A transfer resumes after a lost connection, and
//! begins again after a restart. Both sides hold the whole message in memory. On disk, the state is one record.
//!
//! With shorter messages, a chunk is half a message, and a transfer moves up to 32 KiB in a round trip. Pushes pause meanwhile. So if
//! more than a chunk is written in two round trips, one loss makes changes travel in transfers, up to seconds late, until the load falls.
//! Each loss also slows a transfer, so on a distant link that loses messages, replicas can fall behind a steady load.
//!
//! # Promises
//! - **Convergence.** Nodes that have the same events have the same state. Once every two nodes can exchange messages for long
//!   enough, all have the same events.
//! - **Durable first.** A change is acknowledged and sent only after it is fsynced. The same holds for a
//!   digest, because other replicas collect garbage on the strength of the events that it lists.
//! - **Causal order.** A node has a change only together with those that its author had.
//! - **No dot is used twice**, not even after a restore from a backup: each start has a new [`Epoch`].
//!
//! # Garbage collection
//! Garbage is collected on *causal stability*: once every member has an event, and no concurrent change is
//! still in flight. No timeout is involved. Readers see the same as without any collection.
//!
//! | garbage | is removed | what remains |
//! |---|---|---|
//! | tombstones | after [`Config::collect_after_events`] | those of two-phase sets; one in each nested set or map; [some of lists](super::List#tombstones) |
//! | epochs in the causal context, 32 bytes each | after [`Config::prune_after_epochs`] runs of their node | those that wrote an entry which still exists; the [ends](#backups) of the latest others |
//! | the entries of these epochs in counters | at the same time, which [many such entries](Config::ADAPTIVE_PRUNING) bring forward | one for each node |
//!
//! The member with the lowest id collects for all. It also [compacts](Crdt::compact) queues and moved items.
//!
//! A replica collects and prunes only once each member has sent it a digest directly. So replicas that meet only at a server never prune,
//! and only that server can collect, if it has the lowest id.
//! A node prunes only in a run in which every member has confirmed one of its changes. So a job that changes just before it stops never prunes.
//! Let it run a few seconds longer.
//!
//! Apart from what the table lists, the size of a state depends on its data and on the number of nodes, and not on how often they have started.
//! A state from before a pruning cannot be [merged](Crdt::merge) with one from after it.
//!
//! # Members
//! One absent member stops garbage collection, and nothing else. An operator [retires](Request::Retire) a replica that will not
//! return, and [admits](Request::Admit) new ones.
//!
//! If a retired replica returns after all, it exchanges changes with the members, however much they have collected. Each of its
//! unsent changes takes effect exactly once, and removed entries do not reappear. Towards collected data, these changes count as
//! new ones: an addition survives a removal whose tombstone is gone.
//! A replica that knows that it is retired asks for changes in each interval. It learns that at its start, or with a member's next change.
//! Until then, each push of a member also sends a digest to up to [`Config::fan_out`] such replicas.
//!
//! Its items in a [list](super::List) return to their place, even if the position beside them is collected: the replica moves them
//! when it receives that collection. Until these moves arrive, the members may show the items at the end of the list. The moves win over
//! concurrent moves of the same items.
//!
//! # Copies
//! Each process needs an id of its own. Of two processes with one id, only one receives messages, and a pruning can drop the changes of the
//! other. A peer reports [`Notice::Duplicate`] once their messages have alternated in eight different seconds. For that, the driver
//! must pass on each [origin](Machine::origin). A network that spreads the messages of an ended run over as many seconds causes the same report.
//!
//! # Backups
//! A node that starts from a backup or an empty disk returns in the same way, and gets back what it has lost. Replicas always
//! converge, and the changes of the node's present run are retained. Bounded memory has a price in four cases:
//! - The disk is older than the node's last pruning, which has closed one of its epochs without the unsent changes at its end. These may be
//!   dropped.
//! - The disk is older than the node's last two prunings. What its unsent changes of *earlier* runs wrote is dropped, and what they
//!   removed remains removed. So let a restored node reach an up-to-date member before you restart it again. Another node that is just as
//!   old drops what it has received from the restored one. It gets these changes again from there, but its removals of them are undone.
//! - A change or a pruning was lost with the disk and had reached no member, but appears after the node's next pruning, from
//!   a retired replica for example. It may be dropped, and removals of the node's entries that are concurrent with this pruning may be undone.
//! - The restored node prunes before it reaches a replica that was admitted after the backup: twice as a sole member, which takes
//!   the runs [between two prunings](Config::prune_after_epochs), or once with members that are as old. Its changes since the backup may then be
//!   dropped on all nodes. So after a restore, admit such replicas again: the node rejects those that it does not know.
//!
//! **A replica that drops such a change reports it**: [`Notice::Outdated`] has the state before. A change that was sent, and later
//! overwritten or summed, causes no notice, because a pruning records where the forgotten epochs ended. Without that record, a
//! replica reports each entry that it drops, although the change may have been sent. That happens in two cases:
//! - The epoch is old. The record has those of a node's latest pruning, and earlier ones up to the default of
//!   [`Config::prune_after_epochs`] in all.
//! - A crash came between the pruning and the record, which is written just after it.
//!
//! The reported state stays in the store until the application [dismisses](Request::Dismiss) it. While 32 such states wait, a replica
//! adopts no pruning that would add another, and so falls behind. It reports that with [`Notice::Stalled`].
//!
//! Sources: Almeida et al., "Delta state replicated data types" (2018), for delta intervals. Demers et al., "Epidemic algorithms for
//! replicated database maintenance" (1987), for anti-entropy. Baquero et al., "Pure operation-based replicated data types" (2017),
//! for causal stability.

// | file | concern |
// |---|---|
// | `api.rs` | requests, notices and messages |
// | `config.rs` | the configuration, with all limits |
// | `digest.rs`, `exchange.rs` | what is sent to whom |
// | `recent.rs` | the deltas that are retained for other nodes |
// | `short.rs` | long digests as hashes |
// | `copies.rs` | two processes with one id |
// | `relay.rs` | bounded fan-out in large groups |
// | `flight.rs`, `transfer.rs`, `window.rs` | flow control, and long messages in chunks |
// | `members.rs` | admitting and retiring replicas |
// | `stability.rs`, `prune.rs` | garbage collection: when it is safe, and how epochs are pruned |
// | `summing.rs` | when counters cause an early pruning |
// | `ends.rs` | what a pruning has forgotten, for the report of lost changes |
// | `lost.rs` | the states with such changes, until the application has them |
// | `collector.rs` | what a replica of 0.1.4 asks about lists |
// | `packing.rs` | lists as runs, and the check of the type, for the disk and for peers |
// | `recovery.rs`, `log_size.rs` | durable records, log compaction and crash recovery |

mod api;
mod collector;
mod config;
mod copies;
mod digest;
mod ends;
mod exchange;
mod flight;
mod log_size;
mod lost;
mod members;
mod packing;
mod prune;
mod recent;
mod recovery;
mod relay;
mod short;
mod stability;
mod summing;
mod transfer;
mod window;

use alloc::collections::{BTreeMap, BTreeSet};

use super::replica::OwnReplica;
use super::store::Derived;
use super::{Crdt, Delta, DotStore, Refusal};
use crate::clock::{Actor, CausalContext, Epoch};
use crate::durable::Identity;
use crate::id::{NodeId, RequestId};
use crate::machine::{Capabilities, Context, Input, InputOf, Machine, Origin};
use crate::shared::Shared;
use crate::time::Delay;
use crate::versions::{CHUNKS, EPOCH_ENDS, HOLDERS, RUNS, SEALS, SHAPES, SHORT_DIGESTS};

pub use api::{Changes, Message, Notice, Purpose, Request, Timer};
pub use config::{Config, Incarnation};
pub use digest::Digest;
pub use ends::EpochEnds;
pub use members::Membership;
pub use prune::{Generation, Snapshot};
pub use recovery::{Cell, STATE};
pub use short::ShortMessage;
pub use transfer::TransferMessage;

/// One replica of a CRDT of type `S`, and its exchange with the others. See the [module](self).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(feature = "check", derive(crate::id::Permute))]
pub struct AntiEntropy<S> {
    me: NodeId,
    // The checker's symmetry reduction only swaps replicas with each other, so it leaves the configuration
    // unchanged.
    #[cfg_attr(feature = "check", permute(skip))]
    config: Shared<Config>,
    own: OwnReplica,
    /// Whether we have issued the write of `Cell::Identity` with our current epoch. It precedes all other
    /// records.
    identity_persisted: bool,
    data: Snapshot<S>,
    /// The last event of each epoch that was pruned from `data`. Used to report lost changes (see `ends.rs`).
    ends: EpochEnds,
    lost: lost::LostStates<S>,
    /// Whether recovery has found data without the check of its type. Used once, at the start.
    #[cfg_attr(feature = "check", permute(skip))]
    has_unchecked_records: Derived<bool>,
    /// The nodes that were admitted or retired.
    decisions: BTreeMap<NodeId, Membership>,
    /// The round of garbage collection that is in progress, if any (see `stability.rs`).
    round: Option<stability::Round>,
    summing: summing::Summing,
    /// The number of events that were stable at the last collection.
    collected_at: u64,
    /// How many entries were removed after the stable events of the last collection. Counted only if the
    /// state has lists.
    removed: u64,
    /// How many more collections to run even without new events. A list frees some tombstones in two stages
    /// (see "Seals" in `list/garbage.rs`).
    repeats: u8,
    /// Whether the state has contained a list, or the tombstones of one, since this process started.
    has_lists: bool,
    recent: recent::Recent<S>,
    /// Our own changes that we have not pushed to our neighbours yet.
    unsent: Delta<S>,
    /// The latest digest of each other node.
    known: BTreeMap<NodeId, Digest>,
    relay: relay::Relay<S>,
    short: short::Shortening,
    /// The epochs in which each peer has recently sent messages, to detect two processes with one id (see
    /// `copies.rs`).
    runs: BTreeMap<NodeId, copies::Runs>,
    /// The peers to which we owe a reply with the changes that they lack. It is sent once the current fsync
    /// completes.
    owed: BTreeMap<NodeId, Purpose>,
    /// Like `owed`, for replies that carry only our digest and no changes (see `flight.rs`).
    owed_announcements: BTreeMap<NodeId, Purpose>,
    flights: BTreeMap<NodeId, flight::Flight>,
    /// For each peer whose last request we answered with only our digest, the events in that digest. If the
    /// peer's next request still lacks some of them, we send the changes (see `flight.rs`).
    announced: BTreeMap<NodeId, CausalContext>,
    incoming: BTreeMap<NodeId, transfer::Incoming>,
    /// The last transfer number that we have assigned in this epoch. The epoch and the number identify a
    /// chunked transfer.
    transfers: u64,
    /// The epochs that our last pruning as a sole member has left for the next one (see `prune.rs`). Stored
    /// in [`Cell::Deferred`].
    deferred: Option<(Generation, BTreeSet<Epoch>)>,
    /// The number of entries at the end of the log that may not be durable.
    unwritten: usize,
    /// The index of the last log entry. `log_entries` is the number of entries that the log still holds.
    log_end: u64,
    log_entries: u64,
    log_size: log_size::LogSize,
    /// How many log entries with a whole state (one per pruning) were appended since the log was last
    /// compacted.
    log_prunings: u32,
    /// Whether the sync timer is set.
    syncs: bool,
}

impl<S: DotStore> AntiEntropy<S> {
    /// The state. It may be ahead of the disk: see [`Machine`].
    #[must_use]
    pub const fn state(&self) -> &Crdt<S> {
        &self.data.state
    }

    /// The origin of this replica's changes.
    #[must_use]
    pub const fn actor(&self) -> Actor {
        self.own.0.actor()
    }

    /// What this replica has.
    #[must_use]
    pub fn digest(&self) -> Digest {
        let (seen, generations) = (self.state().seen().clone(), self.data.generations().collect());
        Digest { seen, generations, decisions: self.decisions.clone() }
    }

    /// Whether all other members have this replica's digest: by their latest messages or, in a [large group](self#large-groups), by
    /// the reports of others. A message that travels in chunks counts once it has arrived whole.
    #[must_use]
    pub fn is_in_sync(&self) -> bool {
        !self.others().any(|peer| self.needs_digest(peer))
    }

    fn others(&self) -> impl Iterator<Item = NodeId> + use<'_, S> {
        let me = self.me;
        self.members().filter(move |peer| *peer != me)
    }

    fn is_equal(&self, peer: NodeId) -> bool {
        self.known
            .get(&peer)
            .is_some_and(|digest| digest.seen == *self.state().seen() && self.is_comparable(digest))
    }

    fn has_long_digest(&self) -> bool {
        digest::is_long(self.state().seen(), self.data.prunings.len() + self.decisions.len())
    }

    /// Whether the sender of `digest` has seen exactly the same prunings as we have. Only then can we
    /// exchange deltas and patches with it (see `prune.rs`).
    fn has_generations(&self, digest: &Digest) -> bool {
        self.data.generations().eq(digest.generations.iter().map(|(node, generation)| (*node, *generation)))
    }

    /// Whether `digest` has the same prunings and membership decisions as ours, so that only the events can
    /// differ.
    fn is_comparable(&self, digest: &Digest) -> bool {
        self.has_generations(digest) && digest.decisions == self.decisions
    }

    /// Whether so many log entries are waiting for an fsync that we accept no further changes.
    fn is_full(&self) -> bool {
        self.unwritten >= self.config.max_unwritten
    }

    fn identity(&self) -> Identity {
        Identity { cluster: self.config.0.cluster, node: self.me }
    }

    fn change(
        &mut self,
        id: RequestId,
        wall_ms: u64,
        ops: impl IntoIterator<Item = S::Op>,
        cx: &mut impl Context<Self>,
    ) {
        if self.is_full() {
            // A refusal changes nothing, so neither this notice nor the one below has to wait for an fsync.
            return cx.notify_immediate(Notice::Refused { id, reason: Refusal::Full });
        }
        self.own.0.set_wall_time(wall_ms);
        let is_readable = |delta: &Delta<S>| {
            cx.can_encode(&|| {
                let changes = Changes::Delta(delta.clone());
                Message::Exchange { digest: Digest::default(), purpose: Purpose::Push, changes }
            })
        };
        match self.data.state.apply_all_checked(&mut self.own.0, ops, is_readable) {
            Err(reason) => cx.notify_immediate(Notice::Refused { id, reason }),
            Ok(delta) => {
                self.publish(delta, cx);
                cx.notify(Notice::Changed { id });
            }
        }
    }

    /// Receives a message of another replica.
    fn receive(&mut self, from: NodeId, message: Message<S>, cx: &mut impl Context<Self>) {
        if self.runs.get_mut(&from).is_some_and(|runs| runs.count_return(|| cx.now())) {
            // This warning says nothing about our durable state, so it need not wait for an fsync.
            cx.notify_immediate(Notice::Duplicate { node: from });
        }
        self.dispatch(from, message, cx);
    }

    fn dispatch(&mut self, from: NodeId, message: Message<S>, cx: &mut impl Context<Self>) {
        let (message, ends) = message.split_ends();
        match message {
            Message::Exchange { digest, purpose, changes } if self.has_room_for(digest.decisions.keys()) => {
                self.on_exchange(from, digest, purpose, changes, ends, cx);
            }
            Message::Holders { digest, holders } if self.has_room_for(digest.decisions.keys()) => {
                self.on_holders(from, digest, holders, cx);
            }
            Message::Short(short) => {
                if let Some(whole) = self.expand(from, short, cx) {
                    self.dispatch(from, whole, cx);
                }
            }
            Message::AskDigest => self.on_ask_digest(from, cx),
            Message::Transfer(part) => self.on_transfer(from, part, cx),
            Message::AskCollector => self.on_ask_collector(from, cx),
            // The reply only says which release we run, so it need not wait for an fsync.
            Message::AskBridges => cx.send_immediate(from, Message::Bridges),
            // These reply to questions that only releases before 0.2 ask.
            Message::Collector { .. } | Message::Bridges => {}
            Message::Exchange { .. }
            | Message::State { .. }
            | Message::Holders { .. }
            | Message::Written { .. } => {
                // We dropped the message and changed nothing, so the notice need not wait for an fsync.
                cx.notify_immediate(Notice::Rejected { from });
            }
        }
    }

    /// Persists one of our own changes. `on_written` pushes it to the other replicas once it is durable.
    fn publish(&mut self, delta: Delta<S>, cx: &mut impl Context<Self>) {
        if !delta.is_empty() {
            self.unsent.join(&delta);
            self.record(Changes::Delta(delta), cx);
        }
    }
}

impl<S> Machine for AntiEntropy<S>
where
    S: DotStore,
{
    type Config = Incarnation;
    type Message = Message<S>;
    type Timer = Timer;
    type Request = Request<S::Op>;
    type Cell = Cell<S>;
    type Entry = Changes<S>;
    type Notice = Notice<S>;

    const CAPABILITIES: Capabilities =
        CHUNKS.union(HOLDERS).union(SEALS).union(RUNS).union(SHORT_DIGESTS).union(EPOCH_ENDS).union(SHAPES);

    fn for_peer(message: Message<S>, peer: Capabilities) -> Option<Message<S>> {
        if peer.contains(SHAPES) { Some(message) } else { message.for_older(peer) }
    }

    /// `testing::Node` passes a seed of 0 at each restart. So we also take a step of a full-period linear
    /// congruential generator, which produces every 64-bit value before it repeats one.
    fn seed_config(incarnation: &mut Incarnation, seed: u64) {
        let next = incarnation.epoch.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        incarnation.epoch.0 = next ^ seed;
    }

    /// Identifies this process by its epoch instead of a store id. A process that runs on a copy of our
    /// directory would have the same store id, and peers could not distinguish the two (see `copies.rs`).
    fn origin(&self) -> Option<Origin> {
        Some(Origin::new(self.actor().epoch.0, None))
    }

    fn admit_message(&mut self, from: NodeId, origin: Option<Origin>, _: &Message<S>) -> bool {
        if let Some(origin) = origin.filter(|_| self.is_replica(from)) {
            self.runs.entry(from).or_default().note(origin.store);
        }
        true
    }

    fn configured_node(incarnation: &Self::Config) -> Option<NodeId> {
        Some(incarnation.member.me)
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        match input {
            Input::Start => {
                self.estimate_log(cx);
                self.add_missing_check(cx);
                if let Some(delay) = self.config.max_message_delay {
                    cx.set_timer(Timer::Recheck, Delay::exactly(delay));
                }
                if !self.state().seen().is_empty() {
                    cx.notify(Notice::Restored { state: self.state().clone() });
                }
                if !self.decisions.is_empty() {
                    cx.notify(Notice::Members { members: self.members().collect() });
                }
                for (number, state) in self.lost() {
                    cx.notify(Notice::Outdated { state: state.clone(), number });
                }
                self.greet_retired(cx);
            }
            Input::Request(Request::Change { id, wall_ms, op }) => self.change(id, wall_ms, [op], cx),
            Input::Request(Request::ChangeAll { id, wall_ms, ops }) => self.change(id, wall_ms, ops, cx),
            Input::Request(Request::Retire { id, node }) => self.decide(id, node, false, cx),
            Input::Request(Request::Admit { id, node }) => self.decide(id, node, true, cx),
            Input::Request(Request::Dismiss { id, number }) => self.dismiss(id, number, cx),
            Input::Message { from, message: Message::Written { upto } } if from == self.me => {
                self.on_written(upto, cx);
            }
            Input::Message { from, message } if from != self.me && self.is_replica(from) => {
                self.receive(from, message, cx);
            }
            // The sender is not another replica. Nothing has changed, so the notice need not wait for an
            // fsync.
            Input::Message { from, .. } => cx.notify_immediate(Notice::Rejected { from }),
            Input::Timer(Timer::Sync) => self.on_sync(cx),
            Input::Timer(Timer::Recheck) => {
                self.known.clear();
                self.relay.compared.clear();
                self.greet_retired(cx);
            }
            // This machine never asks to load log entries after recovery.
            Input::Loaded { .. } => {}
        }
        self.echo(cx);
        self.set_sync_timer(cx);
    }
}
