//! Leaderless quorum replication: keyed registers on N fixed members, with read quorums (R), write quorums (W) and read repair.
//! Every member coordinates operations. There is no election, so the failure of a minority causes no pause.
//!
//! # Start here
//! Applications use `driver::leaderless`, and [`docs/systems/leaderless.md`] is the guide. In an event loop of your own:
//!
//! 1. List the members in a [`Config`]. Its [`Quorums`] set R, W and the [`Consistency`].
//! 2. Recover the [`Registers`] of each member from a [`Launch`].
//! 3. Send a [`Request`] to any member. A [`Notice`] has the result or the [`Error`].
//!
//! `Message`, `Cell`, `Entry`, `Timer` and the types inside them are internal: an event loop passes and
//! stores them unread.
//!
//! # The protocol
//! By default each key is a linearizable register (ABD: Attiya, Bar-Noy and Dolev 1995; several writers as in Lynch and
//! Shvartsman 1997). A register has no compare-and-swap and no transactions: those need consensus.
//!
//! - A **write** asks R members for their tags, and stores its value under a higher tag on W members.
//! - A **read** asks R members for their values. It returns the newest once W members have stored it.
//! - A **deletion** writes a tombstone. Tombstones are never dropped, so a deleted key stays deleted.
//! - A **store** counts for quorums only after all members have registered its random id. So a new cluster needs all members
//!   once, and an emptied disk is [excluded](Status::Excluded) until it is [rebuilt](Request::Rebuild).
//!
//! An older copy of a disk has the id of the original, and is not detected. Never restore one: rebuild an empty store.
//!
//! # Overload
//! A member that is offered more than its links carry serves most of that capacity, and fails the rest. After
//! an operation has timed out, the member limits those in flight to the number that have recently succeeded,
//! until a whole [`Config::timeout`] passes without another timeout. Further operations queue at the member.
//! If they time out there, they fail with [`Error::NoQuorum`], and have no effect. Those that have waited
//! long go last, so operations that are open at the same time may take effect in any order.
//!
//! These rules have limits:
//!
//! - Until an operation times out, all are sent immediately. Only [`Config::max_operations`] bounds a sudden
//!   batch, and later operations wait behind it on the links.
//! - A member cannot tell high latency from a long queue. Suppose that even a single read takes two fifths of
//!   the timeout, or a single write half of it, as with fsyncs of 600 ms. After one timeout, the limit can
//!   then stay below a load that the cluster could serve, until that load falls. Raise the timeout to three
//!   times such a duration.
//!
//! # Example
//! ```
//! use quorate::durable::{Image, Recover};
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::leaderless::{Config, Launch, Notice, Registers, Request};
//! use quorate::machine::{Effect, Input, Machine};
//! use quorate::time::Time;
//!
//! let config = Config::new(ClusterId(1), [NodeId(1)]); // one member is its own quorum
//! let random = 4; // from your random number generator
//! let node = Registers::<u64, u64>::recover(Launch::new(NodeId(1), config, random), &Image::default(), 0)?;
//! let (node, _) = node.stepped(Input::Start, Time::ZERO, &[]);
//! let put = Request::Put { id: RequestId(1), key: 7, value: 42 };
//! let (_, effects) = node.stepped(Input::Request(put), Time::ZERO, &[]);
//! // The answer follows the record, so it leaves only once the value is durable.
//! assert!(matches!(effects[..], [Effect::Persist(_), Effect::Notify { notice: Notice::Written { result: Ok(()), .. }, .. }]));
//! # Ok::<(), quorate::durable::RecoverError>(())
//! ```
//!
//! [`docs/systems/leaderless.md`]: ../../quorate/manual/leaderless/index.html

// | file | concern |
// |---|---|
// | `backlog.rs` | backpressure for a slow disk |
// | `config.rs` | members, quorums, limits |
// | `flow.rs` | under overload, operations wait at their coordinator, and duplicates are limited |
// | `message.rs` | messages and records |
// | `request.rs` | requests, notices, errors |
// | `operations.rs` | the two phases of reads and writes; read repair |
// | `pace.rs` | when a rebuild repeats its request for a chunk |
// | `room.rs` | keys, values and chunks must fit into messages |
// | `stores.rs` | founding, emptied disks, rebuilds |
// | `table.rs` | this member's copies, and their compacted log |

