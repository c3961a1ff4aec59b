//! The gate of one node, between its own cluster and another with the same ids, during a rolling upgrade.
//!
//! The gate is no state machine on Raft, so it lives in the only client, and the log stays empty. Each action is one that the
//! driver takes. The gate is saved when it has the second format or its seal, and a restart may lose any later change.

use quorate::id::{GroupId, NodeId};
use quorate::internal::sharding::{Gate, Saved, Standing};
use quorate::machine::Origin;
use quorate::sharding::{Change, Layout, NodeInfo, Partitioning, ShardMap};
use quorate::time::Time;
use quorate_check::simulate::Rng;
use quorate_check::state_machine::{Client, Model, Property, Reply, Scope, View};

const OWN_IDENTITY: &str = "a node never takes the identity of another cluster";
const NO_STRANGER: &str = "a sender of another cluster is admitted only without an origin, before the seal";
const OWN_LAYOUT: &str = "a node never adopts the layout of another cluster";
const NO_LOCKOUT: &str = "a member is never rejected as a stranger";
const FOLLOWS: &str = "a node adopts the layout of its own cluster from an upgraded member";
const SEALED: &str = "the gate is sealed";

const ME: NodeId = NodeId(1);
const PEERS: [NodeId; 2] = [NodeId(2), NodeId(3)];
/// The identities. The disk of a node is the identity of its cluster plus its id.
const OWN: u64 = 100;
const OTHER: u64 = 200;

/// How the node begins.
#[derive(Clone, Copy, Debug, PartialEq, Hash)]
pub(super) enum Start {
    /// It has registered itself, but has saved neither the identity nor a layout.
    Founder,
    /// Its first answer is from its own cluster, since the operator has named that address.
    Joiner,
    /// It has the layout file of an earlier release.
    Upgraded,
}

/// What a sender shows.
#[derive(Clone, Copy, Debug, PartialEq, Hash)]
pub(super) enum Release {
    Old,
    /// The new release, before the sender has learned its identity.
    Anonymous,
    Identified,
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) struct Sender {
    cluster: u64,
    id: NodeId,
    release: Release,
}

impl Sender {
    fn origin(self) -> Option<Origin> {
        let identity = (self.release == Release::Identified).then_some(self.cluster);
        (self.release != Release::Old).then(|| Origin::new(self.cluster + self.id.0, identity))
    }
}

#[derive(Clone, Copy, Debug, Hash)]
pub(super) enum Action {
    Begin(Start),
    Message(Sender),
    /// The answer to a heartbeat, with the whole layout of the sender. A survey follows it.
    Answer(Sender),
    /// The founder's replica of the map applies an entry.
    OwnMap,
    /// A peer is upgraded, or learns the identity.
    Advance(usize),
    Save,
    Restart,
}

#[derive(Clone, Debug, Hash)]
pub(super) struct GatedNode {
    start: Option<Start>,
    gate: Gate,
    has_layout: bool,
    saved: Saved,
    peers: [Release; 2],
}

pub(super) fn world() -> (GatedNode, Scope) {
    let saved = Saved::new(OWN + ME.0, Vec::new());
    let gate = saved.gate(ME);
    (GatedNode { start: None, gate, has_layout: false, saved, peers: [Release::Old; 2] }, Scope::new(1))
}

fn layout_of(cluster: u64) -> Layout {
    let add = |id: NodeId| Change::AddNode {
        id,
        node: NodeInfo::new(format!("db{}:1", id.0)).disk(cluster + id.0),
    };
    let group = Change::CreateGroup { id: GroupId(1), members: vec![ME] };
    let found = Change::Found { partitioning: Partitioning::Slots, groups: vec![GroupId(1)] };
    let mut layout = Layout::default();
    for change in [add(ME), add(PEERS[0]), add(PEERS[1]), group, found] {
        let _refusal_leaves_the_goal_unreached = layout.apply(&change);
    }
    layout
}

impl GatedNode {
    fn restart(&mut self) {
        self.gate = self.saved.gate(ME);
        self.has_layout = false;
        if self.saved.layout.shard_count() > 0 {
            self.adopt();
        }
    }

    fn adopt(&mut self) {
        self.gate.on_layout(&layout_of(OWN));
        self.has_layout = true;
    }

