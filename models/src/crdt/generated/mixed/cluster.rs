//! Anti-entropy with options that differ between nodes and between starts, under late messages, hung disks and crashes.
//! Meanwhile a new member may join. With the lowest id, it takes over the collections.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{replace, swap, take};
use std::sync::Arc;
use std::time::Duration;

use quorate::crdt::sync::{AntiEntropy, Cell, Changes, Config, Digest, Notice, Request};
use quorate::crdt::{Document, Refusal};
use quorate::durable::{Image, Record, Recover};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::hidden::sync::Generation;
use quorate::ledger::PendingEffect;
use quorate::machine::Machine;

use super::super::board::{Boards, add};
use super::super::{ID, Network, received};
use super::reference::{Author, ChangeSet, Draw, Reference};
use super::{Dice, Focus, Run, Shop, ShopOp, State, Unreadable, changes_of, plain_text, record};

pub(super) const STEPS: usize = 150;

pub(super) const PRUNED: &str = "a record with all types is pruned";
pub(super) const DOWNGRADED: &str = "a release prunes fields that it does not know";
pub(super) const JOINED: &str = "a new member writes in a group that collects";
pub(super) const RESTORED: &str = "a backup is restored beside an older release, in a group that prunes";

type Store = Document<Shop>;

#[derive(Clone, Copy)]
struct Hazards {
    collects: bool,
    retires: bool,
    restores: bool,
}

impl Hazards {
    const fn may_drop_changes(self) -> bool {
        self.collects && self.restores
    }

    fn configure(self, config: &mut Config, draw: Draw<'_>) {
        // Only a restored disk needs the second comparison.
        config.max_message_delay = (self.restores || draw(2) == 0).then_some(Duration::from_secs(5));
        config.set_max_recent_deltas([0, 2, 1024][draw(3)]);
        config.set_max_unwritten([1, 3, 1024][draw(3)]);
        config.set_max_log_entries([1, 4, 16][draw(3)]);
        config.set_resend_after_intervals([0, 1, 2][draw(3)]);
        config.set_discard_after_prunings([1, 2, 3][draw(3)]);
        config.fan_out = [1, 2, 8][draw(3)];
        config.set_collect_after_events(if self.collects { [1, 16][draw(2)] } else { u64::MAX });
        config.prune_after_epochs =
            if self.collects { [1, 1, 1, 1, 3, 3, Config::ADAPTIVE_PRUNING][draw(7)] } else { usize::MAX };
    }
}

fn kind(dice: &mut Dice) -> (Focus, Hazards) {
    let collections = Hazards { collects: true, retires: false, restores: false };
    match dice.roll(0..=9) {
        // Readers notice no collection and no pruning.
        0..=2 => (Focus::of_garbage(dice), collections),
        // Retired replicas lose nothing to prunings.
        3 | 4 => (Focus::any(dice).without_tombstones(), Hazards { retires: true, ..collections }),
        // Without collections, a backup of any age is safe.
        5 => (Focus::any(dice), Hazards { collects: false, retires: true, restores: true }),
        // A replica reports each change that it drops.
        _ => {
            let focus = Focus { shop: Vec::new(), card: Vec::new() };
            (focus, Hazards { retires: dice.one_in(2), restores: true, ..collections })
        }
    }
}

pub(super) fn run(dice: &mut Dice, run: &mut Run) {
    let (focus, hazards) = kind(dice);
    let draw: Draw<'_> = &mut |below| dice.index(below);
    let nodes = [2, 3, 3, 4][draw(4)];
    let mut network = Network::<Store>::configured(nodes, [1200, usize::MAX][draw(2)], |config| {
        config.max_replicas = nodes;
    });
    let newcomer = (draw(2) == 0).then(|| draw(nodes));
    newcomer.into_iter().for_each(|node| network.exclude(node));
    let applications = network.peers.iter().map(|peer| Application::new(&peer.machine)).collect();
    let reference = Reference::new(focus);
    let mut cluster = Cluster {
        network,
        applications,
        reference,
        hazards,
        late: Vec::new(),
        backups: Vec::new(),
        may_lack_ends: false,
        has_restored_beside_older: false,
        newcomer,
        admission: None,
        ended: vec![0; nodes],
    };
    (0..nodes).for_each(|node| cluster.restart(node, draw));
    let admits_from = draw(STEPS / 2);
    for step in 0..STEPS {
        if step >= admits_from {
            cluster.admit_newcomer(draw(nodes));
        }
        let before: Vec<_> = (0..nodes).map(|node| cluster.standing(node)).collect();
        cluster.act(draw(nodes), draw);
        before.iter().enumerate().for_each(|(node, before)| cluster.check_pruning(node, before));
        (0..nodes).for_each(|node| cluster.observe(node));
        (0..nodes).for_each(|node| cluster.check_unsent(node));
    }
    if hazards.collects && cluster.has_restored_beside_older {
        run.reach(RESTORED);
    }
    if hazards.collects && newcomer.is_some_and(|node| cluster.applications[node].acknowledged != 0) {
        run.reach(JOINED);
    }
    cluster.heal();
    if !cluster.network.peers[0].machine.digest().generations.is_empty() {
        run.reach(PRUNED);
    }
    if !hazards.may_drop_changes() && draw(2) == 0 {
        cluster.downgrade();
        run.reach(DOWNGRADED);
    }
}

