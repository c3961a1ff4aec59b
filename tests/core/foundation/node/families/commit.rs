//! Atomic commit, alone and on Raft.

use std::collections::BTreeSet;
use std::sync::Arc;

use quorate::commit::coordinator::{Notice, Refusal, Request};
use quorate::commit::{Config, Coordinator, Mode, Outcome, Participant, TxId, Vote, participant, paxos, tcc};
use quorate::commit_on_raft::{CoordinatorOnRaft, ParticipantGroupClient};
use quorate::either::{self, Either};
use quorate::id::RequestId;
use quorate::on_raft::{Group, Managed};

use super::*;

type Plain = Either<Coordinator<Blob>, Participant<Blob>>;
type WithRaft = Either<CoordinatorOnRaft<Blob>, ParticipantGroupClient<Blob>>;

const BANKS: [NodeId; 2] = [NodeId(4), NodeId(5)];
/// With two participants.
const LIMIT: usize = 8044;
const LIMIT_ON_RAFT: usize = 7532;

fn config() -> Config {
    Config::new(CLUSTER, NODES.into_iter().chain(BANKS).chain([GROUP]))
}

fn plain(me: NodeId, _: u64) -> <Plain as Machine>::Config {
    let side = if BANKS.contains(&me) { Either::Right } else { Either::Left };
    side(member(me, config()))
}

fn with_raft(me: NodeId, _: u64) -> <WithRaft as Machine>::Config {
    if BANKS.contains(&me) { Either::Right(client(me)) } else { Either::Left(replica(me, config())) }
}

fn client(me: NodeId) -> (Member<Config>, Group) {
    (member(me, config()), Group { machine_id: GROUP, replicas: NODES.to_vec().into() })
}

fn branches(work: &Blob) -> Vec<(NodeId, Blob)> {
    BANKS.map(|bank| (bank, work.clone())).into()
}

fn begin(work: &Blob) -> Request<Blob> {
    Request::Begin { id: RequestId(work.job), mode: Mode::PresumedAbort, branches: branches(work) }
}

/// Runs more transactions than a participant has tombstones, and than one record reserves numbers.
fn transfer<M, N>(fleet: &mut Fleet<M>, limit: usize, leads: fn(&M) -> bool)
where
    M: Hosted<
            Request = Either<Request<Blob>, participant::Request>,
            Notice = either::Notice<N, participant::Notice<Blob>>,
        >,
{
    let mut outcomes = BTreeMap::<TxId, Outcome>::new();
    let mut committed = BTreeSet::new();
    fleet.work(
        0..1200,
        |fleet, job| fleet.net.ask(fleet.find(leads), Either::Left(begin(&Blob::mixed(job, limit)))),
        |fleet, at, notice| {
            let either::Notice::Right(notice) = notice else { return };
            let (tx, outcome) = match notice {
                participant::Notice::Prepare { tx, .. } => {
                    return fleet
                        .net
                        .ask(at, Either::Right(participant::Request::Vote { tx, vote: Vote::Yes }));
                }
                participant::Notice::Commit { tx, work, .. } => {
                    committed.insert((tx, at));
                    if BANKS.iter().all(|bank| committed.contains(&(tx, *bank))) {
                        fleet.finish(work.job);
                    }
                    (tx, Outcome::Commit)
                }
                participant::Notice::Abort { tx, .. } => (tx, Outcome::Abort),
                _ => return,
            };
            assert_eq!(*outcomes.entry(tx).or_insert(outcome), outcome);
            fleet.net.ask(at, Either::Right(participant::Request::Done { tx }));
        },
    );
    assert!(BANKS.into_iter().all(|bank| fleet.has_compacted(bank)));
}

#[test]
fn transactions_commit() {
    let mut fleet = Fleet::<Plain>::new(5, plain);
    transfer(&mut fleet, LIMIT, |_| true);
    assert!(fleet.has_compacted(ONE));
}

#[test]
fn transactions_commit_on_raft() {
    let mut fleet = Fleet::<WithRaft>::new(5, with_raft);
    transfer(&mut fleet, LIMIT_ON_RAFT, leads);
    assert!(matches!(fleet.machine(ONE), Either::Left(replica) if is_compacted(replica.committed())));
}

/// By default, the first snapshot would need 150,000 transactions.
#[test]
#[cfg_attr(not(feature = "deep"), ignore = "slow: cargo test-deep")]
fn a_coordinator_catches_up_from_a_snapshot() {
    let mut fleet = Fleet::<WithRaft>::new(5, |me, random| {
        let mut config = with_raft(me, random);
        if let Either::Left(replica) = &mut config {
            replica.compact_after_bytes = 32 << 10;
            Arc::make_mut(&mut replica.raft.config).trailing_entries = 64;
        }
        config
    });
    fleet.net.stop(THREE);
    transfer(&mut fleet, LIMIT_ON_RAFT, leads);
    assert!(fleet.has_compacted(ONE) && fleet.has_compacted(TWO));
    fleet.restart(THREE);
    fleet.wait_for(THREE, |node| matches!(node, Either::Left(replica) if is_compacted(replica.committed())));
}

