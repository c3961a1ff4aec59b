//! What a replica tells its driver: whether it is ready, and whom to dial.

use std::time::Duration;

use quorate::id::NodeId;
use quorate::raft::{self, MemberChange, StoreId};
use quorate::replicated::{Message, Notice, Request};
use quorate_core::internal::replicated::{Condition, Publisher};

use crate::bench::{Bench, ID};

#[test]
fn a_follower_that_receives_no_entries_ceases_to_be_ready() {
    let mut bench = Bench::new(|_| {});
    let Bench { leader, follower, .. } = bench;
    let is_lost = |_, to, message: &Message| {
        let Message::Raft(raft::Message::AppendEntries { entries, .. }) = message else { return false };
        to == follower && !entries.is_empty()
    };
    let condition_after = |Bench { cluster, .. }: &mut Bench, millis| {
        let end = cluster.now.after(Duration::from_millis(millis));
        while cluster.now < end {
            cluster.expire_next();
            cluster.deliver_except(is_lost);
        }
        cluster.machine(follower).condition()
    };
    assert_eq!(condition_after(&mut bench, 200), Condition::Ready);
    bench.submit(leader);
    assert_eq!(condition_after(&mut bench, 1000), Condition::Ready, "within four election timeouts");
    let condition = condition_after(&mut bench, 1000);
    assert!(matches!(condition, Condition::CatchingUp(_)), "{condition:?}");
}

#[test]
fn dialling_ends_for_a_removed_member_that_is_no_founder() {
    let mut bench = Bench::new(|_| {});
    let node = NodeId(4);
    let add = MemberChange::Add { node, store: StoreId(4), address: b"host:1".to_vec().into() };
    bench.cluster.network.cut_off = vec![node];
    for (change, is_dialled) in [(add, true), (MemberChange::Remove { node }, false)] {
        bench.cluster.request(bench.leader, Request::ChangeMembers { id: ID, changes: vec![change] });
        let answer = bench.answer(bench.leader);
        assert!(matches!(answer, Notice::Done { .. }), "{answer:?}");
        bench.wait(1);
        for member in [bench.leader, bench.follower] {
            let vitals = Publisher::first_vitals(bench.cluster.machine(member), bench.cluster.now);
            assert_eq!(vitals.dials(node, Duration::from_secs(60)), is_dialled, "at {member}");
        }
    }
}