    fn is_blank(&self) -> bool {
        !self.has_layout && self.gate.affiliation().identity.is_none()
    }

    fn on_message(&mut self, sender: Sender, cx: &mut Client<'_, Self>) {
        let standing = self.gate.admit(sender.id, sender.origin());
        if sender.cluster == OWN {
            return cx.ensure(standing != Standing::Stranger, NO_LOCKOUT);
        }
        let is_excused = sender.release == Release::Old && !self.gate.affiliation().is_sealed;
        cx.ensure(standing != Standing::Member || is_excused, NO_STRANGER);
    }

    fn on_answer(&mut self, sender: Sender, cx: &mut Client<'_, Self>) {
        let layout = layout_of(sender.cluster);
        let is_adopted = self.gate.admit_answer(sender.id, sender.origin()) == Standing::Member
            && self.gate.admits_update(&layout.clone().into());
        if sender.cluster == OTHER {
            // Only a disk in a layout could expose a sender of the old release.
            let is_excused = sender.release == Release::Old && !self.has_layout && !self.is_blank();
            return cx.ensure(!is_adopted || is_excused, OWN_LAYOUT);
        }
        // A founder takes its first layout from its own replica of the map.
        let may_wait = sender.release != Release::Identified || self.gate.awaits_own_map();
        cx.ensure(is_adopted || may_wait, FOLLOWS);
        if is_adopted {
            self.adopt();
            self.gate.survey(&layout);
        }
    }
}

impl Model for GatedNode {
    type State = ShardMap;
    type Action = Action;
    type Tag = ();
    type Ghost = ();

    fn actions(&self, _: usize, _: Time) -> Vec<Action> {
        let Some(start) = self.start else {
            return [Start::Founder, Start::Joiner, Start::Upgraded].map(Action::Begin).into();
        };
        let mut actions = vec![Action::Save, Action::Restart];
        for (at, (id, release)) in PEERS.into_iter().zip(self.peers).enumerate() {
            let peer = Sender { cluster: OWN, id, release };
            actions.extend([Action::Message(peer), Action::Answer(peer)]);
            actions.extend((release != Release::Identified).then_some(Action::Advance(at)));
        }
        for release in [Release::Old, Release::Anonymous, Release::Identified] {
            let stranger = Sender { cluster: OTHER, id: PEERS[0], release };
            actions.push(Action::Message(stranger));
            actions.extend((start != Start::Joiner || !self.is_blank()).then_some(Action::Answer(stranger)));
        }
        actions.extend((start == Start::Founder).then_some(Action::OwnMap));
        actions
    }

    fn act(&mut self, action: Action, cx: &mut Client<'_, Self>) {
        match action {
            Action::Begin(start) => {
                self.start = Some(start);
                self.saved.founders.extend((start == Start::Founder).then_some(ME));
                if start == Start::Upgraded {
                    self.saved.layout = layout_of(OWN);
                    self.saved.affiliation = None;
                }
                self.restart();
            }
            Action::Message(sender) => self.on_message(sender, cx),
            Action::Answer(sender) => self.on_answer(sender, cx),
            Action::OwnMap => {
                self.gate.learn(Some(OWN));
                self.adopt();
            }
            Action::Advance(at) if self.peers[at] == Release::Old => self.peers[at] = Release::Anonymous,
            Action::Advance(at) => self.peers[at] = Release::Identified,
            Action::Save => {
                let layout = if self.has_layout { layout_of(OWN) } else { Layout::default() };
                self.saved.update(&layout, self.gate.affiliation());
            }
            Action::Restart => self.restart(),
        }
    }

    fn reply(&mut self, (): (), _: Reply<ShardMap>, _: &mut Client<'_, Self>) {}

    fn properties(&self) -> Vec<Property<Self>> {
        let observed = [NO_STRANGER, OWN_LAYOUT, NO_LOCKOUT, FOLLOWS].map(Property::observed);
        let mut properties = vec![
            Property::always(OWN_IDENTITY, |view: &View<'_, Self>| {
                view.model.gate.affiliation().identity != Some(OTHER)
            }),
            Property::sometimes(SEALED, |view: &View<'_, Self>| view.model.gate.affiliation().is_sealed),
        ];
        properties.extend(observed);
        properties
    }

    fn sampled(_: &mut Rng) -> (Self, Scope) {
        world()
    }
}
