//! Two coordinators with random options, requests and faults: each transaction has one outcome, and all of them end.

use std::sync::Arc;
use std::time::Duration;

use quorate::commit::coordinator::{Coordinator, Notice, Phase, Request};
use quorate::commit::participant::Notice::{Abort, Commit};
use quorate::commit::{Config, Member, Mode, Outcome, TxId, participant};
use quorate::either::{self, Either};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::Machine;
use quorate::testing::{Application, Cluster, Node, Random};

use super::databases::{Databases, misuse, vary};
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};
use crate::generated::inputs::record;

const COORDINATORS: [NodeId; 2] = [NodeId(1), NodeId(5)];
const PARTICIPANTS: [NodeId; 3] = [NodeId(2), NodeId(4), NodeId(7)];
/// `Cancel` and `Query` have the number of their transaction as their id, unless it belongs to the other
/// coordinator. All other requests have this id.
const ID: RequestId = RequestId(0);

pub(super) type Site = Either<Coordinator<u32>, participant::Participant<u32>>;

pub(super) const OUTCOMES: Generator = Generator {
    claim: "each transaction of two-phase commit has one outcome, and leaves nothing behind",
    must_reach: &["a run of two-phase commit has four commits"],
    run: |run| (0..6).for_each(|_| run_transactions(run)),
};

pub(super) fn check(site: &Site) -> Result<(), &'static str> {
    match site {
        Either::Left(coordinator) => coordinator.check(),
        Either::Right(participant) => participant.check(),
    }
}

fn run_transactions(run: &mut Run) {
    let dice = &mut run.dice();
    let mut nodes = Nodes::new(dice);
    for round in 0..20 {
        run.count_events(18);
        nodes.begin(dice);
        for _ in 0..3 {
            nodes.interfere(dice);
            nodes.cluster.random_events(5);
        }
        if round > 12 && dice.one_in(10) {
            let participant = dice.pick(&PARTICIPANTS);
            nodes.write_off(dice.pick(&COORDINATORS), participant);
        }
    }
    nodes.finish();
    if nodes.cluster.application.commits() > 3 {
        run.reach("a run of two-phase commit has four commits");
    }
}

fn ask(cluster: &mut Cluster<Site, Databases>, coordinator: NodeId, request: Request<u32>) {
    record(&request);
    cluster.request(coordinator, Either::Left(request));
}

struct Nodes {
    cluster: Cluster<Site, Databases>,
    /// The mode of each branch.
    modes: Vec<Mode>,
    /// Each coordinator and participant of a write-off.
    write_offs: Vec<(NodeId, NodeId)>,
}

impl Nodes {
    fn new(dice: &mut Dice) -> Self {
        let databases = Databases { asks_after_crash: dice.one_in(2), ..Databases::default() };
        let mut cluster = Cluster::with_application(Random::Seeded(dice.roll(0..=1 << 30)), databases);
        let mut config = Config::new(ClusterId(7), COORDINATORS.into_iter().chain(PARTICIPANTS));
        for me in config.members.clone() {
            vary(&mut config, dice);
            let member = Member { me, config: Arc::new(config.clone()) };
            let role = if COORDINATORS.contains(&me) { Either::Left(member) } else { Either::Right(member) };
            cluster.add_node(Node::new(me, role).with_check(check));
        }
        Self { cluster, modes: Vec::new(), write_offs: Vec::new() }
    }

    fn begin(&mut self, dice: &mut Dice) {
        let mode = dice.pick(&[Mode::PresumedAbort, Mode::PresumedCommit, Mode::PresumedNothing]);
        let is_ordered = dice.one_in(2);
        let branches = self.cluster.application.plan(&dice.some_of(&PARTICIPANTS), is_ordered, dice);
        self.modes.extend(branches.iter().map(|_| mode));
        let request = if is_ordered {
            Request::BeginInOrder { id: ID, mode, branches }
        } else {
            Request::Begin { id: ID, mode, branches }
        };
        record(&mode);
        ask(&mut self.cluster, dice.pick(&COORDINATORS), request);
    }

    fn interfere(&mut self, dice: &mut Dice) {
        let cluster = &mut self.cluster;
        let node = dice.pick(&PARTICIPANTS);
        if dice.one_in(3) {
            misuse(cluster, node, Either::Right, dice);
        }
        match (dice.roll(0..=21), cluster.application.open_transaction()) {
            (0 | 1 | 20 | 21, Some(tx)) => {
                let asked = dice.pick(&[tx.coordinator, COORDINATORS[0], COORDINATORS[1]]);
                let id = if asked == tx.coordinator { RequestId(tx.number) } else { ID };
                ask(cluster, asked, dice.pick(&[Request::Cancel { id, tx }, Request::Query { id, tx }]));
            }
            (2 | 3, _) => {
                let Some((node, resolve)) = cluster.application.guess(dice) else { return };
                cluster.request(node, Either::Right(resolve));
            }
            (4, _) => cluster.application.slow = Some(node),
            (5 | 6, _) => self.restart(self.cluster.application.slow.unwrap_or(node), dice),
            // An old message outlasts the tombstone of its transaction.
            (7..10, _) => cluster.network.extend(dice.take(&mut cluster.delivered)),
            (10..17, _) => cluster.deliver_round(),
            (17, _) => cluster.heal(),
            _ => {
                let Some((node, reply)) = dice.take(&mut cluster.application.delayed) else { return };
                cluster.request(node, Either::Right(reply));
            }
        }
    }

