//! `RaftSpec` describes a Raft cluster to the model checker: its configuration, bounds and initial states,
//! and the claims that state-space reductions rely on.

use std::sync::Arc;

use quorate::durable::{Image, Record, Recover, RecoverError};
use quorate::id::{ClusterId, NodeId};
use quorate::raft::{
    Cell, Config, Entry, EntryPayload, HARD_STATE, LINEAGE, LOG, MemberChange, Message, Mode, Notice,
    Request, Role, StoreId, Term, Timer,
};
use quorate::time::Time;
use serde::{Deserialize, Serialize};

use super::coverage;
use super::history::CommittedEntry;
use super::late_replies::{is_redundant_reply, is_stale_reply, lose_spare_vote};
use super::liveness;
use super::{
    Application, Call, HistoryOf, NoApplication, RaftOf, fates, foreign, induction, lagging,
    member_properties, members, mistakes, outages, properties, reads, snapshots,
};
use super::{application::has_state, render};
use crate::support::waivers;
use quorate_check::check::Bounds;
use quorate_check::coverage::Vocabulary;
use quorate_check::hash::fingerprint;
use quorate_check::liveness::{Fairness, LeadsTo};
use quorate_check::node::{Frozen, ImageOf, Node};
use quorate_check::spec::{
    Event, InitialState, NoticeOf, Observation, PhaseLabel, Property, Shown, Spec, Waiver,
};
use quorate_check::world::{Action, ActionOf, FoundState, Mistake, World};

/// The cluster under check.
const CLUSTER: ClusterId = ClusterId(1);

/// Raft with a configuration, a highest term, an initial state and a replicated application.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RaftSpec<A = NoApplication> {
    /// The replicated application.
    pub application: A,
    /// The configuration of all nodes.
    pub config: Arc<Config>,
    /// The highest term.
    pub max_term: u64,
    /// The last index of the snapshot on each disk; 0 if there is none. It replaces the entries up to there, which are
    /// committed. Empty if no disk has a snapshot.
    pub initial_snapshots: Vec<u64>,
    /// The number of nodes that are not voters at first. They wait until a leader adds them.
    pub joiners: u64,
    /// The membership changes that an operator requests, in this order, instead of any proposals. Each counts
    /// as one request. If [reads are checked](Self::checks_reads), the prologue carries them out, and the
    /// search begins no later than the first promotion.
    pub member_changes: Vec<Vec<MemberChange>>,
    /// Whether applications may save snapshots. Each counts as one request.
    pub saves_snapshots: bool,
    /// The term of each disk, and the terms of its entries. Empty for new nodes. Entry `i` of term `t` has the same
    /// content on every disk.
    ///
    /// With the disks of several clusters, one after the other, each cluster is an initial state. Whatever may be committed on its
    /// disks then counts as committed.
    pub initial_disks: Vec<(u64, Vec<u64>)>,
    /// The only node that may campaign in each of these terms, to lead up to a certain situation. In other terms any
    /// node may. Prevented campaigns are counted under the bound `candidates`, and nodes are no longer symmetric.
    pub candidates: Vec<(Term, NodeId)>,
    /// Whether replies that a correct receiver ignores stay in flight. Otherwise they are removed, which hides a
    /// receiver that wrongly counts them.
    pub keeps_late_replies: bool,
    /// Whether leaders send heartbeats. They change no log, so large worlds of logs and votes do without them: a leader's
    /// appends and tail probes remain.
    pub has_heartbeats: bool,
    /// Whether leaders ask for unanswered appends.
    pub has_probes: bool,
    /// Whether the search begins with node 0 as the leader, its first entry on every disk, and one request
    /// just received. With [initial disks](Self::initial_disks) and several [candidates](Self::candidates),
    /// it instead begins after those candidates have led in turn, while a disk read of the first is still
    /// pending (see `successors.rs`).
    pub starts_with_leader: bool,
    /// Whether the world begins with new stores: no node takes part before all have registered.
    pub has_new_stores: bool,
    /// Whether reads, leases, transfers and foreign messages are checked. Then the requests are those of the
    /// [script](Self::script), and a world that starts with a leader starts before the first of them.
    pub checks_reads: bool,
    /// For each request in turn, the calls from which the checker may choose. An empty list means that an
    /// application may save a snapshot. After the last request, an application may begin to restore one.
    pub script: Vec<Vec<Call>>,
    /// The priority of each node. Empty if all have that of the configuration.
    pub priorities: Vec<u8>,
    /// Whether clocks advance. Only leases read them.
    pub has_clocks: bool,
    /// The links that lose every message: sender and receiver.
    pub cut_links: Vec<(u64, u64)>,
    /// Whether the leader of the highest term begins no round of heartbeats, and no node follows it. For worlds that are about
    /// the deposed leader. Prevented steps are counted under the bound `terms`.
    pub ends_with_election: bool,
    /// The situations that the world must reach.
    pub expect: Expect,
}