/// What one run of a node has been notified of.
struct Application {
    author: Author,
    copy: State,
    unanswered: BTreeSet<ChangeSet>,
    acknowledged: ChangeSet,
    /// The changes of the state that the next one may drop.
    outdated: ChangeSet,
    /// The changes of all lost states that were reported.
    reported: ChangeSet,
    /// The changes of each reported state that has not been dismissed, by its number.
    undismissed: BTreeMap<u64, ChangeSet>,
    /// The latest digest that did not wait for the disk. Other nodes may rely on it.
    promised: Digest,
}

impl Application {
    fn new(machine: &AntiEntropy<Store>) -> Self {
        let author = Author::new(machine.actor());
        Self {
            author,
            copy: State::default(),
            unanswered: BTreeSet::new(),
            acknowledged: 0,
            outdated: 0,
            reported: 0,
            undismissed: BTreeMap::new(),
            promised: machine.digest(),
        }
    }

    /// Only the changes that were reported as outdated may be dropped.
    fn join(&mut self, changes: &Changes<Store>) {
        let droppable = take(&mut self.outdated);
        let required = (changes_of(&self.copy) & !droppable) | self.acknowledged;
        changes.join_into(&mut self.copy);
        assert_eq!(required & !changes_of(&self.copy), 0, "changes are dropped, or count twice");
    }
}

struct Cluster {
    network: Network<Store>,
    applications: Vec<Application>,
    reference: Reference,
    hazards: Hazards,
    late: Vec<(usize, usize, Vec<u8>)>,
    backups: Vec<(usize, Disk)>,
    /// Whether a crash has lost the ends of a pruning, so that a replica may report a loss that is none.
    may_lack_ends: bool,
    has_restored_beside_older: bool,
    /// The node that is in no configuration of the others.
    newcomer: Option<usize>,
    /// Once it is admitted, the changes that the admitting member had.
    admission: Option<ChangeSet>,
    /// For each node, the changes that its earlier runs have acknowledged.
    ended: Vec<ChangeSet>,
}

/// What a node has pruned, what it may prune next, and whom that concerns.
struct Standing {
    generation: Option<Generation>,
    ended: ChangeSet,
    members: Vec<NodeId>,
}

type Disk = Image<Cell<Store>, Changes<Store>>;

impl Cluster {
    fn act(&mut self, node: usize, draw: Draw<'_>) {
        if self.is_outside(node) {
            return;
        }
        let network = &mut self.network;
        let peer = &mut network.peers[node];
        match draw(24) {
            0..=3 => self.change(node, draw),
            4 => self.change_during_fsync(node, draw),
            5 | 6 => {
                self.restart(node, draw);
                self.change(node, draw);
            }
            7 => peer.is_disk_hung = true,
            8 | 9 => {
                peer.is_disk_hung = false;
                network.write(node, usize::MAX);
            }
            10 => network.write(node, 1 + draw(3)),
            11 | 12 => peer.is_cut_off = !peer.is_cut_off && draw(3) == 0,
            13 => self.late.extend(network.queue.drain(..draw(network.queue.len() + 1))),
            14 if !self.late.is_empty() => {
                network.queue.extend(self.late[draw(self.late.len())..].iter().take(4).cloned());
            }
            15 if self.hazards.retires && self.newcomer.is_some() == self.admission.is_some() => {
                let other = NodeId(draw(self.applications.len()) as u64);
                let is_member = peer.machine.members().any(|member| member == other);
                let request = if is_member {
                    Request::Retire { id: ID, node: other }
                } else {
                    Request::Admit { id: ID, node: other }
                };
                network.request(node, request);
            }
            16 if self.hazards.restores => self.restore(draw),
            16 => network.request(node, Request::Dismiss { id: ID, number: u64::MAX }),
            19 if !self.applications[node].undismissed.is_empty() => {
                let (number, _) = self.applications[node].undismissed.pop_first().unwrap();
                network.request(node, Request::Dismiss { id: ID, number });
            }
            17 | 18 => network.deliver(1 + draw(4)),
            _ => {
                network.tick();
                network.deliver(draw(60));
            }
        }
    }

