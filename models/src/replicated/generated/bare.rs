//! Bare Raft, used by an application that has the duties of `docs/embed/event-loop.md`.
//!
//! The application makes every request, with valid and invalid arguments, while messages are lost, disks hang
//! and nodes crash. Messages are small and the nodes have a codec. Commands may be longer than they declare,
//! so a leader has to split its appends.

// | file | concern |
// |---|---|
// | `bare/process.rs` | one node with its ledger, its store and its codec |
// | `bare/requests.rs` | the commands, and the requests of the application |
// | `bare/reference.rs` | checks each notice against the requests and the committed log |

mod process;
mod reference;
mod requests;

use std::collections::BTreeMap;
use std::time::Duration;

use quorate::id::{NodeId, RequestId};
use quorate::machine::{Input, InputOf, Machine, Origin};
use quorate::raft::{self, Index, Status};
use quorate::time::Time;

use super::ms;
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};
use process::{Departure, Process};
use reference::Reference;
use requests::Blob;

type Raft = raft::Raft<Blob>;
type Request = raft::Request<Blob>;
type Notice = raft::Notice<Blob>;
type Message = raft::Message<Blob>;

const NODES: [NodeId; 5] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4), NodeId(5)];
const MESSAGE_BYTES: usize = 1600;
const CHUNK_BYTES: usize = 256;

const TICK: Duration = ms(5);
const TICKS: u64 = 4000;
const HEALING_TICKS: u64 = 10_000;

const SPLIT: &str = "a leader splits an append that is too long";
const RESTORED: &str = "an application of bare Raft restores a snapshot";
const LOST: &str = "a proposal to bare Raft is settled as lost";
const SHORTENED: &str = "bare Raft starts past an unreadable entry";

pub(super) const BARE_RAFT: Generator = Generator {
    claim: "each notice of bare Raft follows from the requests and the committed log",
    must_reach: &[SPLIT, RESTORED, SHORTENED, LOST],
    run,
};

struct Cluster {
    dice: Dice,
    now: Time,
    processes: BTreeMap<NodeId, Process>,
    reference: Reference,
    /// The messages in flight, by the time of their arrival.
    network: BTreeMap<Time, Vec<Packet>>,
    is_lossy: bool,
    last_id: u64,
}

#[derive(Clone)]
struct Packet {
    from: NodeId,
    origin: Option<Origin>,
    to: NodeId,
    message: Message,
}

fn run(run: &mut Run) {
    let mut cluster = Cluster::new(run.dice());
    for _ in 0..TICKS {
        if cluster.dice.one_in(30) {
            cluster.inject_fault();
        }
        if cluster.dice.one_in(5) {
            cluster.make_requests();
        }
        cluster.tick();
    }
    run.count_events(TICKS);
    cluster.heal();
    cluster.reference.check_log();
    cluster.reference.reached.into_iter().for_each(|state| run.reach(state));
}

impl Cluster {
    fn new(mut dice: Dice) -> Self {
        let founders = dice.pick(&[&NODES[1..4], &NODES[2..], &NODES, &NODES[2..3]]);
        let processes = NODES.map(|id| (id, Process::new(id, founders, dice.fork()))).into();
        let mut cluster = Self {
            dice,
            now: Time::ZERO,
            processes,
            reference: Reference::default(),
            network: BTreeMap::new(),
            is_lossy: false,
            last_id: 0,
        };
        for node in NODES {
            cluster.reference.on_start(node, Index(0));
            cluster.step(node, Input::Start);
        }
        // A node that crashed before its store id is durable would come back as another store.
        (0..60).for_each(|_| cluster.tick());
        cluster.is_lossy = true;
        cluster
    }

    fn raft(&self, node: NodeId) -> &Raft {
        &self.processes[&node].raft
    }

    fn process(&mut self, node: NodeId) -> &mut Process {
        self.processes.get_mut(&node).expect("each node has a process")
    }

    /// The leader of the latest term.
    fn leader(&self) -> Option<NodeId> {
        let leaders = NODES.into_iter().filter(|node| self.raft(*node).is_leader());
        leaders.max_by_key(|node| self.raft(*node).term())
    }