/// The situations that a world must reach; otherwise its check is vacuous.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Expect {
    /// A command is committed.
    pub commits: bool,
    /// A deposed leader's entry is overwritten.
    pub overwrites: bool,
    /// A second leader is elected.
    pub reelects: bool,
    /// A leadership transfer times out.
    pub transfers: bool,
}

impl RaftSpec {
    /// `nodes` new nodes, up to term `max_term`, without pre-vote and quorum check, which have worlds of their own.
    #[must_use]
    pub fn new(nodes: u64, max_term: u64) -> Self {
        Self::with_application(nodes, max_term, NoApplication)
    }
}

impl<A: Application> RaftSpec<A> {
    /// The same with an application: its commands are replicated, and its properties are checked along with those of
    /// Raft.
    #[must_use]
    pub fn with_application(nodes: u64, max_term: u64, application: A) -> Self {
        let mut config = Config::new(CLUSTER, (0..nodes).map(NodeId));
        config.pre_vote = false;
        config.check_quorum = false;
        config.eager_commit = false;
        config.max_inflight_messages = 2;
        config.max_append_entries = 2;
        // Turn off batching, which would add a step to each proposal and enlarge every world. The world
        // `gathering` covers it.
        config.set_max_gathered_entries(1);
        Self {
            application,
            config: Arc::new(config),
            max_term,
            initial_snapshots: Vec::new(),
            joiners: 0,
            member_changes: Vec::new(),
            saves_snapshots: false,
            initial_disks: Vec::new(),
            candidates: Vec::new(),
            keeps_late_replies: false,
            has_heartbeats: true,
            has_probes: true,
            starts_with_leader: false,
            has_new_stores: false,
            checks_reads: false,
            script: Vec::new(),
            priorities: Vec::new(),
            has_clocks: false,
            cut_links: Vec::new(),
            ends_with_election: false,
            expect: Expect::default(),
        }
    }

    /// Changes the configuration. A world numbers its nodes from 0, so the voters are renamed in their order: 1, 2, 3 become 0, 1, 2.
    #[must_use]
    pub fn configured(mut self, change: impl FnOnce(&mut Config)) -> Self {
        let config = Arc::make_mut(&mut self.config);
        change(config);
        config.voters = (0..).map(NodeId).take(config.voters.len()).collect();
        self
    }

    /// Begins with these disks ([`initial_disks`](Self::initial_disks)).
    #[must_use]
    pub fn with_initial_disks(mut self, disks: &[(u64, &[u64])]) -> Self {
        self.initial_disks = disks.iter().map(|(term, entries)| (*term, entries.to_vec())).collect();
        self
    }

    /// Lets only these nodes campaign in these terms ([`candidates`](Self::candidates)).
    #[must_use]
    pub fn with_candidates(mut self, candidates: &[(u64, u64)]) -> Self {
        self.candidates = candidates.iter().map(|(term, node)| (Term(*term), NodeId(*node))).collect();
        self
    }

    /// Without heartbeats ([`has_heartbeats`](Self::has_heartbeats)).
    #[must_use]
    pub const fn without_heartbeats(mut self) -> Self {
        self.has_heartbeats = false;
        self
    }

    /// Whether a leader's record that a peer has replied stays valid for its whole term, which makes further
    /// replies redundant. It does not if the clock advances, or if two membership changes could remove the
    /// peer and add it again.
    fn has_lasting_contacts(&self) -> bool {
        let is_change = |call: &Call| matches!(call, Call::Change(_));
        let scripted = self.script.iter().filter(|calls| calls.iter().any(is_change)).count();
        !self.has_clocks && self.member_changes.len() + scripted < 2
    }

    /// A cluster with these disks. `committed` has the term of each committed entry.
    fn initial_state(&self, disks: &[(u64, Vec<u64>)], committed: &[u64]) -> InitialState<Self> {
        let disks = (0..self.nodes()).map(|at| {
            let node = NodeId(at as u64);
            let (term, entries) = disks.get(at).map_or((0, &[][..]), |(term, entries)| (*term, entries));
            let mut disk = if self.has_new_stores {
                mistakes::new_disk(self, node, StoreId::default())
            } else {
                self.disk(node, term, entries)
            };
            let applied = self.initial_snapshots.get(at).copied().unwrap_or(0);
            if applied > 0 {
                snapshots::save_on_disk(self, node, applied, &mut disk);
            }
            (disk, applied)
        });
        let mut history = HistoryOf::<A>::new(self.nodes());
        for term in committed.iter().copied().map(Term) {
            let entry = Entry { term, payload: EntryPayload::Noop };
            history.committed.push(CommittedEntry { entry, committed_in_term: term });
        }
        InitialState { disks: disks.collect(), history }
    }

