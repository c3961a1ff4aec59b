//! Sharding: a keyed state machine on many Raft groups, whose shards split, merge and move while they are written to.

mod api;
mod apply;
mod change;
mod group;
mod key;
mod keyed;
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
pub use map::{LayoutUpdate, MapCommand, MapPart, MapResponse, MapSnapshot, ShardMap};
pub use mover::{Mover, MoverCall};
pub use planner::{Goals, Plan, Shortfall, plan};
pub use router::{Next, RouteError, Router, Ticket};
pub use snapshot::{GroupPart, GroupSnapshot};
pub use step::{Export, Obstacle, Step, StepReply};
pub use table::{Table, TableEntries};