    /// A participant crashes with its database's replies. It must repeat the unconfirmed instructions, in order.
    fn restart(&mut self, node: NodeId, dice: &mut Dice) {
        let cluster = &mut self.cluster;
        cluster.application.delayed.retain(|(other, _)| *other != node);
        let stored = cluster.application.positions.get(&node).filter(|_| dice.one_in(3));
        let mut last = stored.copied().unwrap_or(0);
        cluster.node_mut(node).applied = last;
        cluster.take_notices(node);
        cluster.restart(node);
        for notice in cluster.take_notices(node) {
            if let either::Notice::Right(Commit { position, .. } | Abort { position, .. }) = notice {
                assert!(position > last, "{notice:?} follows position {last}");
                last = position;
            }
        }
    }

    fn write_off(&mut self, coordinator: NodeId, participant: NodeId) {
        self.write_offs.push((coordinator, participant));
        ask(&mut self.cluster, coordinator, Request::WriteOff { id: ID, participant });
    }

    /// The faults end. No running node restarts, because that would hide a lost timer.
    fn finish(&mut self) {
        self.cluster.application.slow = None;
        self.cluster.heal();
        for (node, reply) in std::mem::take(&mut self.cluster.application.delayed) {
            self.cluster.request(node, Either::Right(reply));
        }
        self.cluster.advance(Duration::from_secs(40));
        for id in COORDINATORS {
            assert_eq!(self.cluster.machine(id).left().unwrap().in_flight(), 0, "each transaction ends");
            assert_eq!(self.cluster.node(id).timers(), [], "an idle coordinator has no timer");
        }
        for id in PARTICIPANTS {
            if self.write_offs.iter().all(|(_, lost)| *lost != id) {
                self.judge_participant(id);
            }
        }
        for (coordinator, participant) in self.write_offs.clone() {
            self.judge_report(coordinator, participant);
        }
    }

    fn judge_participant(&mut self, id: NodeId) {
        let participant = self.cluster.machine(id).right().unwrap();
        assert_eq!((participant.in_flight(), participant.held_bytes()), (0, 0), "each branch ends");
        self.cluster.take_notices(id);
        for tx in self.cluster.application.judge(id) {
            let forget = participant::Request::Forget { tx };
            record(&forget);
            self.cluster.request(id, Either::Right(forget));
            assert_eq!(self.cluster.take_notices(id), [], "damage is retained until it is forgotten");
        }
    }

    /// The report, or else the presumption, has the outcome of each branch that is left.
    fn judge_report(&mut self, coordinator: NodeId, participant: NodeId) {
        self.write_off(coordinator, participant);
        let notice = self.cluster.take_notices(coordinator).pop();
        let Some(either::Notice::Left(Notice::WrittenOff { report, .. })) = notice else {
            panic!("{notice:?}")
        };
        assert_eq!(report.participant, participant);
        let databases = &mut self.cluster.application;
        let mut outcomes = report.transactions;
        for (branch, mode) in databases.branches.iter().zip(&self.modes) {
            if let Some(tx) = branch.tx.filter(|tx| tx.coordinator == coordinator)
                && branch.node == participant
                && branch.holds_locks
                && outcomes.iter().all(|(listed, _)| *listed != tx)
            {
                outcomes.push((
                    tx,
                    Some(if *mode == Mode::PresumedCommit { Outcome::Commit } else { Outcome::Abort }),
                ));
            }
        }
        for (tx, outcome) in outcomes {
            outcome.inspect(|outcome| databases.learn(tx, *outcome));
        }
    }
}

impl Application<Site> for Databases {
    fn on_notice(
        &mut self,
        node: &Node<Site>,
        notice: &<Site as Machine>::Notice,
    ) -> Option<<Site as Machine>::Request> {
        let asked_about = |id: RequestId| {
            assert_ne!(id, ID, "{} takes another coordinator's transaction for its own", node.id());
            TxId { coordinator: node.id(), number: id.0 }
        };
        match *notice {
            either::Notice::Right(ref notice) => return self.on_notice(node.id(), notice).map(Either::Right),
            either::Notice::Left(Notice::Decided { tx, outcome }) => self.learn(tx, outcome),
            either::Notice::Left(Notice::Accepted { id }) => self.learn(asked_about(id), Outcome::Abort),
            either::Notice::Left(Notice::Status { id, phase: Some(phase), .. }) => {
                let tx = asked_about(id);
                match phase {
                    Phase::Decided(outcome) => self.learn(tx, outcome),
                    Phase::Collecting => assert_ne!(self.outcomes.get(&tx), Some(&Outcome::Commit), "{tx}"),
                    Phase::OnePhase => {}
                }
            }
            either::Notice::Left(Notice::HeuristicDamage { tx, participant, heuristic_outcome }) => {
                self.damaged(participant, tx, heuristic_outcome);
            }
            either::Notice::Left(Notice::Rejected { .. }) => panic!("{}: {notice:?}", node.id()),
            _ => {}
        }
        None
    }

    fn on_restart(&mut self, node: &Node<Site>) -> Vec<<Site as Machine>::Request> {
        self.on_restart(node.id()).into_iter().map(Either::Right).collect()
    }
}