    fn ask(&mut self, node: NodeId, request: impl FnOnce(&mut Self, RequestId) -> Request) {
        self.last_id += 1;
        let id = RequestId(self.last_id);
        let request = request(self, id);
        self.reference.on_request(&self.processes[&node].raft, id, &request);
        self.step(node, Input::Request(request));
    }

    fn step(&mut self, node: NodeId, input: InputOf<Raft>) {
        let now = self.now;
        self.process(node).step(input, now);
        self.carry_out(node);
    }

    fn carry_out(&mut self, node: NodeId) {
        let now = self.now;
        let mut sent = Vec::new();
        while let Some(departure) = self.process(node).next_departure(now) {
            let process = &self.processes[&node];
            match departure {
                Departure::Notice(notice) => self.reference.on_notice(process, notice),
                Departure::Message(to, message) => sent.push((to, message)),
            }
        }
        self.reference.on_step(&self.processes[&node].raft, &sent);
        for (to, message) in sent {
            let packet = Packet { from: node, origin: self.raft(node).origin(), to, message };
            let copies = if self.is_lossy && self.dice.one_in(15) { self.dice.pick(&[0, 2]) } else { 1 };
            for copy in 0..copies {
                let delay = if copy == 0 { 0 } else { self.dice.pick(&[10, 60, 500]) };
                self.network.entry(now.after(TICK + ms(delay))).or_default().push(packet.clone());
            }
        }
    }

    fn tick(&mut self) {
        self.now = self.now.after(TICK);
        let now = self.now;
        for Packet { from, origin, to, message } in self.network.remove(&now).unwrap_or_default() {
            let is_connected =
                self.processes[&from].isolated_until.max(self.processes[&to].isolated_until) <= now;
            if is_connected && self.process(to).raft.admit_message(from, origin, &message) {
                self.step(to, Input::Message { from, message });
            }
        }
        for node in NODES {
            if self.process(node).use_disk(now) {
                self.carry_out(node);
            }
            while let Some(timer) = self.process(node).ledger.expire(now) {
                self.step(node, Input::Timer(timer));
            }
            self.continue_restore(node);
        }
    }

    fn inject_fault(&mut self) {
        let any = self.dice.pick(&NODES);
        let node = self.dice.pick(&[self.leader().unwrap_or(any), any, any, any]);
        let end = self.now.after(ms(self.dice.pick(&[30, 150, 500])));
        match self.dice.below(4) {
            0 => self.process(node).isolated_until = end,
            1 => self.process(node).hangs_until = end,
            _ => {
                // The state of the application may be durable, in memory, or a checkpoint in between.
                let applied = self.reference.applications[&node].applied.0;
                let applied = Index(self.dice.pick(&[0, applied.saturating_sub(3), applied]));
                if self.process(node).restart(applied) {
                    self.reference.reached.insert(SHORTENED);
                }
                self.reference.on_start(node, applied);
                self.step(node, Input::Start);
            }
        }
    }

    /// Without faults, every member must answer its requests and apply a new command.
    fn heal(&mut self) {
        self.is_lossy = false;
        let committed = self.reference.commit;
        let mut proposed_in = None;
        for _ in 0..HEALING_TICKS {
            self.tick();
            let Some(leader) = self.leader() else { continue };
            let raft = self.raft(leader);
            if raft.is_changing_members() || raft.commit() < raft.last().index {
                continue;
            }
            let (term, commit) = (raft.term(), raft.commit());
            let is_member =
                |node: &NodeId| raft.membership().get(*node).is_some_and(|it| it.status != Status::Removed);
            let (members, others): (Vec<_>, Vec<_>) = NODES.into_iter().partition(is_member);
            // Without pre-vote and check-quorum, a node that has missed its removal deposes each leader.
            others.into_iter().for_each(|node| self.process(node).isolated_until = Time(u64::MAX));
            if commit == committed || proposed_in != Some(term) {
                proposed_in = Some(term);
                self.ask(leader, |_, id| Request::Propose { id, commands: [Blob::new(id, 0)].into() });
            } else if members.iter().all(|node| self.reference.applications[node].is_idle_at(commit)) {
                return;
            }
        }
        panic!("the cluster must recover: {:#?}", self.reference.applications);
    }
}