    fn standing(&self, node: usize) -> Standing {
        let machine = &self.network.peers[node].machine;
        let generation = machine.digest().generations.remove(&machine.actor().node);
        Standing { generation, ended: self.ended[node], members: machine.members().collect() }
    }

    /// Garbage collection waits for each member, also for a new one. Readers would notice a mistake only after a rare conflict.
    fn check_pruning(&self, node: usize, before: &Standing) {
        if self.hazards.retires
            || self.hazards.restores
            || self.standing(node).generation <= before.generation
        {
            return;
        }
        for peer in self.network.peers.iter().filter(|peer| before.members.contains(&peer.run.member.me)) {
            assert_eq!(
                before.ended & !changes_of(peer.machine.state()),
                0,
                "node {node} prunes what a member lacks"
            );
        }
    }

    /// A change is answered as soon as it is durable. Until then, no other node may have it.
    fn check_unsent(&self, node: usize) {
        let unanswered: ChangeSet = self.applications[node].unanswered.iter().sum();
        for (other, peer) in self.network.peers.iter().enumerate().filter(|(other, _)| *other != node) {
            let early = changes_of(peer.machine.state()) & unanswered;
            assert_eq!(early, 0, "node {other} has a change that is not durable at node {node}");
        }
    }

    fn is_outside(&self, node: usize) -> bool {
        self.newcomer == Some(node) && self.admission.is_none()
    }

    /// An operator starts the new replica once some member has answered its admission.
    fn admit_newcomer(&mut self, at: usize) {
        let Some(node) = self.newcomer.filter(|node| self.is_outside(*node) && *node != at) else { return };
        if !self.network.peers[at].is_disk_hung {
            self.network.admit(at, node);
            self.observe(at);
            self.admission = Some(changes_of(self.network.peers[at].machine.state()));
            self.network.peers[node].is_cut_off = false;
        }
    }

    fn change(&mut self, node: usize, draw: Draw<'_>) {
        let past = changes_of(self.network.peers[node].machine.state());
        // Until a new member has the data, its changes are concurrent with tombstones that were collected without it.
        let has_joined = self.newcomer != Some(node) || self.admission.is_some_and(|data| data & !past == 0);
        if self.reference.is_full() || !has_joined {
            return;
        }
        let application = &mut self.applications[node];
        let wall_ms = self.reference.wall_ms_after(past, draw);
        let mut author = application.author;
        author.wall_ms = wall_ms;
        let (mut ops, mut expected) = self.reference.draft(past, &mut author, draw);
        if draw(12) == 0 {
            ops.push(ShopOp::Unreadable(Unreadable { number: 1 }));
            expected = expected.and(Err(Refusal::Unreadable));
        }
        let id = RequestId(self.reference.next_bit());
        let request = match &ops[..] {
            [op] => Request::Change { id, wall_ms, op: op.clone() },
            _ => Request::ChangeAll { id, wall_ms, ops },
        };
        self.network.request(node, request);

        let peer = &mut self.network.peers[node];
        if peer.is_disk_hung && peer.notices == [Notice::Refused { id, reason: Refusal::Full }] {
            record(&Refusal::Full);
            return peer.notices.clear();
        }
        application.author = author;
        match expected {
            Err(reason) => {
                record(&reason);
                assert_eq!(take(&mut peer.notices), [Notice::Refused { id, reason }]);
            }
            Ok(change) => {
                self.reference.changes.push(change);
                application.unanswered.insert(id.0);
                assert!(application.unanswered.len() <= peer.run.member.config.max_unwritten());
            }
        }
    }