    /// The disk of a registered voter, in this term and with entries of these terms.
    fn disk(&self, node: NodeId, term: u64, entries: &[u64]) -> ImageOf<Self> {
        let mut disk = Image::default();
        let member = self.member(node);
        let hard_state = (term > 0).then_some(Cell::HardState { term: Term(term), vote: None });
        let hard_state = hard_state.map(|value| Record::Put { cell: HARD_STATE, value });
        let appends = (1..).zip(entries).map(|(index, term)| {
            let entry = Entry { term: Term(*term), payload: EntryPayload::Noop };
            Record::append(LOG, index, entry)
        });
        let has_identity = self.checks_reads && !member.config.voters.is_empty();
        let identity =
            has_identity.then_some(Record::Put { cell: LINEAGE, value: Cell::Lineage(foreign::IDENTITY) });
        for record in member.registered_records().into_iter().chain(identity).chain(hard_state).chain(appends)
        {
            // Ignore errors here. An invalid disk is reported when the world checks its initial state.
            let _ = disk.apply(record);
        }
        disk
    }
}

impl<A: Application> Spec for RaftSpec<A> {
    type Machine = RaftOf<A>;
    type History = HistoryOf<A>;

    fn nodes(&self) -> usize {
        self.config.voters.len() + usize::try_from(self.joiners).unwrap_or(0)
    }

    fn recover(&self, node: NodeId, disk: &ImageOf<Self>, applied: u64) -> Result<RaftOf<A>, RecoverError> {
        RaftOf::<A>::recover(self.member(node), disk, applied)
    }

