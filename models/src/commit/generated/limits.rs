//! Each limit of a coordinator, a leader or a participant, met exactly. No message is delivered, so all transactions stay open.

use std::sync::Arc;

use quorate::commit::coordinator::{Coordinator, Notice, Refusal, Request};
use quorate::commit::paxos::{self, leader};
use quorate::commit::{Config, Member, Message, Mode, Outcome, TxId, Vote, participant};
use quorate::either::Either;
use quorate::either::Notice::{Left, Right};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::internal::commit::{Catalog, Slot};
use quorate::on_raft::Replicated;
use quorate::testing::{Cluster, Random};

use super::two_phase::Site;
use crate::generated::dice::Dice;
use crate::generated::generator::{Generator, Run};

const ME: NodeId = NodeId(1);
const PARTICIPANTS: [NodeId; 3] = [NodeId(21), NodeId(22), NodeId(23)];
const STRANGER: NodeId = NodeId(99);
const ID: RequestId = RequestId(0);
const WORK_BYTES: usize = size_of::<u32>();

pub(super) const REFUSALS: Generator = Generator {
    claim: "a request of atomic commit is refused exactly if it exceeds a limit",
    must_reach: &[],
    run: run_limits,
};

fn run_limits(run: &mut Run) {
    let dice = &mut run.dice();
    for _ in 0..3 {
        run.count_events(30);
        let mut config = paxos::Config::new(ClusterId(7), [ME], [NodeId(11)], PARTICIPANTS);
        config.commit.max_participants = dice.pick(&[2, 3]);
        config.commit.max_transactions = dice.pick(&[1, 3, 9]);
        config.commit.max_work_bytes = dice.pick(&[3, 4, 4, 4, 4, 5]);
        config.commit.max_bytes = dice.pick(&[1, 11, 12, 16, 999]);
        config.commit.max_tombstones = dice.pick(&[1, 2]);
        begin_transactions(&config, dice);
        fill_participant(&config.commit);
        write_off(&config.commit, dice);
    }
    let mut catalog = Catalog { store: 1, names: Vec::new() };
    for number in 1..=61 {
        let slot = (number <= 60).then_some(Slot(number));
        assert_eq!(catalog.assign(&number.to_string()).ok(), slot, "a store has 60 local resources");
        assert_eq!(Slot::of(Slot(number).node()), slot, "only their ids are local");
    }
}

fn begin_transactions(config: &paxos::Config, dice: &mut Dice) {
    let limits = &config.commit;
    let mut coordinator = Cluster::<Site>::new(0);
    coordinator.add(ME, Either::Left(Member { me: ME, config: limits.clone().into() }));
    let mut leader = Cluster::<super::paxos::Site>::new(0);
    leader.add(ME, Either::Right(paxos::Member { me: ME, config: config.clone().into() }));
    let mut open = Vec::new();
    for _ in 0..10 {
        let held: usize = open.iter().sum();
        let other = dice.pick(&[ME, STRANGER]);
        let (nodes, flaw) = match dice.roll(0..=11) {
            0 => (Vec::new(), Some(Refusal::NoParticipants)),
            1 => (vec![other], Some(Refusal::NotAParticipant(other))),
            2 if limits.max_work_bytes >= WORK_BYTES => {
                (vec![PARTICIPANTS[0]; 2], Some(Refusal::DuplicateParticipant(PARTICIPANTS[0])))
            }
            _ => (dice.some_of(&PARTICIPANTS), None),
        };
        let bytes = nodes.len() * WORK_BYTES;
        let is_full = open.len() == limits.max_transactions || (held > 0 && held + bytes > limits.max_bytes);
        let expected = flaw
            .or((nodes.len() > limits.max_participants)
                .then_some(Refusal::TooManyParticipants { limit: limits.max_participants }))
            .or((WORK_BYTES > limits.max_work_bytes)
                .then_some(Refusal::TooLarge { limit: limits.max_work_bytes }))
            .or(is_full.then_some(Refusal::Full));
        open.extend(expected.is_none().then_some(bytes));
        let branches = Vec::from_iter(nodes.iter().map(|node| (*node, 0)));
        leader.request(ME, Either::Right(leader::Request::Begin { id: ID, branches: branches.clone() }));
        coordinator.request(ME, Either::Left(Request::Begin { id: ID, mode: Mode::PresumedAbort, branches }));
        let refusals = match (coordinator.take_notices(ME).pop(), leader.take_notices(ME).pop()) {
            (Some(Left(Notice::Begun { .. })), Some(Right(leader::Notice::Begun { .. }))) => [None; 2],
            (
                Some(Left(Notice::Refused { reason, .. })),
                Some(Right(leader::Notice::Refused { reason: other, .. })),
            ) => [Some(reason), Some(other)],
            answers => panic!("expected {expected:?} for {nodes:?}, not {answers:?}"),
        };
        assert_eq!(refusals, [expected; 2], "the refusal of {nodes:?} beside {open:?}");
    }
}