    /// The first of two changes may become durable without the second, and messages flow in between.
    fn change_during_fsync(&mut self, node: usize, draw: Draw<'_>) {
        let was_hung = replace(&mut self.network.peers[node].is_disk_hung, true);
        self.change(node, draw);
        self.change(node, draw);
        self.network.write(node, 1 + draw(3));
        self.network.deliver(draw(20));
        self.observe(node);
        self.check_unsent(node);
        if !was_hung {
            self.network.peers[node].is_disk_hung = false;
            self.network.write(node, usize::MAX);
        }
    }

    /// A crash, after which the node must have all that it has shown.
    fn restart(&mut self, node: usize, draw: Draw<'_>) {
        self.network.write(node, draw(4));
        self.observe(node);
        self.may_lack_ends |= self.awaits_only_ends(node);
        self.start_wrongly(node, draw);
        self.backups.push((node, self.network.peers[node].disk.clone()));
        let application = &self.applications[node];
        let shown = changes_of(&application.copy);
        let promised = application.promised.clone();
        let undismissed = application.undismissed.clone();
        self.start(node, draw);
        // A pruning can be durable before its notice is released. The start must then report what it dropped.
        let Application { copy, reported, .. } = &self.applications[node];
        let reported = if self.hazards.may_drop_changes() { *reported } else { 0 };
        assert_eq!(shown & !changes_of(copy) & !reported, 0, "a crash loses changes without a report");
        let repeated = &self.applications[node].undismissed;
        let is_repeated = |changes| repeated.values().any(|it| it == changes);
        assert!(undismissed.values().all(is_repeated), "a crash loses a reported state");
        let found = &self.applications[node].promised;
        let has_decisions = promised.decisions.iter().all(|(of, it)| found.decisions.get(of) >= Some(it));
        let has_prunings = promised.generations.iter().all(|(of, it)| found.generations.get(of) >= Some(it));
        assert!(has_decisions && has_prunings, "a crash turns {promised:?} into {found:?}");
    }

    /// Recovery must reject the disk of another cluster or node, and the epoch of its latest writer.
    fn start_wrongly(&self, node: usize, draw: Draw<'_>) {
        if self.applications[node].acknowledged == 0 {
            return;
        }
        let peer = &self.network.peers[node];
        let mut run = peer.run.clone();
        AntiEntropy::<Store>::seed_config(&mut run, 0);
        match draw(3) {
            0 => run.epoch = peer.run.epoch,
            1 => run.member.me = NodeId(((node + 1) % self.applications.len()) as u64),
            _ => Arc::make_mut(&mut run.member.config).cluster = ClusterId(2),
        }
        assert!(AntiEntropy::recover(run.clone(), &peer.disk, 0).is_err(), "node {node} starts as {run:?}");
    }

    /// Whether the state after a pruning is durable, and the record of its ends is not.
    fn awaits_only_ends(&self, node: usize) -> bool {
        let mut pending = self.network.peers[node].ledger.pending();
        let is_next = pending.find_map(|effect| match effect {
            PendingEffect::Record(Record::Put { value: Cell::Ends(_), .. }) => Some(true),
            PendingEffect::Record(Record::Append { .. }) => Some(false),
            _ => None,
        });
        is_next == Some(true)
    }

    /// The replaced disk ends with a change that nobody has received, and may itself be restored later.
    fn restore(&mut self, draw: Draw<'_>) {
        let choice = if draw(2) == 0 { 0 } else { draw(self.backups.len()) };
        let node = self.backups[choice].0;
        self.change(node, draw);
        self.network.queue.retain(|(from, ..)| *from != node);
        self.observe(node);
        swap(&mut self.network.peers[node].disk, &mut self.backups[choice].1);
        self.start(node, draw);
        self.has_restored_beside_older |= self.network.peers.iter().any(|peer| peer.is_old);
    }

    fn start(&mut self, node: usize, draw: Draw<'_>) {
        self.hazards.configure(self.network.options(node), draw);
        let peer = &mut self.network.peers[node];
        peer.is_old = draw(3) == 0;
        peer.is_disk_hung = false;
        self.network.restart(node);
        self.ended[node] |= self.applications[node].acknowledged;
        self.applications[node] = Application::new(&self.network.peers[node].machine);
        // These reports are from earlier runs, so they allow no further loss.
        let application = &mut self.applications[node];
        let is_repeated = |notice: &mut Notice<Store>| matches!(notice, Notice::Outdated { .. });
        for notice in self.network.peers[node].notices.extract_if(.., is_repeated) {
            if let Notice::Outdated { state, number } = notice {
                application.reported |= changes_of(&state);
                application.undismissed.insert(number, changes_of(&state));
            }
        }
        self.observe(node);
    }

