//! A voter is removed only if the new majority stores an empty entry.

use quorate::id::{NodeId, RequestId};
use quorate::raft::{self, ChangeError, MemberChange, Refusal, Status};
use quorate::replicated::{Cause, Error, Notice, Request};

use crate::fixture::MTU;
use crate::links::{MILLISECOND, Path, SECOND};
use crate::service::{Load, ORDER, Service};

const SMALL: Load = Load { per_second: 10, keys: 10, bytes: 10 };
const REMOVAL: MemberChange = MemberChange::Remove { node: NodeId(1) };

fn change(service: &mut Service, changes: &[MemberChange]) -> Result<(), Error> {
    service.order(0, Request::ChangeMembers { id: ORDER, changes: changes.into() })
}

fn refused(reason: ChangeError) -> Result<(), Error> {
    Err(Error::NotApplied(Cause::Refused(Refusal::MemberChange(reason))))
}

fn status_of_node_1(service: &Service) -> Status {
    service.machine(0).raft().membership().get(NodeId(1)).unwrap().status
}

fn assert_writes(service: &mut Service) {
    let applied = service.machine(0).applied().0;
    assert_eq!(service.write(10, SMALL), 0);
    assert!(service.machine(0).applied().0 >= applied + 10);
}

/// The disk of node `at` has hung since the last write.
fn with_hung_disk(at: usize, configure: fn(&mut quorate::replicated::Config)) -> Service {
    let mut service = Service::started(3, MTU, 7, configure);
    assert_writes(&mut service);
    service.sites[at].is_disk_hung = true;
    service.run(5 * SECOND);
    service
}

#[test]
fn a_quiet_cluster_does_not_count_a_hung_disk() {
    for wrong in [REMOVAL, MemberChange::Demote { node: NodeId(1) }, MemberChange::Remove { node: NodeId(0) }]
    {
        let mut service = with_hung_disk(2, |_| {});
        let asked_at = service.now;
        assert_eq!(change(&mut service, &[wrong]), refused(ChangeError::NoLiveMajority(NodeId(2))));
        assert!(service.now.since(asked_at) < 3100 * MILLISECOND);
        assert_writes(&mut service);
        assert_eq!(change(&mut service, &[MemberChange::Remove { node: NodeId(2) }]), Ok(()));
        assert_writes(&mut service);
    }
}

#[test]
fn a_leader_does_not_count_its_own_hung_disk() {
    let mut service = with_hung_disk(0, |_| {});
    assert!(matches!(change(&mut service, &[REMOVAL]), Err(Error::NotApplied(Cause::Refused(_)))));
    assert_eq!(status_of_node_1(&service), Status::Voter);
}

#[test]
fn a_slow_disk_only_delays_a_removal() {
    let mut service = Service::started(3, MTU, 7, |_| {});
    service.sites[2].sync = SECOND;
    assert_eq!(change(&mut service, &[REMOVAL]), Ok(()));
}

#[test]
fn a_voter_that_receives_a_snapshot_does_not_count() {
    let mut service = Service::started(3, MTU, 7, |config| {
        config.compact_after_bytes = 10_000;
        config.raft.trailing_entries = 0;
    });
    service.crash(2);
    service.write(100, Load { per_second: 100, keys: 50, bytes: 4000 });
    service.set_paths_of(2, Path { bottleneck: Some((30_000, 100)), ..Path::NEAR });
    service.start(2);
    service.run(2 * SECOND);
    assert!(service.machine(2).raft().received_chunks().is_some_and(|(chunks, _)| chunks > 1));
    assert_eq!(change(&mut service, &[REMOVAL]), refused(ChangeError::NoLiveMajority(NodeId(2))));
    service.run(10 * SECOND);
    assert_eq!(change(&mut service, &[REMOVAL]), Ok(()));
}

#[test]
fn only_a_forced_change_replaces_a_waiting_one() {
    let mut service = with_hung_disk(2, |_| {});
    let first = RequestId(2);
    service.request(0, Request::ChangeMembers { id: first, changes: vec![REMOVAL] });
    let other = MemberChange::Remove { node: NodeId(2) };
    assert_eq!(change(&mut service, std::slice::from_ref(&other)), refused(ChangeError::InProgress));
    assert_eq!(change(&mut service, &[other, MemberChange::Force]), Ok(()));
    let error = refused(ChangeError::InProgress).unwrap_err();
    assert!(service.sites[0].notices.contains(&Notice::Failed { id: first, error }));
}

#[test]
fn a_waiting_removal_ends_with_its_request() {
    let mut service = with_hung_disk(2, |config| config.request_timeout = SECOND);
    assert_eq!(change(&mut service, &[REMOVAL]), Err(Error::Unknown(Cause::TimedOut)));
    service.sites[2].is_disk_hung = false;
    service.run(SECOND);
    assert_eq!(status_of_node_1(&service), Status::Voter);
}

#[test]
fn a_waiting_removal_ends_with_its_leadership() {
    let mut service = with_hung_disk(2, |_| {});
    service.request(0, Request::ChangeMembers { id: ORDER, changes: vec![REMOVAL] });
    service.run(10 * MILLISECOND);
    service.set_paths_of(0, Path { loss_per_mille: 1000, ..Path::NEAR });
    assert_eq!(
        service.answer(0),
        Err(Error::NotApplied(Cause::Refused(Refusal::NotLeader { leader: None })))
    );
}

/// The steps of the manual. The answer to the request precedes the last entry of the change.
#[test]
fn a_removed_leader_may_stop_once_another_node_reports_it() {
    let is_reported = |notice: &Notice<(), ()>| {
        matches!(notice, Notice::Raft(raft::Notice::MembersChanged { members })
            if members.get(NodeId(0)).is_some_and(|member| member.status == Status::Removed))
    };
    let mut removals = 0;
    for seed in 0..20 {
        let mut service = Service::started(2, MTU, seed, |_| {});
        service.set_paths(Path { loss_per_mille: 100, ..Path::NEAR });
        if change(&mut service, &[MemberChange::Remove { node: NodeId(0) }]).is_err() {
            continue;
        }
        removals += 1;
        let deadline = service.now.after(5 * SECOND);
        while !service.sites[1].notices.iter().any(is_reported) {
            assert!(service.now < deadline);
            service.run(MILLISECOND / 4);
        }
        service.crash(0);
        service.run(2 * SECOND);
        assert_eq!(service.leader(), Some(1));
    }
    assert!(removals > 15, "{removals}");
}