mod backlog;
mod config;
mod flow;
mod message;
mod operations;
mod pace;
mod request;
mod room;
mod stores;
mod table;

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::sync::Arc;
use alloc::vec;

use crate::Payload;
use crate::durable::{DurableState, IDENTITY, Identity, Image, Record, Recover, RecoverError, read_cell};
use crate::id::{CellId, NodeId};
use crate::machine::{Context, InnerContext, Input, InputOf, Machine};
use crate::quorum::SlotSet;
use crate::time::Delay;
use backlog::{Backlog, waiting_bytes};
use flow::{Flow, ProbeNumber};
use operations::{Intent, Operation};
use stores::Joining;
use table::Table;

pub use config::{Config, Consistency, Launch, Quorums};
pub use message::Version;
pub use request::{Error, Notice, Rejection, Request, Status};

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::message::{Body, Cell, Entry, Membership, Message, OperationId, Standing, StoreId, Tag};
    pub use super::request::Timer;
}
pub(crate) use hidden::*;

/// The cell that records the members and their stores.
pub const MEMBERSHIP: CellId = CellId(1);

/// One member: a replica of all registers, and the coordinator of its application's operations. See [the module](self).
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Registers<K, V> {
    config: Arc<Config>,
    me: NodeId,
    /// This node's index in the sorted list of members. Members are identified by such *slots* throughout
    /// this module.
    slot: usize,
    membership: Membership,
    has_identity: bool,
    /// Whether we have handled the first input since recovery, which increments and persists
    /// `membership.run`.
    has_started: bool,
    joining: Joining<K>,
    table: Table<K, V>,
    /// The operations in progress that this node coordinates, by sequence number.
    operations: BTreeMap<u64, Operation<K, V>>,
    next_sequence: u64,
    next_probe: ProbeNumber,
    flow: Flow,
    is_timer_set: bool,
    backlog: Backlog,
}

impl<K: Payload + Ord, V: Payload> Machine for Registers<K, V> {
    type Config = Launch;
    type Message = Message<K, V>;
    type Timer = Timer;
    type Request = Request<K, V>;
    type Cell = Cell;
    type Entry = Entry<K, V>;
    type Notice = Notice<V>;

    fn configured_node(launch: &Self::Config) -> Option<NodeId> {
        Some(launch.me)
    }

    /// The number changes even with a seed of 0, which `testing::Node` passes at a restart.
    fn seed_config(launch: &mut Launch, seed: u64) {
        launch.entropy = launch.entropy.wrapping_add(1 << 32) ^ seed;
    }

    fn step(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        let mut bytes = 0_u64;
        let measured = InnerContext::<Self, _, _, _>::new(cx, |effect, cx| {
            bytes = bytes.saturating_add(waiting_bytes(&effect));
            cx.emit(effect);
        });
        self.handle(input, &mut measured.with_encoding(|message| message));
        if self.backlog.add(bytes, self.config.max_backlog_bytes) {
            self.send(self.slot, Body::Synced, cx);
        }
    }
}

impl<K: Payload + Ord, V: Payload> Registers<K, V> {
    fn handle(&mut self, input: InputOf<Self>, cx: &mut impl Context<Self>) {
        if !core::mem::replace(&mut self.has_started, true) {
            let identity = Identity { cluster: self.config.cluster, node: self.me };
            identity.persist(&mut self.has_identity, Cell::Identity, cx);
            // Operation ids and tags contain the run number, so each restart needs a new one. Every message
            // waits until this record is durable, so a crash cannot make us reuse a number that others have
            // seen.
            self.membership.run = self.membership.run.wrapping_add(1);
            self.persist_membership(cx);
            if self.membership.standing == Standing::Excluded {
                // Report the exclusion again after each restart. An application that reacts to this notice
                // with a rebuild may have crashed before it requested one.
                cx.notify(Notice::Status(Status::Excluded));
            }
            self.join(cx);
        }
        match input {
            Input::Start | Input::Loaded { .. } => {}
            Input::Message { from, message: Message { body: Body::Synced, .. } } if from == self.me => {
                self.backlog.on_marker();
            }
            Input::Message { .. } if self.backlog.is_full(self.config.max_backlog_bytes) => {}
            Input::Message { from, message } => self.receive(from, message, cx),
            Input::Timer(Timer::Retry) => {
                self.is_timer_set = false;
                self.join(cx);
                self.retry(cx);
            }
            Input::Request(Request::Get { id, key }) => self.begin(id, key, Intent::Read, cx),
            Input::Request(Request::Put { id, key, value }) => {
                self.begin(id, key, Intent::Write(Some(value)), cx);
            }
            Input::Request(Request::Delete { id, key }) => self.begin(id, key, Intent::Write(None), cx),
            Input::Request(Request::Rebuild) => self.rebuild(cx),
        }
        self.start_queued(cx);
        if self.operations.is_empty() {
            self.flow = Flow::default();
        }
        let needs_timer = !self.counts() || !self.operations.is_empty();
        match (core::mem::replace(&mut self.is_timer_set, needs_timer), needs_timer) {
            (false, true) => cx.set_timer(Timer::Retry, Delay::exactly(self.config.retry_interval)),
            (true, false) => cx.cancel_timer(Timer::Retry),
            _ => {}
        }
    }

