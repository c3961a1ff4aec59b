//! A seeded simulation: clients under power cuts, failed jobs, full disks, unreadable entries, lost nodes, restores and recoveries.
//! Each node draws all of its options, so sessions expire and run full meanwhile, and messages may be small.
//!
//! A run has three clusters. Each later one is founded on a backup or on a survivor of the one before it, and gets its other members
//! under faults. The reference judges every report. Once the faults end, each node must serve, with equal data.
//!
//! So many faults let few calls complete. The run therefore ends with a busy phase (see `traffic.rs`).

mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use quorate::id::{ClusterId, NodeId};
use quorate::machine::Machine;
use quorate::raft::{self, CHUNKS, LOG, MemberChange, Status, StoreId, Term};
use quorate::replicated::{
    Cause, CommandNumber, Config, Error, Halt, Member, Notice, Operation, Replica, Request, SessionId,
};
use quorate::wire;
use quorate_check::simulate::to_u32;

use super::database::{Database, command, value_of};
use super::fixture::{Fixture, KIB, MIB, config};
use super::host::{Event, Outage, PARTS, Part, Report};
use super::internal::replicated::disk::{Echo, Job};
use super::judge::Judge;
use super::rebuilding::{Founded, back_up, check_recovered, recover, restore};
use crate::generated::dice::Dice;
use crate::generated::generator::Run;
use crate::replicated::generated::workload::options;

const FAILED_JOB: &str = "a node restarts after a failed job";
const INSTALLATION: &str = "a follower installs a copy of the database";
const RECOVERY: &str = "a database is recovered from a survivor";
const REPLACEMENT: &str = "a node with a database is replaced";
const RESTORE: &str = "a database is restored from a backup";
const EXPIRY: &str = "a write to a database finds its session ended";
const DAMAGE: &str = "a node with a database halts at an unreadable entry";
const SHORTENED: &str = "a node with a database starts past an unreadable entry";
const FULL_SESSIONS: &str = "a node with a database has too many sessions to open another";
pub(super) const STATES: [&str; 9] =
    [FAILED_JOB, INSTALLATION, RECOVERY, REPLACEMENT, RESTORE, EXPIRY, DAMAGE, SHORTENED, FULL_SESSIONS];

/// The random events of one cluster.
const EVENTS: usize = 500;
/// For how many rounds of 200 ms a cluster may heal.
const HEALING_ROUNDS: usize = 150;
/// About the least that Raft accepts.
const SMALL_MESSAGE_BYTES: usize = 1400;

struct Simulation {
    fixture: Fixture,
    dice: Dice,
    cluster: ClusterId,
    max_version: u32,
    has_small_messages: bool,
    /// The nodes that the operator wants as voters, each with the one that it replaces.
    newcomers: Vec<(NodeId, Option<NodeId>)>,
    next_node: u64,
    /// The latest numbered write: its value and its number.
    numbered: Option<(u64, CommandNumber)>,
    /// The next command number of each session that has been written in.
    next_numbers: BTreeMap<SessionId, u64>,
    /// The term in which each `WriteInTerm` must be appended, by its value.
    terms: BTreeMap<u64, Term>,
    /// The number of committed rows when each node last started.
    rows_at_start: BTreeMap<NodeId, usize>,
    /// The files of the next cluster.
    successor: Option<Founded>,
    reached: BTreeSet<&'static str>,
}

pub(super) fn run(run: &mut Run) {
    let mut simulation = Simulation::new(run.dice());
    for _ in 0..3 {
        (0..EVENTS).for_each(|_| simulation.random_event());
        run.count_events(EVENTS as u64);
        simulation.heal();
        simulation.review();
        simulation.found_successor();
    }
    simulation.heal();
    simulation.serve_traffic();
    run.count_events(traffic::EVENTS as u64);
    simulation.heal();
    simulation.review();
    simulation.reached.into_iter().for_each(|state| run.reach(state));
}

