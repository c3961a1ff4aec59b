//! The shard map: the layout as a replicated state machine.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::layout::{LayoutPart, LayoutParts};
use super::tree::{Entries, Tree};
use super::{Change, Epoch, Layout, MapError};
use crate::raft::Index;
use crate::replicated::{ActiveLevel, SessionId, StateMachine};
use crate::wire::encoded_bytes;

/// How many recent changes the map keeps, so that it can update routers incrementally. A report counts as one
/// change, plus one for each shard in it.
const MAX_RECENT: usize = 16_384;
/// A list of changes up to this size fits into any message between hosts, so we send it even if the whole
/// layout would be smaller.
const FEW_BYTES: usize = 32 << 10;

/// The state machine that decides about the [`Layout`], and issues session ids.
///
/// Its query is the epoch that a [`Router`](super::Router) has, and the answer brings that router up to date.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ShardMap {
    layout: Layout,
    last_session: SessionId,
    /// A random offset that is added to session ids, so that different clusters issue different ones.
    /// `set_level` supplies it, so it is not part of the snapshot.
    id_offset: u64,
    /// The latest changes, each keyed by the epoch of the layout that it was applied to.
    recent: Tree<Epoch, Change>,
    recent_size: usize,
}

/// A command of the [`ShardMap`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "arbitrary", derive(arbitrary::Arbitrary))]
#[non_exhaustive]
pub enum MapCommand {
    /// Changes the layout.
    Change(Change),
    /// Issues the id of a session that is valid in all groups.
    OpenSession,
}

/// The response to a [`MapCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum MapResponse {
    /// The new epoch, or why the layout is unchanged.
    Changed(Result<Epoch, MapError>),
    /// For [`Router::opened`](super::Router::opened).
    Opened(SessionId),
}

/// For [`Router::update`](super::Router::update): the changes since an epoch, or the whole layout if that epoch is too old.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct LayoutUpdate(pub(super) Update);

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Update {
    /// Consecutive changes, each with the epoch of the layout that it applies to.
    Changes(Vec<(Epoch, Change)>),
    Whole(Box<Layout>),
}

impl From<Layout> for LayoutUpdate {
    fn from(layout: Layout) -> Self {
        Self(Update::Whole(Box::new(layout)))
    }
}

fn size_of_change(change: &Change) -> usize {
    if let Change::Report { shards, .. } = change { 1 + shards.len() } else { 1 }
}

impl ShardMap {
    /// The current layout.
    #[must_use]
    pub const fn layout(&self) -> &Layout {
        &self.layout
    }

    fn remember(&mut self, before: Epoch, change: Change) {
        self.recent_size += size_of_change(&change);
        self.recent.insert(before, change);
        while self.recent_size > MAX_RECENT
            && let Some(oldest) = self.recent.pop_from(&Epoch(0), |_| true)
        {
            self.recent_size -= size_of_change(&oldest);
        }
    }
}

impl StateMachine for ShardMap {
    type Command = MapCommand;
    type Response = MapResponse;
    type Query = Epoch;
    type Answer = LayoutUpdate;
    type Snapshot = MapSnapshot;

    const APPLICATION: &'static str = "quorate-shard-map";
    // Golden files pin these types, so they need no checksum.
    const ENCODING: crate::wire::Encoding = crate::wire::Encoding::Postcard;

    fn apply(&mut self, _: Index, command: MapCommand) -> MapResponse {
        match command {
            MapCommand::Change(change) => {
                let before = self.layout.epoch();
                MapResponse::Changed(self.layout.apply(&change).inspect(|_| self.remember(before, change)))
            }
            MapCommand::OpenSession => {
                self.last_session.0 = self.last_session.0.saturating_add(1);
                MapResponse::Opened(SessionId(self.last_session.0.saturating_add(self.id_offset)))
            }
        }
    }

    fn query(&self, known: Epoch) -> LayoutUpdate {
        if known < self.layout.epoch() && self.recent.get(&known).is_none() {
            return self.layout.clone().into();
        }
        let changes: Vec<_> = self.recent.starting_at(&known).cloned().collect();
        // Changes with long keys can exceed the message limit even though the layout itself is small. Send
        // the whole layout if it is the smaller of the two.
        let bytes = encoded_bytes(&changes);
        if bytes > FEW_BYTES && bytes > encoded_bytes(&self.layout) {
            return self.layout.clone().into();
        }
        LayoutUpdate(Update::Changes(changes))
    }

    fn snapshot(&self) -> MapSnapshot {
        let (last_session, layout) = (Some(self.last_session), self.layout.parts());
        MapSnapshot { last_session, layout, recent: self.recent.entries() }
    }

    fn restore(&mut self, part: MapPart) {
        match part.0 {
            Part::LastSession(id) => self.last_session = id,
            Part::Layout(part) => self.layout.restore(part),
            Part::Recent(before, change) => self.remember(before, change),
        }
    }

    fn set_level(&mut self, active: ActiveLevel) {
        self.id_offset = active.id_offset;
    }

    /// Only changes that add nodes, groups or shards are rejected on a full disk. In particular, a move must
    /// be able to finish, because its keys may be paused until it does.
    fn may_grow(command: &MapCommand) -> bool {
        use Change::{AddNode, CreateGroup, Found, Split};
        matches!(
            command,
            MapCommand::Change(AddNode { .. } | CreateGroup { .. } | Found { .. } | Split { .. })
        )
    }

    /// A recovery has skipped the log indices from `from` to `to`. The lost entries may have issued session
    /// ids, epochs and move ids that groups and routers still hold, so we skip the same number of each
    /// instead of issuing them again.
    fn index_jumped(&mut self, from: Index, to: Index) {
        for counter in [&mut self.last_session.0, &mut self.layout.head.epoch.0] {
            *counter = counter.saturating_add(to.0.saturating_sub(from.0));
        }
        (self.recent, self.recent_size) = Default::default();
    }
}

/// A snapshot of the [`ShardMap`]. It shares its memory with the map.
#[derive(Clone, Debug)]
pub struct MapSnapshot {
    last_session: Option<SessionId>,
    layout: LayoutParts,
    recent: Entries<Epoch, Change>,
}

/// A part of a [`MapSnapshot`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MapPart(Part);

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Part {
    LastSession(SessionId),
    Layout(LayoutPart),
    Recent(Epoch, Change),
}

impl Iterator for MapSnapshot {
    type Item = MapPart;

    fn next(&mut self) -> Option<MapPart> {
        (self.last_session.take().map(Part::LastSession))
            .or_else(|| self.layout.next().map(Part::Layout))
            .or_else(|| self.recent.next().map(|(before, change)| Part::Recent(before, change)))
            .map(MapPart)
    }
}