    /// Whether this store counts for quorums. It may be ahead of the disk, unlike [`Notice::Status`].
    #[must_use]
    pub const fn status(&self) -> Status {
        match self.membership.standing {
            Standing::Counting => Status::Counting,
            Standing::Rebuilding => Status::Rebuilding,
            Standing::Excluded => Status::Excluded,
            Standing::New => Status::Founding,
        }
    }

    /// This member's copy of `key`, for inspection. It may be stale or not durable yet: clients need [`Request::Get`].
    #[must_use]
    pub fn local(&self, key: &K) -> Option<&Version<V>> {
        self.table.get(key)
    }

    /// Whether the operation `id` of this node is open: it belongs to this run, and has not ended.
    #[must_use]
    pub fn is_open(&self, id: OperationId) -> bool {
        id.run == self.membership.run && self.operations.contains_key(&id.sequence)
    }

    /// Checks the invariants and the limits of the state.
    ///
    /// # Errors
    /// The violated invariant: a bug in this crate.
    pub fn check(&self) -> Result<(), &'static str> {
        if self.operations.len() > self.config.max_operations {
            return Err("more operations are open than max_operations");
        }
        self.table.check()
    }

    fn receive(&mut self, from: NodeId, message: Message<K, V>, cx: &mut impl Context<Self>) {
        let Message { store, body } = message;
        // Each `notify_immediate` here only reports a dropped message. That says nothing about our durable
        // state, so it need not wait for an fsync.
        let reject = |reason| Notice::Rejected { from, reason };
        let Some(slot) = self.members().binary_search(&from).ok().filter(|slot| *slot != self.slot) else {
            return cx.notify_immediate(reject(Rejection::NotAMember));
        };
        match body {
            Body::Join { quorums, .. } if quorums != self.membership.quorums => {
                cx.notify_immediate(reject(Rejection::OtherQuorums));
                self.introduce(slot, store, cx);
            }
            Body::Join { receiver, replaces, .. } => self.on_join(slot, store, receiver, replaces, cx),
            Body::Known { quorums, .. } if quorums != self.membership.quorums => {
                cx.notify_immediate(reject(Rejection::OtherQuorums));
            }
            Body::Known { asker, registered, .. } => {
                if asker == self.membership.store && !self.counts() {
                    self.on_known(slot, store, registered, cx);
                }
            }
            _ if self.store_at(slot) != Some(store) => {
                // The sender's store is not the one that we have registered for that member, so drop the
                // message. Report it only if we have registered another one: if our own store is new, we
                // simply don't know the sender's yet.
                if self.store_at(slot).is_some() {
                    cx.notify_immediate(reject(Rejection::OtherStore));
                }
            }
            Body::Chunk { asker, after, entries, is_last } => {
                if asker == self.membership.store {
                    self.on_chunk(slot, after.as_ref(), entries, is_last, cx);
                }
            }
            _ if !self.counts() => {}
            Body::Copy { after } => {
                let chunk = self.chunk(store, after.as_ref(), cx);
                self.send(slot, chunk, cx);
            }
            Body::ReadTag { id, key } => self.send(slot, Body::Tag { id, tag: self.table.tag(&key) }, cx),
            Body::Read { id, key } => {
                let version = self.table.version(&key);
                self.send(slot, Body::Value { id, key, version }, cx);
            }
            Body::Write { id, key, version } => {
                self.store(key, version, cx);
                if let Some(id) = id {
                    self.send(slot, Body::Written { id }, cx);
                }
            }
            Body::Tag { id, tag } => self.on_tag(slot, id, tag, cx),
            Body::Value { id, key, version } => self.on_value(slot, id, key, version, cx),
            Body::Written { id } => self.on_written(slot, id, cx),
            Body::Synced => {}
        }
    }

    fn members(&self) -> &[NodeId] {
        &self.membership.quorums.members
    }

    const fn counts(&self) -> bool {
        matches!(self.membership.standing, Standing::Counting)
    }

    /// The slots of all members except this node and those in `done`.
    fn others(&self, done: SlotSet) -> impl Iterator<Item = usize> + use<K, V> {
        let me = self.slot;
        (0..self.members().len()).filter(move |slot| *slot != me && !done.contains(*slot))
    }

    fn send(&self, slot: usize, body: Body<K, V>, cx: &mut impl Context<Self>) {
        if let Some(to) = self.members().get(slot) {
            cx.send(*to, Message { store: self.membership.store, body });
        }
    }

    fn store(&mut self, key: K, version: Version<V>, cx: &mut impl Context<Self>) {
        self.table.store(key, version, self.config.log_slack_bytes, &mut |record| cx.persist(record));
    }

    fn persist_membership(&self, cx: &mut impl Context<Self>) {
        cx.persist(Record::Put { cell: MEMBERSHIP, value: Cell::Membership(self.membership.clone()) });
    }
}

