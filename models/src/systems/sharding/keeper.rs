//! The keeper of one node, while its shard moves twice and the node leaves. The node skips layouts, crashes between any two
//! chores, and may lose its disk.
//!
//! The keeper is no state machine on Raft, so it lives in the only client, and the log stays empty.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use quorate::id::{GroupId, NodeId};
use quorate::internal::sharding::{Affiliation, Chore, Keeper, Profile, Saved, Timing};
use quorate::sharding::{Change, KeyRange, Layout, MAP, MoveId, NodeInfo, Partitioning, ShardMap};
use quorate::time::Time;
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{Client, Model, Property, Reply, Scope, View};

const NOT_NEEDED: &str = "a deleted replica is not the map, and is in no later layout";
const SAME_DISK: &str =
    "a node with an emptied disk neither founds a group again nor leaves for its predecessor";
const KNOWN: &str = "the saved layout knows of each stored group";
const EXACT: &str = "after its chores, a node stores exactly its groups of the layout";
const DELETED: &str = "a replica is deleted";
const LEFT: &str = "the node leaves the cluster";

const ME: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
const DISK: u64 = 7;

/// Each layout since the founding. The shard moves to a second group of this node, and then to one without it.
static HISTORY: LazyLock<Vec<Layout>> = LazyLock::new(|| {
    let mut history = vec![Layout::default()];
    let mut apply = |change: &dyn Fn(MoveId) -> Change| {
        let mut layout = history.last().cloned().unwrap_or_default();
        let moving = layout.moves().next().map_or(MoveId(0), |it| it.id);
        let _refusal_leaves_the_goals_unreached = layout.apply(&change(moving));
        history.push(layout);
    };
    apply(&|_| Change::AddNode { id: ME, node: NodeInfo::new("").disk(DISK) });
    apply(&|_| Change::AddNode { id: PEER, node: NodeInfo::new("") });
    apply(&|_| Change::CreateGroup { id: GroupId(1), members: vec![ME, PEER] });
    apply(&|_| Change::Found { partitioning: Partitioning::Order, groups: vec![GroupId(1)] });
    apply(&Change::Forget);
    for (from, to, members) in
        [(GroupId(1), GroupId(2), vec![ME, PEER]), (GroupId(2), GroupId(3), vec![PEER])]
    {
        apply(&|_| Change::CreateGroup { id: to, members: members.clone() });
        apply(&|_| Change::Move { range: KeyRange::all(), from, to });
        apply(&Change::Complete);
        apply(&Change::Forget);
        apply(&|_| Change::RetireGroup(from));
    }
    apply(&|_| Change::RemoveNode(ME));
    history
});

#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Action {
    /// The node reconciles with the layout at this place of the history.
    Adopt(usize),
    Chore,
    Restart,
    /// The node starts with an empty directory, under its old id.
    LoseDisk,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct Store {
    saved: Saved,
    stored: BTreeSet<GroupId>,
    /// A host never creates a group again that it has removed.
    removed: BTreeSet<GroupId>,
    keeper: Keeper,
    /// The next chore is the last.
    chores: Vec<Chore>,
    /// The place of the node's layout in the history.
    seen: usize,
    is_reconciled: bool,
    has_left: bool,
}

pub(super) fn world() -> (Store, Scope) {
    (Store::start(Saved::new(DISK, vec![ME, PEER]), BTreeSet::new(), BTreeSet::new()), Scope::new(1))
}

impl Store {
    fn start(saved: Saved, stored: BTreeSet<GroupId>, removed: BTreeSet<GroupId>) -> Self {
        let profile = Profile::new(ME, NodeInfo::new(""), Partitioning::Order, BTreeMap::new(), &saved);
        let keeper = Keeper::new(&profile, saved.clone());
        let chores = keeper.start(&Vec::from_iter(stored.clone()));
        let seen = HISTORY.iter().position(|layout| *layout == saved.layout).unwrap_or(0);
        let mut store = Self {
            saved,
            stored,
            removed,
            keeper,
            chores: Vec::new(),
            seen,
            is_reconciled: false,
            has_left: false,
        };
        store.enqueue(chores);
        store
    }