fn leads(node: &WithRaft) -> bool {
    matches!(node, Either::Left(replica) if replica.machine().is_some())
}

fn tcc_member(me: NodeId) -> tcc::Member {
    member(me, tcc::Config::new(CLUSTER, config().members))
}

fn paxos_member(me: NodeId) -> paxos::Member {
    member(me, paxos::Config::new(CLUSTER, [ONE], [TWO], BANKS))
}

#[test]
fn work_that_fits_no_message_is_refused() {
    let mut two_phase = Fleet::<Plain>::new(1, plain);
    let mut tcc = Fleet::<tcc::Coordinator<Blob>>::new(1, |me, _| tcc_member(me));
    let mut paxos = Fleet::<paxos::Leader<Blob>>::new(1, |me, _| paxos_member(me));
    let id = RequestId(0);
    let reason = Refusal::TooLarge { limit: LIMIT };
    for work in Blob::too_large(LIMIT) {
        let answer = two_phase.answer(ONE, Either::Left(begin(&work)));
        assert_eq!(answer, Some(either::Notice::Left(Notice::Refused { id, reason })));
        let answer = tcc.answer(ONE, tcc::coordinator::Request::Begin { id, branches: branches(&work) });
        assert_eq!(answer, Some(Notice::Refused { id, reason }));
        let answer = paxos.answer(ONE, paxos::leader::Request::Begin { id, branches: branches(&work) });
        assert_eq!(answer, Some(paxos::leader::Notice::Refused { id, reason }));
    }
}

#[test]
fn the_largest_work_fits_beside_many_long_ids() {
    fn banks() -> impl Iterator<Item = NodeId> {
        (0..64).map(|number| NodeId(u64::MAX - number))
    }
    let mut fleet =
        Fleet::<Coordinator<Blob>>::new(1, |me, _| member(me, Config::new(CLUSTER, banks().chain([me]))));
    let begin = |bytes| {
        let branches = banks().map(|bank| (bank, Blob::new(0, bytes))).collect();
        Request::Begin { id: RequestId(0), mode: Mode::PresumedAbort, branches }
    };
    let Some(Notice::Refused { reason: Refusal::TooLarge { limit }, .. }) = fleet.answer(ONE, begin(10_000))
    else {
        panic!("no refusal");
    };
    assert!(matches!(fleet.answer(ONE, begin(limit)), Some(Notice::Begun { .. })));
}

fn refusal_on_raft(fleet: &mut Fleet<CoordinatorOnRaft<Blob>>, request: Request<Blob>) -> Option<Refusal> {
    fleet.net.ask(fleet.leader(), request);
    fleet.first(|_, _, notice| match notice {
        on_raft::Notice::Inner(Notice::Refused { reason, .. }) => Some(Some(reason)),
        on_raft::Notice::Inner(Notice::WrittenOff { .. }) => Some(None),
        _ => None,
    })
}

#[test]
fn work_that_fits_no_message_is_refused_on_raft() {
    let mut fleet = Fleet::new(3, |me, _| replica(me, config()));
    for work in Blob::too_large(LIMIT_ON_RAFT) {
        assert_eq!(
            refusal_on_raft(&mut fleet, begin(&work)),
            Some(Refusal::TooLarge { limit: LIMIT_ON_RAFT })
        );
    }
}

#[test]
fn a_long_write_off_on_raft_gets_a_reply() {
    let mut fleet = Fleet::<CoordinatorOnRaft<Blob>>::new(3, |me, _| replica(me, config()));
    let refusals = BANKS.map(|participant| {
        (0..400).for_each(|job| {
            let branches = vec![(participant, Blob::new(job, 1))];
            fleet.net.ask(
                fleet.leader(),
                Request::Begin { id: RequestId(job), mode: Mode::PresumedAbort, branches },
            );
        });
        refusal_on_raft(&mut fleet, Request::WriteOff { id: RequestId(0), participant })
    });
    assert!(matches!(refusals, [None, Some(Refusal::ReportTooLarge { limit: 6272, .. })]), "{refusals:?}");
}

#[test]
fn each_role_needs_its_own_id() {
    assert_needs_its_own_id::<Plain>(|me| Either::Left(member(me, config())));
    assert_needs_its_own_id::<WithRaft>(|me| Either::Right(client(me)));
    assert_needs_its_own_id::<Managed<CoordinatorOnRaft<Blob>>>(|me| replica(me, config()));
    assert_needs_its_own_id::<tcc::Coordinator<Blob>>(tcc_member);
    assert_needs_its_own_id::<tcc::Service<Blob>>(tcc_member);
    assert_needs_its_own_id::<paxos::Leader<Blob>>(paxos_member);
    assert_needs_its_own_id::<paxos::Acceptor<Blob>>(paxos_member);
    assert_needs_its_own_id::<paxos::ResourceManager<Blob>>(paxos_member);
}