impl<K: Payload + Ord, V: Payload> Recover for Registers<K, V> {
    fn recover(
        Launch { me, config, entropy }: Launch,
        stored: &(impl DurableState<Cell, Entry<K, V>> + ?Sized),
        _applied: u64,
    ) -> Result<Self, RecoverError> {
        config.validate().map_err(RecoverError::config)?;
        let quorums = &config.quorums;
        let slot = quorums.members.binary_search(&me).map_err(|_| {
            RecoverError::Config(format!("members is {:?}, without this node: add {me}", quorums.members))
        })?;
        let found = read_cell!(stored, IDENTITY, Cell::Identity(identity) => identity);
        let identity = Identity { cluster: config.cluster, node: me };
        let has_identity = identity.recover(found, stored, &[MEMBERSHIP])?;
        let table = Table::recover(stored)?;
        let membership = match read_cell!(stored, MEMBERSHIP, Cell::Membership(found) => found) {
            Some(found) if found.quorums != *quorums => {
                return Err(RecoverError::Config(format!(
                    "quorums is {quorums:?}, but the store was created with {:?}: use those",
                    found.quorums
                )));
            }
            Some(found) if found.stores.len() != quorums.members.len() => {
                return Err(RecoverError::Inconsistent("the registered stores do not match the members"));
            }
            Some(found) => found,
            None if table.keys() > 0 => return Err(RecoverError::Missing(MEMBERSHIP)),
            None => Membership {
                quorums: quorums.clone(),
                store: StoreId(entropy),
                run: entropy,
                standing: Standing::New,
                stores: vec![None; quorums.members.len()],
            },
        };
        Ok(Self {
            config,
            me,
            slot,
            membership,
            has_identity,
            has_started: false,
            joining: Joining::default(),
            table,
            operations: BTreeMap::new(),
            next_sequence: 0,
            next_probe: ProbeNumber::FIRST,
            flow: Flow::default(),
            is_timer_set: false,
            backlog: Backlog::default(),
        })
    }

    fn check_durable_state(&self, image: &Image<Cell, Entry<K, V>>) -> Result<(), &'static str> {
        let launch = Launch::new(self.me, Arc::clone(&self.config), self.membership.store.0);
        let recovered = Self::recover(launch, image, 0).map_err(|_| "recovery fails")?;
        if recovered.membership != self.membership {
            return Err("the memberships differ");
        }
        if recovered.table.has_same_entries(&self.table) { Ok(()) } else { Err("the registers differ") }
    }
}

/// Implements `Permute` as a no-op. Tags break ties between writers by node id, so members are not
/// interchangeable, and the model checks use no symmetry reduction.
macro_rules! not_renamed {
    ($($name:ident<$($parameter:ident),+>),+) => {
        $(#[cfg(feature = "check")]
        impl<$($parameter),+> crate::id::Permute for $name<$($parameter),+> {
            fn permute(&mut self, _: &crate::id::Permutation<'_>) {}
        })+
    };
}
not_renamed!(Registers<K, V>, Message<K, V>, Entry<K, V>, Request<K, V>, Notice<V>);
