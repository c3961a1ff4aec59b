//! Backup and restore of a replicated service, and disaster recovery from one surviving disk, over any store.
//!
//! Each task is a machine without I/O. Call its `next_step` in a loop, and carry out what it returns.
//!
//! | task | machine | reads | writes |
//! |---|---|---|---|
//! | back up | [`BackupWriter`] | a running [`Replica`](super::Replica), with its [`BackupPermit`] | the bytes of a file |
//! | verify | [`BackupVerifier`] | those bytes | |
//! | restore | [`Restoration::from_backup`] | those bytes | the records of a new store |
//! | recover | [`Restoration::from_survivor`] | the store of a stopped node | the records of a new store |
//!
//! `driver::service` runs the same machines, so each side reads the backups of the other.
//! [`docs/operate/recovery.md`] says how to choose a source, and which writes are lost.
//!
//! # Back up
//! 1. Send [`Request::Backup`](super::Request::Backup). The replica answers with a permit once it has every
//!    write that was acknowledged before. A replica that has diverged refuses, even in the middle of a backup.
//! 2. Pass that permit to [`BackupWriter::new`]. It takes a snapshot, so later writes do not enter the backup.
//! 3. Carry out the steps. The replica may run between them, and each step encodes about 1 MiB. For each
//!    [`BackupStep::ReadPage`], send [`Request::ReadPage`](super::Request::ReadPage) to the replica, and pass
//!    the returned `data` to [`BackupWriter::add_page`].
//! 4. At `Done`, fsync the file, and only then give it its final name.
//!
//! # Restore, or recover from one survivor
//! Both create a **new cluster** of one node. Never let a node rejoin its old cluster from a copy of its data,
//! because it would have forgotten its votes.
//!
//! 1. Stop all old nodes permanently. Otherwise a majority of them could still serve clients.
//! 2. Describe the new cluster with [`NewCluster::new`].
//! 3. Create the [`Restoration`], and carry out its steps. Make the records of each `Write` durable before the
//!    next one. To choose a source, first do a dry run for each survivor and for the latest backup, discarding
//!    the records. Within one cluster, the source whose report has the greatest `last` is the newest.
//! 4. At `Done`, recover a replica from the store, and add the other members. It has worked when the node
//!    answers a read.
//!
//! After an error or a crash, empty the store, and begin again. A restore needs memory for the state and a few
//! MiB, and a recovery for the state and about 16 MiB.
//!
//! # Example
//! This program needs the features `wire` and `testing`:
//!
//! ```
//! use std::{error::Error, io::Read, time::Duration};
//! use quorate::durable::Image;
//! use quorate::id::{ClusterId, NodeId, RequestId};
//! use quorate::raft::{self, Index, StoreId};
//! use quorate::replicated::backup::{BackupStep, BackupWriter, NewCluster, Restoration, RestorationStep};
//! use quorate::replicated::{Config, Member, Notice, Replica, Request, StateMachine};
//! use quorate::testing::{Cluster, Node};
//!
//! #[derive(Clone, Debug, Default)]
//! struct Counter(u64);
//!
//! impl StateMachine for Counter {
//!     type Command = u64;
//!     type Response = ();
//!     type Query = ();
//!     type Answer = u64;
//!     type Snapshot = [u64; 1];
//!
//!     fn apply(&mut self, _: Index, amount: u64) { self.0 = self.0.saturating_add(amount); }
//!     fn query(&self, (): ()) -> u64 { self.0 }
//!     fn snapshot(&self) -> [u64; 1] { [self.0] }
//!     fn restore(&mut self, sum: u64) { self.0 = sum; }
//! }
//!
//! fn main() -> Result<(), Box<dyn Error>> {
//!     // A cluster in memory stands for your event loop, and an `Image` for your store.
//!     let me = NodeId(1);
//!     let id = RequestId(1);
//!     let alone = |cluster| Member { me, config: Config::new(raft::Config::new(cluster, [me])).into() };
//!     let mut old = Cluster::<Replica<Counter>>::new(7);
//!     old.add(me, alone(ClusterId(1)));
//!     old.request(me, Request::Write { id, command: 5, number: None });
//!     old.advance(Duration::from_secs(2));
//!     let unix_time = Duration::from_secs(1_800_000_000); // read your wall clock
//!
//!     // Back up. The permit arrives once this replica has every acknowledged write.
//!     old.request(me, Request::Backup { id, unix_time });
//!     let notice = old.expect_notice(me, |notice| matches!(notice, Notice::BackupReady { .. }));
//!     let Notice::BackupReady { permit, .. } = notice else { unreachable!() };
//!     let mut backup = BackupWriter::new(old.machine(me), permit)?;
//!     let mut file = Vec::new();
//!     loop {
//!         match backup.next_step(&old.machine(me).status())? {
//!             BackupStep::Write(bytes) => file.extend(bytes),
//!             BackupStep::ReadPage(_) => unreachable!("a counter has no archive"),
//!             BackupStep::Done(_) => break,
//!         }
//!     }
//!
//!     // Restore into an empty store, under another cluster id.
//!     let mut store = Image::default();
//!     let random = StoreId(0x51c3_9d27_04be_a6f8); // draw your own
//!     let max_message_bytes = 8192; // `WireOptions::max_message_bytes` of the new nodes
//!     let cluster = NewCluster::new(alone(ClusterId(2)), &store, random, unix_time, max_message_bytes)?;
//!     let mut restoration = Restoration::from_backup(cluster, Counter::default(), None);
//!     let mut input = file.as_slice();
//!     let mut buffer = [0; 4096];
//!     let restored = loop {
//!         match restoration.next_step()? {
//!             RestorationStep::Read => {
//!                 let count = input.read(&mut buffer)?;
//!                 restoration.feed(&buffer[..count]);
//!             }
//!             RestorationStep::Write(records) => records.into_iter().try_for_each(|record| store.apply(record))?,
//!             RestorationStep::Report(stage, progress) => println!("{progress} {stage}"),
//!             RestorationStep::Done(restored) => break restored,
//!         }
//!     };
//!     println!("{restored}"); // what may be lost, and what to do next
//!
//!     let mut new = Cluster::<Replica<Counter>>::new(7);
//!     new.add_node(Node::with_disk(me, alone(ClusterId(2)), store, 0));
//!     new.advance(Duration::from_secs(2));
//!     assert_eq!(new.machine(me).state().0, 5);
//!     Ok(())
//! }
//! ```
//!
//! [`docs/operate/recovery.md`]: ../../../quorate/manual/recovery/index.html

