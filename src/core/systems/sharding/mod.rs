//! Sharding: one keyed state machine on many Raft groups, with shards that split, merge and move while they are written to.
//!
//! # Start here
//! 1. Store your state in a [`Table`], by [`Key`].
//! 2. Implement [`Keyed`], and choose its [`Partitioning`]: by hash slot or by range.
//! 3. Run it with `driver::sharding`. Its [`Layout`] shows where each [`Shard`] is. [`docs/systems/sharding.md`] is the guide.
//!
//! # Without the driver
//! Only an event loop of your own needs the other types. None of them does I/O.
//!
//! | part | purpose | its commands and replies |
//! |---|---|---|
//! | [`ShardMap`] | records the owner of each shard, on a Raft group of its own | [`MapCommand`], [`MapResponse`], [`Change`] |
//! | [`Group`] | runs your machine for the shards that it owns | [`GroupCommand`], [`GroupQuery`], [`GroupResponse`] |
//! | [`Router`] | finds owners, and retries commands | [`Ticket`], [`Next`], [`RouteError`] |
//! | [`Mover`] | migrates a shard | [`MoverCall`], [`Step`], [`StepReply`], [`Export`] |
//! | [`plan()`] | chooses splits, merges and moves | [`Goals`], [`Plan`], [`Shortfall`] |
//!
//! ```
//! use quorate::id::{GroupId, NodeId};
//! use quorate::{raft::Index, replicated::StateMachine, sharding::*};
//!
//! #[derive(Default)]
//! struct Counters(Table<u64>);
//!
//! impl StateMachine for Counters {
//!     type Command = String;
//!     type Response = u64;
//!     type Query = String;
//!     type Answer = Option<u64>;
//!     type Snapshot = Table<u64>;
//!
//!     fn apply(&mut self, _: Index, name: String) -> u64 {
//!         let count = self.query(name.clone()).unwrap_or(0).saturating_add(1);
//!         self.0.insert(Key::slot(name), count);
//!         count
//!     }
//!     fn query(&self, name: String) -> Option<u64> { self.0.get(&Key::slot(name)).copied() }
//!     fn snapshot(&self) -> Table<u64> { self.0.clone() }
//!     fn restore(&mut self, (key, count): (Key, u64)) { self.import(key, count) }
//! }
//!
//! impl Keyed for Counters {
//!     type Value = u64;
//!
//!     fn command_keys(name: &String) -> Vec<Key> { vec![Key::slot(name)] }
//!     fn query_keys(name: &String) -> Vec<Key> { vec![Key::slot(name)] }
//!     fn export(&self, range: &KeyRange) -> impl Iterator<Item = (Key, u64)> { self.0.export(range) }
//!     fn import(&mut self, key: Key, count: u64) { self.0.insert(key, count); }
//!     fn drop_range(&mut self, range: &KeyRange, limit: usize) -> usize { self.0.drop_range(range, limit) }
//!     fn measure(&self, range: &KeyRange) -> Measure { self.0.measure(range) }
//! }
//!
//! // An adapter sends these calls through Raft. Here they are pure steps.
//! fn run_move(layout: &mut Layout, groups: &mut [Group<Counters>]) {
//!     let mut mover = Mover::new(layout.moves().next().unwrap().clone());
//!     while let Some(call) = mover.call() {
//!         match call {
//!             MoverCall::Map(change) => mover.on_map(layout.apply(&change)),
//!             MoverCall::Write(id, step) => match groups[id.0 as usize - 1].apply(Index(1), GroupCommand::Step(step)) {
//!                 GroupResponse::Step(reply) => mover.on_group(reply),
//!                 _ => mover.on_failure(layout),
//!             },
//!             MoverCall::Read(id, export) => match groups[id.0 as usize - 1].query(GroupQuery::Export(export)) {
//!                 GroupAnswer::Step(reply) => mover.on_group(reply),
//!                 _ => mover.on_failure(layout),
//!             },
//!         }
//!     }
//! }
//!
//! let (mut layout, mut groups) = (Layout::default(), [Group::default(), Group::default()]);
//! let (node, from, to) = (NodeId(1), GroupId(1), GroupId(2));
//! layout.apply(&Change::AddNode { id: node, node: NodeInfo::new("10.0.0.1:7000") })?;
//! layout.apply(&Change::CreateGroup { id: from, members: vec![node] })?;
//! layout.apply(&Change::CreateGroup { id: to, members: vec![node] })?;
//! layout.apply(&Change::Found { partitioning: Counters::PARTITIONING, groups: vec![from] })?;
//! run_move(&mut layout, &mut groups);
//!
//! let mut router = Router::default();
//! router.update(layout.clone().into());
//! router.opened(quorate::replicated::SessionId(1));
//! let mut ticket = router.write(&[Key::slot("visits")]);
//! let Next::Send { number, .. } = router.next(&mut ticket)? else { panic!() };
//! let write = GroupCommand::Write { command: "visits".to_owned(), number };
//! assert_eq!(groups[0].apply(Index(1), write.clone()), GroupResponse::Written(1));
//!
//! // The response is lost, and the shard moves. The retry is redirected, and does not count again.
//! layout.apply(&Change::Move { range: KeyRange::all(), from, to })?;
//! run_move(&mut layout, &mut groups);
//! assert!(matches!(groups[0].apply(Index(2), write.clone()), GroupResponse::Refused(Refusal::Moved(Some(_)))));
//! assert_eq!(groups[1].apply(Index(1), write), GroupResponse::Written(1));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # The rules of a move
//! At most one group serves a key, for reads too. Any party may crash at any step.
//!
//! 1. The map gives each move a higher id than the one before. A group takes part in one move at a time, and
//!    rejects the steps of earlier moves.
//! 2. The source continues to serve the range, and records each written key in a *journal*. The mover copies
//!    the range, the journalled keys and the client sessions in *chunks*. The destination stores how far the
//!    copy has come (the *cursor*), and accepts only the chunk that starts there.
//! 3. When about two chunks of writes are left, the source *stops* the range: it rejects reads and writes of
//!    those keys. If writers outrun the copy, the source admits one write for every two that are copied, so
//!    it reaches this point under any load.
//! 4. After the destination has committed the last chunk of the stopped source, the map completes the move.
//!    Until then, anyone may undo it. The map makes this decision only once.
//! 5. If the move is *complete*, the destination starts to serve the range, and the source drops it. If it is
//!    *undone*, the source resumes serving, and the destination drops its copy. Then the map forgets the
//!    move.
//! 6. If the source of an undone move does not answer, the driver finishes the move without it, to free the
//!    destination for other moves. That source resumes by itself once a layout shows that it still owns the
//!    shard and is no longer part of the move.
//!
//! Keys pause from step 3 to step 5: for four commits, and one more for each further chunk. They stay paused while the map or one
//! of the two groups lacks a majority. Other keys do not need the map.
//!
//! # Retries
//! The map issues session ids that are valid in all groups, and a router numbers the commands of its session.
//! A group keeps the response to each command until the router acknowledges it. If the command's lowest key
//! moves, the response moves with it, so the new owner recognises a retry. At its [limits](GroupLimits) a
//! group expires its oldest sessions. A command with an unanswered attempt then fails as
//! [in doubt](RouteError::InDoubt); it never runs twice.
//!
//! # What is not supported
//! - A command over several shards. [Hash tags](slot_of) keep related keys together.
//! - Restoring a backup of only the map or only one group: it would own keys that it has given away. The driver
//!   restores shards by moves instead.
//! - Moving a machine with an archive. For log time, see [`Keyed::expiring`].
//!
//! [`docs/systems/sharding.md`]: ../../quorate/manual/sharding/index.html

