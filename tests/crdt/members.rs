//! Concurrent admissions and retirements, and two processes under one id.

use std::collections::{BTreeMap, BTreeSet};

use quorate::crdt::sync::{Message, Notice, Request};
use quorate::crdt::{GCounter, Refusal};
use quorate::id::NodeId;
use quorate::machine::{Input, Machine, Origin};

use crate::lists::dice;
use crate::network::{ID, Network};

/// These nodes decide about the others, which never answer.
const RUNNING: usize = 3;
const CONFIGURED: usize = 4;
const MAX_REPLICAS: usize = 6;

/// For each node: the length of the longest chain of decisions, and whether one such chain ends with an admission.
type Decisions = BTreeMap<usize, (u32, bool)>;

#[test]
fn the_latest_decision_wins_and_else_the_admission() {
    for seed in crate::tier::seeds(0..40) {
        let mut draw = dice(seed);
        let mut network = Network::<GCounter>::configured(CONFIGURED, usize::MAX, |config| {
            config.max_replicas = MAX_REPLICAS;
            config.max_log_entries = 3;
        });
        network.peers[RUNNING].is_cut_off = true;
        // With a long past, only a hash shows that two replicas differ.
        (0..seed % 2 * 8).for_each(|_| network.run(0, 1));
        let mut known = vec![Decisions::from_iter((0..CONFIGURED).map(|node| (node, (0, true)))); RUNNING];
        for _ in 0..20 {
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
                assert_eq!(BTreeSet::from_iter(peer.machine.members()), expected, "seed {seed}");
                let last = peer.notices.iter().rfind(|notice| matches!(notice, Notice::Members { .. }));
                assert!(
                    last.is_none_or(|last| *last == Notice::Members { members: expected }),
                    "seed {seed}"
                );
            }
        }
    }
}

fn decide(network: &mut Network<GCounter>, at: usize, known: &mut Decisions, node: usize, admits: bool) {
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
    network.step(at, Input::Request(request));
    assert_eq!(network.peers[at].notices.pop(), Some(expected));
}

/// The two running nodes besides `absent` exchange their decisions.
fn meet(network: &mut Network<GCounter>, known: &mut [Decisions], absent: usize) {
    network.queue.clear();
    network.peers[absent].is_cut_off = true;
    for _ in 0..4 {
        network.tick();
        network.deliver(usize::MAX);
    }
    network.peers[absent].is_cut_off = false;

    let [first, second] = [1, 2].map(|offset| (absent + offset) % RUNNING);
    for (node, theirs) in known[second].clone() {
        let mine = known[first].entry(node).or_default();
        *mine = theirs.max(*mine);
    }
    known[second] = known[first].clone();
}

#[test]
fn runs_that_alternate_in_eight_seconds_are_copies() {
    let mut network = Network::<GCounter>::new(3, usize::MAX);
    for second in 1..=17 {
        // Node 1 restarts in each second, and has late messages. Node 2 runs twice.
        let restarting = [second, second - 1].map(|run| (NodeId(1), run));
        let copied = [100, 200].map(|run| (NodeId(2), run));
        for (from, run) in [restarting, copied].concat().repeat(10) {
            let message = Message::AskBridges;
            assert!(network.peers[0].machine.admit_message(from, Some(Origin::new(run, None)), &message));
            network.step(0, Input::Message { from, message });
        }
        let mut reports = std::mem::take(&mut network.peers[0].notices);
        reports.dedup();
        assert_eq!(
            reports,
            Vec::from_iter((second % 8 == 0).then_some(Notice::Duplicate { node: NodeId(2) }))
        );
        network.tick();
    }
}