/// A participant prepares while it has room. Then its operator decides while it can remember that.
fn fill_participant(config: &Config) {
    use participant::{Notice, Refusal, Request};
    let [me, ..] = PARTICIPANTS;
    let mut cluster = Cluster::<Site>::new(0);
    cluster.add(me, Either::Right(Member { me, config: config.clone().into() }));
    let refusal = |cluster: &mut Cluster<Site>, request| {
        cluster.request(me, Either::Right(request));
        cluster.take_notices(me).into_iter().find_map(|notice| match notice {
            Right(Notice::Refused { reason, .. }) => Some(reason),
            _ => None,
        })
    };
    let room = if config.max_work_bytes < WORK_BYTES {
        0
    } else {
        (config.max_bytes / WORK_BYTES).clamp(1, config.max_transactions)
    };
    let transactions = [1, 2, 3, 4, 5].map(|number| TxId { coordinator: ME, number });
    for (held, tx) in transactions.into_iter().enumerate() {
        let peers = [me].into_iter().collect();
        cluster.deliver_to(me, ME, Message::Prepare { tx, mode: Mode::PresumedAbort, peers, work: 0 });
        let vote = Request::Vote { tx, vote: Vote::Yes };
        let expected =
            if held < room { [None, Some(Refusal::AlreadyVoted)] } else { [Some(Refusal::NoVoteWanted); 2] };
        assert_eq!([vote; 2].map(|it| refusal(&mut cluster, it)), expected, "with room for {room}: {tx}");
    }
    let resolve = |tx| Request::Resolve { tx, outcome: Outcome::Abort };
    for (resolved, tx) in transactions.into_iter().take(room).enumerate() {
        if resolved >= config.max_tombstones {
            assert_eq!(
                refusal(&mut cluster, resolve(tx)),
                Some(Refusal::TooManyResolved),
                "{resolved} are remembered"
            );
            let tx = transactions[resolved - config.max_tombstones];
            let requests = [Request::Forget { tx }, Request::Done { tx }, Request::Forget { tx }];
            let expected = [Some(Refusal::NothingToForget), None, None];
            assert_eq!(
                requests.map(|it| refusal(&mut cluster, it)),
                expected,
                "a decision is forgotten once it is done"
            );
        }
        assert_eq!(refusal(&mut cluster, resolve(tx)), None, "an operator decides {tx}");
    }
}

/// On Raft, the reports of all write-offs must fit into one record.
fn write_off(config: &Config, dice: &mut Dice) {
    let mut member = Member { me: ME, config: Arc::new(Config::new(config.cluster, config.members.clone())) };
    let count = dice.index(4);
    let report_bytes = 32 + 4 * count;
    let limit = 32 + dice.pick(&[1, 2]) * report_bytes - dice.index(2);
    Coordinator::<u32>::fit_to_records(&mut member, limit);
    // Without randomness the transactions are numbered from 1, so each number takes one byte.
    let mut cluster = Cluster::<Site>::with_application(Random::Fixed(0), ());
    cluster.add(ME, Either::Left(member));
    for participant in PARTICIPANTS.into_iter().flat_map(|node| vec![node; count]) {
        let begin = Request::Begin { id: ID, mode: Mode::PresumedNothing, branches: vec![(participant, 0)] };
        cluster.request(ME, Either::Left(begin));
    }
    let mut bytes = 32 + report_bytes;
    for participant in [ME, STRANGER].into_iter().chain(PARTICIPANTS) {
        cluster.request(ME, Either::Left(Request::WriteOff { id: ID, participant }));
        let answer = match cluster.take_notices(ME).pop() {
            Some(Left(Notice::WrittenOff { report, .. })) => Ok(report.transactions.len()),
            Some(Left(Notice::Refused { reason, .. })) => Err(reason),
            other => panic!("a write-off is answered, not with {other:?}"),
        };
        let expected = match PARTICIPANTS.contains(&participant) {
            false => Err(Refusal::NotAParticipant(participant)),
            true if bytes > limit => Err(Refusal::ReportTooLarge { bytes, limit }),
            true => Ok(count),
        };
        assert_eq!(answer, expected, "the write-off of {participant}");
        bytes += if answer.is_ok() { report_bytes } else { 0 };
    }
}