    fn check_durable_state(&self, machine: &RaftOf<A>, disk: &ImageOf<Self>) -> Result<(), &'static str> {
        machine.check_durable_state(disk)
    }

    /// Only leaders receive proposals, since other nodes refuse them.
    fn requests(&self, world: &World<Self>, id: NodeId, requests: &mut Vec<Request<A::Command>>) {
        if self.checks_reads {
            return self.scripted(world, id, requests);
        }
        let Some(node) = world.node(id) else { return };
        if node.machine.is_leader() {
            if self.member_changes.is_empty() {
                self.application.requests(world, id, requests);
            } else {
                requests.extend(self.next_change(world, &node.machine));
            }
        }
        requests.extend(self.next_snapshot(world, id));
    }

    fn response(&self, notice: &Notice<A::Command>) -> Option<Request<A::Command>> {
        snapshots::response(notice)
    }

    fn applied_index(&self, notice: &Notice<A::Command>) -> Option<u64> {
        match notice {
            Notice::Committed { first, entries } => Some(first.0 + entries.len() as u64 - 1),
            _ => snapshots::restored_index(notice),
        }
    }

    fn observe(&self, seen: &Observation<'_, Self>, history: &mut HistoryOf<A>) -> Result<(), &'static str> {
        mistakes::record_disk_loss(seen, history);
        mistakes::observe(seen)?;
        properties::observe(&self.application, seen, history)?;
        reads::observe(self, seen, history)?;
        fates::observe(self, seen, history)?;
        if self.changes_members() {
            member_properties::observe(seen, history)?;
        }
        if self.checks_reads {
            foreign::observe(seen)?;
        }
        lagging::observe(self, seen)?;
        outages::observe(self, seen)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = properties::all(self);
        all.extend(mistakes::properties(self));
        all.extend(members::properties(self));
        all.extend(reads::properties(self));
        all.extend(fates::properties());
        if self.changes_members() {
            all.extend(member_properties::properties());
        }
        all.extend(self.checks_reads.then(foreign::property));
        all.extend(lagging::properties(self));
        all.extend(outages::properties(self));
        all
    }

    fn waivers(&self) -> &[Waiver] {
        let all_have_identity = self.checks_reads && self.joiners == 0 && !self.has_new_stores;
        if has_state::<A>() {
            waivers::APPLICATION_ON_RAFT
        } else if all_have_identity {
            waivers::RAFT_WITH_IDENTITY
        } else {
            waivers::ON_RAFT
        }
    }

    fn vocabulary(&self) -> Vocabulary {
        coverage::vocabulary()
    }

    fn phase(&self, machine: &Self::Machine) -> &'static str {
        coverage::phase::<A>(machine)
    }

    fn input(&self, before: &Self::Machine, event: &Event<'_, Self>) -> &'static str {
        coverage::input(before, event)
    }

    fn outcome(&self, notice: &NoticeOf<Self>) -> Option<&'static str> {
        coverage::outcome::<A>(notice)
    }

    fn fairness(&self, action: &ActionOf<Self>) -> Fairness {
        liveness::fairness::<A>(action)
    }

    fn liveness_properties(&self) -> Vec<LeadsTo<Self>> {
        liveness::liveness_properties(self)
    }

    fn show(&self, shown: &Shown<'_, Self>) -> String {
        render::show(self, shown)
    }

    fn phase_label(&self, machine: &Self::Machine) -> Option<PhaseLabel> {
        render::phase_label::<A>(machine)
    }

    fn summary(&self, machine: &Self::Machine) -> String {
        render::summary(self, machine)
    }

    fn wrong_start(
        &self,
        node: NodeId,
        mistake: Mistake,
        disk: &ImageOf<Self>,
        applied: u64,
    ) -> Option<FoundState<Self>> {
        mistakes::wrong_start(self, node, mistake, disk, applied)
    }

    fn survives_wrong_start(&self, world: &World<Self>, node: NodeId, mistake: Mistake) -> bool {
        mistakes::survives(world, node, mistake)
    }

    fn initial_states(&self) -> Vec<InitialState<Self>> {
        if self.nodes() > 0 && self.initial_disks.len() >= 2 * self.nodes() {
            let clusters = self.initial_disks.chunks_exact(self.nodes());
            return clusters
                .map(|disks| self.initial_state(disks, induction::longest_committed(disks)))
                .collect();
        }
        let latest = self.initial_snapshots.iter().zip(&self.initial_disks).max_by_key(|(last, _)| **last);
        let replaced = latest.iter().flat_map(|(last, (_, terms))| terms.iter().zip(1..=**last));
        let committed: Vec<_> = replaced.map(|(term, _)| *term).collect();
        vec![self.initial_state(&self.initial_disks, &committed)]
    }

    /// Leads the world to the state in which the search begins. Node 0 campaigns, and messages are delivered
    /// until it leads and all nodes have its first entry. Only votes that it does not need are lost. The
    /// prologue ends with the first request, so the search explores what follows from it. With
    /// `checks_reads`, it ends before the first request of the script instead.
    fn prologue(&self, world: &World<Self>, offered: &[ActionOf<Self>]) -> Option<ActionOf<Self>> {
        if self.has_successors() {
            return self.next_of_succession(world, offered);
        }
        if !self.starts_with_leader || world.machines().any(members::has_joining) {
            return None;
        }
        let led = world.machines().any(RaftOf::<A>::is_leader);
        let asked = world.spent().requests > 0 && !self.checks_reads;
        let rank = |action: &&ActionOf<Self>| match action {
            Action::Flush(_) | Action::Inbox(..) | Action::Deliver(..) if asked => 4,
            Action::Flush(_) | Action::Inbox(..) => 0,
            Action::Deliver(envelope, _) if matches!(envelope.message, Message::RequestVote { .. }) => 1,
            Action::Deliver(..) => 2,
            Action::Fire(node, ..) if !led && *node == NodeId(0) => 3,
            Action::Request(..) if !asked && !self.checks_reads => 3,
            _ => 4,
        };
        let next = offered.iter().min_by_key(rank).filter(|action| rank(action) < 4);
        let loss = lose_spare_vote(world, world.machines().next()?, |message| Some(message));
        loss.or_else(|| next.cloned()).or_else(|| self.prepare_members(world))
    }

    fn exceeded_bound(&self, machine: &RaftOf<A>) -> Option<&'static str> {
        let is_after_election = || match machine.role() {
            Role::Leader(leader) => leader.round > 0,
            _ => machine.leader().is_some(),
        };
        if machine.term().0 > self.max_term
            || (self.ends_with_election && machine.term().0 == self.max_term && is_after_election())
        {
            return Some("terms");
        }
        let (me, term) = (machine.id(), machine.term());
        let campaigns = matches!(machine.role(), Role::Candidate { .. });
        let barred = campaigns && self.candidates.iter().any(|(of, node)| *of == term && *node != me);
        barred.then_some("candidates")
    }

    fn bounds(&self) -> Bounds {
        let mut bounds = Bounds::from([("terms", Some(self.max_term))]);
        if !self.candidates.is_empty() {
            bounds.insert("candidates", Some(1));
        }
        bounds
    }

    fn is_connected(&self, from: NodeId, to: NodeId) -> bool {
        !self.cut_links.contains(&(from.0, to.0))
    }

    fn ticks(&self) -> &[i64] {
        if self.has_clocks { &[1] } else { &[] }
    }

    /// The timers that last `disk_timeout` may fire only in worlds that opt in, by making it as short as an
    /// election timeout.
    fn can_expire(&self, _: NodeId, timer: &Timer) -> bool {
        match timer {
            Timer::Heartbeat => self.has_heartbeats,
            Timer::Probe => self.has_probes,
            Timer::Disk | Timer::Delivery => self.config.disk_timeout <= self.config.election_timeout.max,
            _ => true,
        }
    }

    fn is_symmetric(&self) -> bool {
        // With pre-vote, the lower node id wins a tie, so nodes are not interchangeable. The other options
        // single out particular nodes too.
        !self.config.pre_vote
            && self.candidates.is_empty()
            && self.member_changes.is_empty()
            && self.cut_links.is_empty()
            && !self.checks_reads
    }

    /// Symmetry reduction only swaps nodes of the same kind. A node that joins later is not interchangeable
    /// with a founding voter.
    fn kind(&self, node: NodeId) -> u8 {
        u8::from(self.config.slot_of(node).is_none())
    }

    fn signature(&self, machine: &RaftOf<A>) -> u64 {
        let me = machine.id();
        let (role, detail) = match machine.role() {
            Role::Follower { leader } => (0, usize::from(leader.is_some())),
            Role::PreCandidate { votes } => (1, votes.len()),
            Role::Candidate { votes } => (2, votes.len()),
            Role::Leader(_) => (3, 0),
            Role::Registering { recorded_by, .. } => (4, recorded_by.len()),
            _ => (5, 0),
        };
        let vote = machine.vote().map(|vote| vote == me);
        let entries = machine.cached().last();
        fingerprint(&(role, detail, machine.term(), vote, machine.last(), machine.commit(), entries))
    }

    fn relation(&self, machine: &RaftOf<A>, about: NodeId) -> u64 {
        let slot = machine.membership().slot_of(about).unwrap_or(usize::MAX);
        let voted = machine.vote() == Some(about);
        match machine.role() {
            Role::Follower { leader } => fingerprint(&(voted, *leader == Some(about))),
            Role::Registering { recorded_by: votes, .. }
            | Role::PreCandidate { votes }
            | Role::Candidate { votes } => fingerprint(&(voted, votes.contains(slot))),
            Role::Leader(leader) => {
                let progress = leader.progress.get(slot);
                let seen = progress.map(|p| {
                    (p.matched, p.next, p.commit_sent, p.session, matches!(p.mode, Mode::Probe { .. }))
                });
                fingerprint(&(voted, seen))
            }
            _ => u64::from(voted),
        }
    }

    fn message_signature(&self, message: &Message<A::Command>) -> u64 {
        // The signature must not depend on node ids. The only ids in a message here are the list of voters in
        // `Register`, which is the same in every message, so leave it out.
        match message {
            Message::Register { store, receiver, .. } => fingerprint(&(store, receiver)),
            other => fingerprint(other),
        }
    }

    fn is_without_effect(
        &self,
        receiver: &Frozen<Self>,
        from: NodeId,
        message: &Message<A::Command>,
    ) -> bool {
        let durable = match receiver.disk().get(HARD_STATE) {
            Some(Cell::HardState { term, .. }) => *term,
            _ => Term(0),
        };
        let raft = &receiver.machine;
        let is_redundant = || is_redundant_reply(raft, from, message) && self.has_lasting_contacts();
        !self.keeps_late_replies && (is_stale_reply(raft, durable, message) || is_redundant())
    }

    /// Resets the due times of all timers, so that states which differ only in them are merged. The checker
    /// lets a timer fire at any time, so the due time does not affect behaviour.
    fn canonicalize(
        &self,
        _: NodeId,
        node: &Node<Self>,
        history: &HistoryOf<A>,
    ) -> Option<(Node<Self>, HistoryOf<A>)> {
        let timers = node.ledger.timers();
        if !self.has_clocks || timers.iter().all(|(_, due)| due == Time::ZERO) {
            return None;
        }
        let mut node = node.clone();
        timers.iter().for_each(|(timer, _)| node.ledger.timers_mut().set(timer, Time::ZERO));
        Some((node, history.clone()))
    }

    fn merges_equal_messages(&self) -> bool {
        true
    }

    fn faults_are_invisible(&self) -> bool {
        true
    }
}