    fn observe(&mut self, node: usize) {
        let peer = &mut self.network.peers[node];
        let application = &mut self.applications[node];
        if peer.notices.is_empty() {
            return;
        }
        if !peer.ledger.has_pending() {
            application.promised = peer.machine.digest();
        }
        for notice in take(&mut peer.notices) {
            record(&notice);
            match notice {
                Notice::Restored { state } => application.copy = state,
                Notice::Joined { changes } => application.join(&changes),
                Notice::Members { .. }
                | Notice::Changed { id: ID }
                | Notice::Refused { id: ID, reason: Refusal::Full } => {}
                Notice::Changed { id } => {
                    assert_eq!(application.unanswered.pop_first(), Some(id.0));
                    assert_ne!(changes_of(&application.copy) & id.0, 0, "an answer precedes its change");
                    application.acknowledged |= id.0;
                }
                Notice::Outdated { state, number } if self.hazards.may_drop_changes() => {
                    // A second report of a state replaces the first.
                    application.undismissed.retain(|_, changes| *changes != changes_of(&state));
                    application.undismissed.insert(number, changes_of(&state));
                    assert_eq!(state, application.copy);
                    application.outdated = changes_of(&state);
                    application.reported |= application.outdated;
                }
                // The report is then a precaution, and no change may be dropped.
                Notice::Outdated { state, .. } if self.may_lack_ends => {
                    assert_eq!(state, application.copy);
                }
                // The admission reaches some members later than the new one does.
                Notice::Rejected { from } if self.newcomer.is_some_and(|new| from.0 == new as u64) => {}
                other => panic!("node {node} reports {other:?}"),
            }
            if !self.hazards.may_drop_changes() {
                self.reference.check_causes(changes_of(&application.copy));
            }
        }
        assert!(peer.is_disk_hung || application.copy == *peer.machine.state());
        if !self.hazards.may_drop_changes() {
            self.reference.check(&application.copy, changes_of(&application.copy));
        }
    }

    fn heal(&mut self) {
        let nodes = 0..self.applications.len();
        for node in nodes.clone() {
            self.network.peers[node].is_cut_off = false;
            self.network.peers[node].is_disk_hung = false;
            self.network.write(node, usize::MAX);
        }
        // An admission can lose against a retirement that its node learns of later.
        let mut rounds = 0;
        while self.admit_all() {
            self.network.pass(10);
            rounds += 1;
            assert!(rounds < 10, "the admissions reach all nodes");
        }
        nodes.clone().for_each(|node| self.observe(node));
        self.network.settle();
        for node in nodes {
            self.observe(node);
            assert!(self.applications[node].unanswered.is_empty());
            assert_eq!(plain_text(&self.applications[node].copy), plain_text(&self.applications[0].copy));
        }
    }

    /// All nodes start a release that knows none of the fields, and node 0 prunes there.
    fn downgrade(&self) {
        let mut older = Boards::new(self.applications.len(), usize::MAX);
        for (node, peer) in self.network.peers.iter().enumerate() {
            older.peers[node].disk = received(&peer.disk);
            older.peers[node].run = peer.run.clone();
            older.options(node).prune_after_epochs = if node == 0 { 1 } else { usize::MAX };
            older.restart(node);
        }
        let before = older.prunings(1, 0);
        older.change(0, add(1));
        older.run(0, add(1));
        older.settle();
        assert!(older.prunings(1, 0) > before, "node 0 prunes after one run");
        self.reference.check(&received(older.board(1)), changes_of(&self.applications[0].copy));
    }

    /// Returns whether any node was retired.
    fn admit_all(&mut self) -> bool {
        let nodes = self.applications.len();
        self.network.drain();
        let mut has_admitted = false;
        for at in 0..nodes {
            let members: Vec<NodeId> = self.network.peers[at].machine.members().collect();
            for node in (0..nodes as u64).map(NodeId).filter(|node| !members.contains(node)) {
                self.network.request(at, Request::Admit { id: ID, node });
                has_admitted = true;
            }
        }
        has_admitted
    }
}