    /// Peers and running replicas are volatile, so their chores would only multiply the states.
    fn enqueue(&mut self, mut chores: Vec<Chore>) {
        chores.retain(|chore| !matches!(chore, Chore::SetPeer(..) | Chore::RemovePeer(_) | Chore::Start(_)));
        chores.reverse();
        self.chores = chores;
    }

    fn adopt(&mut self, at: usize) {
        let stored = Vec::from_iter(self.stored.clone());
        let timing = Timing::default();
        let chores =
            self.keeper.reconcile(&HISTORY[at], Affiliation::default(), &stored, false, &timing, Time::ZERO);
        if let Ok(chores) = chores {
            self.seen = at;
            self.is_reconciled = true;
            self.enqueue(chores);
        }
    }

    fn perform(&mut self, chore: &Chore, cx: &mut Client<'_, Self>) {
        match *chore {
            Chore::Save => self.saved = self.keeper.saved().clone(),
            Chore::Delete(group) => {
                let is_needed = HISTORY[self.seen..].iter().any(|layout| layout.group(group).is_some());
                cx.ensure(group != MAP && !is_needed, NOT_NEEDED);
                self.stored.remove(&group);
                self.removed.insert(group);
            }
            Chore::Create(group, _) => {
                cx.ensure(self.saved.disk == DISK, SAME_DISK);
                self.stored.extend((!self.removed.contains(&group)).then_some(group));
            }
            Chore::Leave => {
                cx.ensure(self.saved.disk == DISK, SAME_DISK);
                self.has_left = true;
            }
            _ => {}
        }
    }

    /// After a restart, the saved layout may still name a group that was deleted.
    fn is_exact(&self) -> bool {
        let own =
            HISTORY[self.seen].groups().filter(|(_, group)| group.members.contains(&ME)).map(|(id, _)| id);
        let stored = self.stored.iter().copied().filter(|group| *group != MAP);
        own.filter(|group| !self.removed.contains(group)).eq(stored)
    }
}

impl Model for Store {
    type State = ShardMap;
    type Action = Action;
    type Tag = ();
    type Ghost = ();

    fn actions(&self, _: usize, _: Time) -> Vec<Action> {
        let mut actions = vec![Action::Restart, Action::LoseDisk];
        if self.chores.is_empty() {
            actions.extend((self.seen..HISTORY.len()).map(Action::Adopt));
        } else {
            actions.push(Action::Chore);
        }
        actions
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        match action {
            Action::Adopt(at) => self.adopt(at),
            Action::Chore => self.chores.pop().into_iter().for_each(|chore| self.perform(&chore, cx)),
            Action::Restart => {
                *self = Self::start(self.saved.clone(), self.stored.clone(), self.removed.clone());
            }
            Action::LoseDisk => {
                *self = Self::start(Saved::new(DISK + 1, Vec::new()), BTreeSet::new(), BTreeSet::new());
            }
        }
    }

    fn reply(&mut self, (): (), _: Reply<ShardMap>, _: &mut Client<'_, Self>) {}

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::observed(NOT_NEEDED),
            Property::observed(SAME_DISK),
            Property::always(KNOWN, |view: &View<'_, Self>| {
                view.model.stored.iter().all(|group| *group < view.model.saved.layout.next_group())
            }),
            Property::always(EXACT, |view: &View<'_, Self>| {
                !view.model.is_reconciled || !view.model.chores.is_empty() || view.model.is_exact()
            }),
            Property::sometimes(DELETED, |view: &View<'_, Self>| !view.model.removed.is_empty()),
            Property::sometimes(LEFT, |view: &View<'_, Self>| view.model.has_left),
        ]
    }

    fn sampled(_: &mut Rng) -> (Self, Scope) {
        world()
    }
}