impl Simulation {
    fn new(mut dice: Dice) -> Self {
        let mut judge = Judge::default();
        judge.may_refuse_attempts = !dice.one_in(4);
        let nodes = [1, 2, 3].map(NodeId);
        let mut run = Self {
            fixture: Fixture::empty(to_u32(dice.below(1 << 32)), judge),
            cluster: ClusterId(1),
            max_version: dice.pick(&[0, 1]),
            has_small_messages: dice.one_in(2),
            dice,
            newcomers: Vec::new(),
            next_node: 4,
            numbered: None,
            next_numbers: BTreeMap::new(),
            terms: BTreeMap::new(),
            rows_at_start: BTreeMap::new(),
            successor: None,
            reached: BTreeSet::new(),
        };
        for node in nodes {
            let member = run.member(node, &nodes);
            run.start(&member, Founded::default());
        }
        run.fixture.wait(1);
        run
    }

    /// Draws the options of a new node.
    fn member(&mut self, me: NodeId, founders: &[NodeId]) -> Member {
        let mut drawn = options::config(me, founders, &mut self.dice);
        drawn.raft.cluster = self.cluster;
        drawn.max_version = self.max_version;
        drawn.compact_after_bytes = self.pick(&[100, 400, 2000]);
        if !self.judge().may_refuse_attempts {
            drawn.sessions = config(self.cluster.0, founders).sessions;
        }
        let mut member = Member { me, config: Arc::new(drawn) };
        if self.has_small_messages {
            // Only the limits that have their defaults follow the transport.
            let defaults = raft::Config::new(self.cluster, []);
            let limits = &mut Arc::make_mut(&mut member.config).raft;
            limits.max_command_bytes = defaults.max_command_bytes;
            limits.max_append_entries = defaults.max_append_entries;
            limits.max_append_bytes = defaults.max_append_bytes;
            limits.max_chunk_bytes = defaults.max_chunk_bytes;
            Replica::<Echo>::fit_to_messages(&mut member, SMALL_MESSAGE_BYTES).unwrap();
        }
        member
    }

    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.fixture.cluster.choose(all.len())]
    }

    fn judge(&self) -> &Judge {
        self.fixture.cluster.application.as_ref().unwrap()
    }

    fn start(&mut self, member: &Member, Founded { store, data }: Founded) {
        self.rows_at_start.insert(member.me, self.judge().rows.len());
        self.fixture.start(member.me, Config::clone(&member.config), store, Database::with_data(data));
        self.fixture.set_state_bytes(member.me, 100);
    }

    fn random_event(&mut self) {
        let node = self.pick(&self.fixture.cluster.ids());
        let part = self.pick(&PARTS);
        match self.fixture.cluster.choose(102) {
            0..25 => self.call(node),
            25..45 => self.pass_time(),
            45..55 => self.disturb_network(),
            55..60 => self.fixture.event(node, Event::Hold(part)),
            60..72 => self.fixture.event(node, Event::Advance(part)),
            72..84 => self.fixture.event(node, Event::Resume(part)),
            84..86 => self.fixture.event(node, Event::Flush),
            86..92 => {
                let is_isolated = self.pick(&[false, false, true]);
                self.fixture.event(node, Event::Isolate(is_isolated));
            }
            92..97 => self.fault(node),
            97..99 => self.rot(node),
            _ => self.operate(node),
        }
        self.fixture.check();
    }

    fn call(&mut self, node: NodeId) {
        let id = self.fixture.next_id();
        let padding = if self.dice.one_in(8) { self.pick(&[40, 280, SMALL_MESSAGE_BYTES]) } else { 0 };
        let write = |value, number| Request::Write { id, command: command(value, padding), number };
        let request = match (self.fixture.cluster.choose(20), self.judge().session, self.numbered) {
            (0, ..) => Request::Read { id, query: () },
            (1, ..) => Request::ReadLocal { id, query: () },
            (2 | 3, None, _) | (6, ..) => Request::OpenSession { id },
            (2 | 3, _, Some((value, number))) => write(value, Some(number)),
            (4 | 5 | 8, Some(session), _) => write(id.0, Some(self.assign_number(id.0, session))),
            (7, Some(session), _) if self.judge().may_refuse_attempts => {
                if self.dice.one_in(4) {
                    Request::CloseSession(session)
                } else {
                    Request::ReleaseSession(session)
                }
            }
            (9 | 10, ..) => {
                let judge = self.fixture.cluster.application.as_mut().unwrap();
                judge.require_rows(node, id, self.rows_at_start[&node]);
                Request::ReadCaughtUp { id, query: () }
            }
            (11 | 12, ..) => {
                let current = self.fixture.host(node).replica.raft().term();
                let term = Term(current.0.saturating_sub(self.pick(&[0, 0, 1])));
                self.terms.insert(id.0, term);
                Request::WriteInTerm { id, command: command(id.0, padding), term }
            }
            _ => write(id.0, None),
        };
        self.fixture.event(node, Event::Call(request));
    }

    /// Gives the write of `value` the next number of `session`, and remembers it for retries.
    fn assign_number(&mut self, value: u64, session: SessionId) -> CommandNumber {
        let next = self.next_numbers.entry(session).or_default();
        let number = CommandNumber { session, number: *next, acknowledged: next.saturating_sub(2) };
        *next += 1;
        self.numbered = Some((value, number));
        number
    }

    fn pass_time(&mut self) {
        match self.fixture.cluster.choose(4) {
            0 => _ = self.fixture.cluster.expire_next(),
            1 => self.fixture.cluster.deliver_round(),
            _ => {
                let time = Duration::from_millis(self.pick(&[0, 20, 150]));
                self.fixture.advance(time);
                self.admit_newcomers();
            }
        }
    }

    /// Loses, duplicates or reorders one message.
    fn disturb_network(&mut self) {
        let cluster = &mut self.fixture.cluster;
        let at = cluster.choose(cluster.network.len());
        let Some(envelope) = cluster.network.remove(at) else { return };
        let copies = cluster.choose(3);
        (0..copies).for_each(|_| cluster.network.push_front(envelope.clone()));
        cluster.deliver_one();
    }

    fn fault(&mut self, node: NodeId) {
        match self.fixture.cluster.choose(12) {
            0 => self.fixture.event(node, Event::Break(Part::Writer)),
            1 => self.fixture.event(node, Event::Break(Part::Copier)),
            2 => {
                let free_bytes = self.pick(&[0, 150, 8 * KIB]);
                self.fixture.report_space(node, 100 * KIB, free_bytes);
            }
            3 | 4 => self.fixture.report_space(node, 0, 4096 * MIB),
            5 | 6 => self.restart(node, Outage::Kill),
            7 => self.fixture.cluster.ids().into_iter().for_each(|node| self.restart(node, Outage::PowerCut)),
            _ => self.restart(node, Outage::PowerCut),
        }
    }

    /// An entry or a chunk becomes unreadable. A load finds that, or a scrub, or a restart.
    fn rot(&mut self, node: NodeId) {
        let store = &self.fixture.host(node).store;
        let logs = CHUNKS.into_iter().chain([LOG]);
        let stored: Vec<_> =
            logs.flat_map(|log| store.log(log).map(move |(index, _)| (log, index))).collect();
        // Few entries are trailing ones, but only those let a node start, so we favour them.
        let covered = self.fixture.host(node).replica.status().snapshot.0;
        let trailing: Vec<_> = stored.iter().copied().filter(|it| it.0 == LOG && it.1 <= covered).collect();
        let victims = if trailing.is_empty() || self.dice.one_in(3) { stored } else { trailing };
        let Some((log, index)) = self.dice.try_pick(&victims) else { return };
        self.fixture.event(node, Event::Rot(log, index));
        match self.dice.below(3) {
            0 => self.scrub(node),
            1 => self.restart(node, Outage::PowerCut),
            _ => {}
        }
    }

    fn scrub(&mut self, node: NodeId) {
        for (log, index) in self.fixture.host(node).unreadable.clone() {
            self.fixture.event(node, Event::Call(Request::Damaged { log, index }));
        }
    }

    /// Restarts `node` with its unreadable entries. If it cannot start, the operator usually repairs the
    /// device.
    fn restart(&mut self, node: NodeId, outage: Outage) {
        if self.fixture.host(node).has_failed {
            self.reached.insert(FAILED_JOB);
        }
        if let Some(Halt::Damaged(_)) = self.fixture.host(node).replica.halt() {
            self.reached.insert(DAMAGE);
        }
        let has_unreadable_entry = self.fixture.host(node).unreadable.iter().any(|(log, _)| *log == LOG);
        self.rows_at_start.insert(node, self.judge().rows.len());
        self.fixture.event(node, Event::Restart(outage));
        if self.fixture.host(node).halt().is_none() {
            self.reached.extend(has_unreadable_entry.then_some(SHORTENED));
        } else if !self.dice.one_in(4) {
            self.fixture.check();
            self.fixture.event(node, Event::RepairDevice);
            self.fixture.event(node, Event::Restart(Outage::Kill));
        }
    }

    /// Restarts a halted node. If it lacks data that it cannot read, the operator repairs the device first.
    fn revive(&mut self, node: NodeId) {
        if let Some(Halt::Damaged(_)) = self.fixture.host(node).halt() {
            self.fixture.event(node, Event::RepairDevice);
        }
        self.restart(node, Outage::Kill);
    }

    fn operate(&mut self, node: NodeId) {
        if self.fixture.host(node).halt().is_some() {
            return self.revive(node);
        }
        let founder = self.founder();
        let host = self.fixture.host(node).clone();
        match self.fixture.cluster.choose(5) {
            0 if self.can_lose_node() => {
                self.fixture.cluster.nodes.remove(&node);
                self.add_newcomer(Some(node));
                self.reached.insert(REPLACEMENT);
            }
            1 if host.database.current.stamp.is_some() => {
                let (founded, _) = restore(&back_up(&host).unwrap(), founder).unwrap();
                assert_eq!(founded.data.rows, host.database.current.rows);
                self.successor = Some(founded);
                self.reached.insert(RESTORE);
            }
            2 if host.database.current.stamp.is_some() && host.store.last_index(LOG) > Some(0) => {
                let Ok((founded, _)) = recover(&host, founder) else {
                    return assert!(!host.corrupt_store().is_recoverable(), "a recovery from {node} fails");
                };
                assert_eq!(check_recovered(self.judge(), &host, &founded.data.rows), Ok(()));
                self.successor = Some(founded);
                self.reached.insert(RECOVERY);
            }
            _ => {
                let Some(leader) = self.fixture.leader() else { return };
                let id = self.fixture.next_id();
                self.fixture.event(leader, Event::Call(Request::TransferLeadership { id, to: node }));
            }
        }
    }

    /// Whether three nodes vote, and each of them has that in its store.
    fn can_lose_node(&self) -> bool {
        let ids = self.fixture.cluster.ids();
        let knows_voters = |node: &NodeId| {
            let host = self.fixture.host(*node);
            let members = host.replica.raft().membership();
            let votes = |node: &NodeId| members.get(*node).is_some_and(|it| it.status == Status::Voter);
            ids.iter().all(votes) && !host.can_advance(Part::Store)
        };
        ids.len() == 3 && self.newcomers.is_empty() && ids.iter().all(knows_voters)
    }

    fn add_newcomer(&mut self, replaces: Option<NodeId>) {
        let node = NodeId(self.next_node);
        self.next_node += 1;
        let member = self.member(node, &[]);
        self.start(&member, Founded::default());
        self.newcomers.push((node, replaces));
    }

    /// Repeats the operator's request for the first newcomer, until its vote is committed.
    fn admit_newcomers(&mut self) {
        let (Some(leader), Some(&(node, replaces))) = (self.fixture.leader(), self.newcomers.first()) else {
            return;
        };
        let raft = self.fixture.host(leader).replica.raft();
        let promotion = MemberChange::Promote { node, replaces };
        let changes = match raft.membership().get(node).map(|member| member.status) {
            Some(Status::Voter) if raft.commit() == raft.last().index => {
                self.newcomers.remove(0);
                return;
            }
            Some(Status::Learner) => vec![promotion],
            Some(_) => return,
            None => {
                let store = StoreId(self.fixture.host(node).origin().unwrap().store);
                vec![MemberChange::Add { node, store, address: Vec::new().into() }, promotion]
            }
        };
        let id = self.fixture.next_id();
        self.fixture.event(leader, Event::Call(Request::ChangeMembers { id, changes }));
    }

    fn heal(&mut self) {
        let nodes = self.fixture.cluster.ids();
        for node in nodes.iter().copied() {
            PARTS.into_iter().for_each(|part| self.fixture.event(node, Event::Resume(part)));
            self.fixture.event(node, Event::Isolate(false));
            self.scrub(node);
            if self.fixture.host(node).halt().is_some() {
                self.revive(node);
            }
            self.fixture.report_space(node, 0, 4096 * MIB);
        }
        let has_healed = (0..HEALING_ROUNDS).any(|_| {
            self.fixture.advance(Duration::from_millis(200));
            for node in nodes.iter().copied() {
                self.scrub(node);
                if let Some(Halt::Damaged(_)) = self.fixture.host(node).halt() {
                    self.revive(node);
                }
            }
            self.admit_newcomers();
            self.is_settled()
        });
        let statuses: Vec<_> =
            nodes.iter().map(|node| (node, self.fixture.host(*node).replica.status())).collect();
        assert!(has_healed, "the cluster does not heal: {statuses:#?}, newcomers {:?}", self.newcomers);

        for node in nodes.iter().copied() {
            assert!(self.fixture.write(node).is_ok(), "{node} does not write");
        }
        for node in nodes {
            assert_eq!(self.fixture.read(node), Ok(self.judge().rows.len()), "{node}");
            self.reached.extend((self.fixture.count(node, &Job::Install) > 0).then_some(INSTALLATION));
        }
        self.fixture.check();
    }

    /// Looks at all messages and notices of the present cluster.
    fn review(&mut self) {
        let cluster = &mut self.fixture.cluster;
        for (.., message) in cluster.delivered.drain(..).filter(|_| self.has_small_messages) {
            assert!(
                wire::encode(&message, SMALL_MESSAGE_BYTES, &mut Vec::new()).is_ok(),
                "too long: {message:?}"
            );
        }
        for report in cluster.nodes.values().flat_map(|node| node.notices()) {
            if let Report::Notice(Notice::Failed { error, .. }) = report {
                self.reached.extend(match error {
                    Error::Unknown(Cause::SessionExpired) => Some(EXPIRY),
                    Error::NotApplied(Cause::TooManySessions) => Some(FULL_SESSIONS),
                    _ => None,
                });
            }
            if let Report::Committed(_, entry) = report
                && let Some(Operation::Write { command, .. }) = entry.command()
                && let Some(term) =
                    command.decode().as_ref().and_then(value_of).and_then(|it| self.terms.get(&it))
            {
                assert_eq!(entry.term, *term, "a write is appended in another leadership");
            }
        }
    }

    /// Whether all nodes have applied the whole log, have repaired their stores, and have freed their copies.
    fn is_settled(&self) -> bool {
        let Some(leader) = self.fixture.leader().filter(|_| self.newcomers.is_empty()) else { return false };
        let last = self.fixture.host(leader).replica.raft().last();
        self.fixture.cluster.nodes.values().map(|node| &node.machine).all(|host| {
            let has_room = host.replica.room().is_none_or(|(_, bytes)| bytes > KIB);
            let status = host.replica.status();
            let is_idle = status.applied == last && status.pending == 0 && host.unreadable.is_empty();
            is_idle && has_room && !host.stores_copy() && host.database.checkpoint.is_none()
        })
    }

    /// The only voter of the next cluster.
    fn founder(&mut self) -> Member {
        let mut founder = self.member(NodeId(1), &[NodeId(1)]);
        Arc::make_mut(&mut founder.config).raft.cluster.0 += 1;
        founder
    }

    /// Abandons the cluster, if an operator has prepared the files of another one.
    fn found_successor(&mut self) {
        let Some(founded) = self.successor.take() else { return };
        let founder = self.founder();
        let mut judge = Judge::founded_on(&founded.data);
        judge.may_refuse_attempts = self.judge().may_refuse_attempts;
        let mut fixture = Fixture::empty(self.fixture.cluster.random.draw(), judge);
        fixture.continue_ids(&self.fixture);
        self.fixture = fixture;
        self.cluster = founder.config.raft.cluster;
        self.numbered = None;
        self.next_numbers.clear();
        self.start(&founder, founded);
        (0..2).for_each(|_| self.add_newcomer(None));
    }
}