// | file | concern |
// |---|---|
// | `key.rs`, `keyed.rs` | keys, ranges and slots; the trait of the application |
// | `table.rs`, `tree.rs` | an ordered map whose snapshots share its memory |
// | `layout.rs`, `change.rs`, `apply.rs`, `map.rs` | the layout, its changes, their rules, and its state machine |
// | `api.rs`, `group.rs`, `snapshot.rs` | the state machine of a group |
// | `member.rs`, `source.rs`, `ranges.rs`, `sessions.rs` | a group's ownership, its roles in a move, and its sessions |
// | `arrival.rs` | the conversion and the expiry of imported values |
// | `mover.rs`, `step.rs` | the order of a move, and its messages |
// | `router.rs` | the client's side |
// | `gate.rs` | which senders belong to the cluster |
// | `adapter.rs` | the decisions of a node of `driver::sharding` |

pub(crate) mod adapter;
mod api;
mod apply;
pub(crate) mod arrival;
mod change;
pub(crate) mod gate;
mod group;
mod key;
pub(crate) mod keyed;
mod layout;
mod map;
mod member;
mod mover;
mod planner;
mod ranges;
mod router;
mod sessions;
mod snapshot;
mod source;
mod step;
mod table;
mod tree;

pub use api::{GroupAnswer, GroupCommand, GroupLimits, GroupQuery, GroupResponse, Refusal, Route};
pub use change::{Change, MapError};
pub use group::Group;
pub use key::{Key, KeyRange, Partitioning, SLOTS, slot_of};
pub use keyed::{Keyed, Measure};
pub use layout::{Epoch, GroupInfo, Layout, MAP, MoveId, MovePhase, NodeInfo, Shard, ShardMove};
pub use map::{LayoutUpdate, MapCommand, MapResponse, ShardMap};
pub use mover::{Mover, MoverCall};
pub use planner::{Goals, Plan, Shortfall, plan};
pub use router::{Next, RouteError, Router, Ticket};
pub use step::{Export, Obstacle, Step, StepReply};
pub use table::Table;

/// Not part of the public API: see `internal/hidden.rs`.
pub(crate) mod hidden {
    pub use super::map::{MapPart, MapSnapshot};
    pub use super::snapshot::{GroupPart, GroupSnapshot};
    pub use super::table::TableEntries;
}
