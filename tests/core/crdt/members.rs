//! Two processes under one id.

use quorate::crdt::GCounter;
use quorate::crdt::sync::Notice;
use quorate::id::NodeId;
use quorate::machine::{Input, Machine, Origin};
use quorate_core::internal::hidden::sync::Message;

use crate::network::Network;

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