// | file | concern |
// |---|---|
// | `backup/format.rs` | the bytes of a backup |
// | `backup/writer.rs` | a replica writes a backup |
// | `backup/survivor.rs` | the state on the disk of a stopped node |
// | `backup/sources.rs` | which source is the newest |
// | `backup/restoration.rs` | a state is rebuilt from either source |
// | `backup/founder.rs` | that state founds a new cluster |
// | `backup/loading.rs` | a state is rebuilt in memory alone, for a group of shards |
// | `backup/disk.rs` | the same tasks for a state on disk |
// | `backup/fault.rs` | errors |

pub(crate) mod disk;
mod fault;
mod format;
pub(crate) mod founder;
#[cfg(feature = "sharding")]
pub(crate) mod loading;
mod restoration;
pub(crate) mod sources;
mod survivor;
mod writer;

use alloc::string::String;
use core::fmt;

use super::Operation;
use crate::Run;
use crate::durable::{Identity, Record};
use crate::raft::{Cell, Entry, Index, Position};

pub use super::health::Progress;
pub use fault::BackupFault;
pub use format::BackupVerifier;
pub use founder::{NewCluster, Restored};
pub use restoration::{Restoration, RestorationStep};
pub use sources::{NewerSource, RecoveryPlan, RecoverySource, SourceVerdict};
pub use writer::{BackupPermit, BackupStep, BackupWriter};

type StoreRecord = Record<Cell, Entry<Operation>>;

/// The description of a complete backup.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct BackupSummary {
    /// The node that wrote it.
    pub source: Identity,
    /// The [name](super::StateMachine::APPLICATION) of its state machine.
    pub application: String,
    /// The last entry that it contains.
    pub last: Position,
    /// The active [version](super::StateMachine::set_version) of the state machine.
    pub version: u32,
    /// When it began, by the clock of its node.
    pub unix_seconds: u64,
    /// The size of the file.
    pub bytes: u64,
    /// The checksum of the file. It detects damage, not attacks.
    pub checksum: u64,
}

/// What a backup, a restore or a recovery is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Stage {
    /// It reads a backup or a snapshot. Progress is in bytes.
    Reading,
    /// It applies the log of a surviving disk. Progress is in entries.
    Replaying,
    /// It writes a backup or a new store. Progress is in bytes.
    Writing,
}

/// One item read from a backup or from a surviving store. The variants arrive in this order. Only a store
/// has `Entry` items.
enum Item {
    Header(format::Header),
    Chunk(Run<u8>),
    SnapshotEnd,
    Entry(Index, Entry<Operation>),
    StateEnd,
    Page(Run<u8>),
    End,
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Reading => "bytes read",
            Self::Replaying => "entries applied",
            Self::Writing => "bytes written",
        })
    }
}
