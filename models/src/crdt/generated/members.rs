//! Concurrent admissions and retirements, and two processes under one id.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use quorate::crdt::sync::{Notice, Request};
use quorate::crdt::{MapOp, Refusal};
use quorate::id::NodeId;
use quorate::internal::hidden::sync::Message;
use quorate::machine::{Input, Machine, Origin};

use super::board::{BoardOp, Boards, add};
use super::{Dice, Generator, ID, Run, record, repeat};

/// These nodes decide about the others, which never answer.
const RUNNING: usize = 3;
const CONFIGURED: usize = 4;
const MAX_REPLICAS: usize = 6;

/// For each node: the length of the longest chain of decisions, and whether one such chain ends with an admission.
type Decisions = BTreeMap<usize, (u32, bool)>;

const ROUNDS: usize = 8;
const MESSAGES: usize = 200;

const COPIED: &str = "two processes with one id are reported";

pub(super) const DECISIONS: Generator = Generator {
    claim: "the latest decision about a member wins, and else the admission",
    must_reach: &[],
    run: |run| repeat(run, 1, ROUNDS, decide_concurrently),
};

pub(super) const CROWDS: Generator = Generator {
    claim: "concurrent admissions never take a replica beyond max_replicas",
    must_reach: &[],
    run: |run| repeat(run, 1, 4, admit_concurrently),
};

pub(super) const COPIES: Generator = Generator {
    claim: "exactly a run that returns in eight different seconds is reported as a copy",
    must_reach: &[COPIED],
    run: |run| repeat(run, 1, MESSAGES, alternate_runs),
};

fn decide_concurrently(dice: &mut Dice, _: &mut Run) {
    let mut draw = |below| dice.index(below);
    let mut network = Boards::configured(CONFIGURED, usize::MAX, |config| {
        config.max_replicas = MAX_REPLICAS;
        config.set_max_log_entries(3);
    });
    network.peers[RUNNING].is_cut_off = true;
    // With a long past, only a hash shows that two replicas differ.
    (0..draw(2) * 8).for_each(|_| network.run(0, add(1)));
    let mut known = vec![Decisions::from_iter((0..CONFIGURED).map(|node| (node, (0, true)))); RUNNING];
    for _ in 0..ROUNDS {
        for _ in 0..4 {
            let at = draw(RUNNING);
            let is_full = known[at].len() == MAX_REPLICAS;
            let node = RUNNING + draw(MAX_REPLICAS - RUNNING + usize::from(is_full));
            decide(&mut network, at, &mut known[at], node, draw(2) == 0);
        }
        network.restart(draw(RUNNING));
        meet(&mut network, &mut known, draw(RUNNING));
        for (peer, decisions) in network.peers.iter().zip(&known) {
            let members = decisions.iter().filter(|(_, (_, is_member))| *is_member);
            let expected: BTreeSet<NodeId> = members.map(|(node, _)| NodeId(*node as u64)).collect();
            assert_eq!(BTreeSet::from_iter(peer.machine.members()), expected, "the members");
            let last = peer.notices.iter().rfind(|notice| matches!(notice, Notice::Members { .. }));
            assert!(
                last.is_none_or(|last| *last == Notice::Members { members: expected }),
                "the last notice names the members"
            );
        }
    }
}

fn decide(network: &mut Boards, at: usize, known: &mut Decisions, node: usize, admits: bool) {
    let expected = match known.get(&node).copied() {
        None if !admits => Notice::Refused { id: ID, reason: Refusal::UnknownReplica },
        None if known.len() == MAX_REPLICAS => Notice::Refused { id: ID, reason: Refusal::TooManyReplicas },
        last => {
            known.insert(node, (last.map_or(1, |(length, _)| length + 1), admits));
            Notice::Changed { id: ID }
        }
    };
    let node = NodeId(node as u64);
    let request = if admits { Request::Admit { id: ID, node } } else { Request::Retire { id: ID, node } };
    network.request(at, request);
    record(&expected);
    if let Notice::Refused { reason, .. } = &expected {
        record(reason);
    }
    assert_eq!(network.peers[at].notices.pop(), Some(expected));
}

/// The two running nodes besides `absent` exchange their decisions.
fn meet(network: &mut Boards, known: &mut [Decisions], absent: usize) {
    network.queue.clear();
    network.peers[absent].is_cut_off = true;
    network.pass(4);
    network.peers[absent].is_cut_off = false;

    let [first, second] = [1, 2].map(|offset| (absent + offset) % RUNNING);
    for (node, theirs) in known[second].clone() {
        let mine = known[first].entry(node).or_default();
        *mine = theirs.max(*mine);
    }
    known[second] = known[first].clone();
}

/// Each of two members admits another node. The limit allows both admissions together, or only one.
fn admit_concurrently(dice: &mut Dice, _: &mut Run) {
    let max_replicas = dice.pick(&[3, 3, 4]);
    let max_bytes = dice.pick(&[300, usize::MAX]);
    let mut network = Boards::configured(2, max_bytes, |config| config.max_replicas = max_replicas);
    for node in 0..2 {
        network.admit(node, 2 + node);
        // With the smaller messages, this change and the admission travel in chunks.
        network.change_all(node, (0..40).map(|key| BoardOp::Views(MapOp::Update(key, 1))));
    }
    network.pass(3);
    for peer in &network.peers {
        let has_rejected = peer.notices.iter().any(|notice| matches!(notice, Notice::Rejected { .. }));
        assert_eq!((peer.machine.members().count(), has_rejected), (max_replicas, max_replicas == 3));
    }
}

/// Node 0 receives the messages of several runs of two peers, and of a node that is no replica.
fn alternate_runs(dice: &mut Dice, run: &mut Run) {
    const STRANGER: NodeId = NodeId(3);

    let mut network = Boards::new(3, usize::MAX);
    let before = network.peers[1].machine.origin();
    network.restart(1);
    assert_ne!(network.peers[1].machine.origin(), before, "each run has its own origin");

    let runs = dice.pick(&[2, 3, 16]);
    let mut latest = BTreeMap::new();
    // For each run that has sent a message, the seconds in which it has returned.
    let mut returns = BTreeMap::<(NodeId, u64), BTreeSet<u32>>::new();
    let mut second = 0;
    for _ in 0..MESSAGES {
        if dice.one_in(4) {
            network.tick();
            second += 1;
        }
        let from = dice.pick(&[NodeId(1), NodeId(1), NodeId(1), NodeId(2), STRANGER]);
        let sender = dice.below(runs);
        let is_return = latest.insert(from, sender) != Some(sender) && returns.contains_key(&(from, sender));
        let seconds = returns.entry((from, sender)).or_default();
        let expected = if from == STRANGER {
            Some(Notice::Rejected { from })
        } else if is_return && seconds.insert(second) && seconds.len().is_multiple_of(8) {
            run.reach(COPIED);
            Some(Notice::Duplicate { node: from })
        } else {
            None
        };
        let message = Message::Bridges;
        assert!(network.peers[0].machine.admit_message(from, Some(Origin::new(sender, None)), &message));
        network.step(0, Input::Message { from, message });
        expected.iter().for_each(record);
        assert_eq!(take(&mut network.peers[0].notices), Vec::from_iter(expected), "in second {second}");
    }
}
