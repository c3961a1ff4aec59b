//! The plain machines of the three protocols in an event loop, over links that are the bottleneck, or that
//! are merely bad.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use oorandom::Rand32;
use quorate::commit::{self, Mode, Outcome, Vote, coordinator, participant, paxos, tcc};
use quorate::either::{Either, Notice};
use quorate::id::{ClusterId, NodeId, RequestId};
use quorate::machine::Machine;
use quorate::node::{DiskSpace, StoreJob, TypedAction, TypedNode};
use quorate::time::Time;

type Work = Vec<u8>;
type Branches = Vec<(NodeId, Work)>;

const CLUSTER: ClusterId = ClusterId(1);
/// The coordinator, and its two participants.
const NODES: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];
const WORK_BYTES: usize = 5000;
/// A narrow link needs this long for a prepare, and a hundredth of it for any other message.
const PREPARE_MICROS: u64 = 40_000;
/// The transactions that narrow links carry in a second.
const CAPACITY: u64 = 24;
const BURST_SECOND: u64 = 5;
/// After the last arrival, a run continues until every vote timeout has passed.
const DRAIN_SECONDS: u64 = 15;

/// The arrivals in each second, and the further ones at `BURST_SECOND`.
#[derive(Clone, Copy, Debug)]
struct Load {
    per_second: u64,
    burst: u64,
    seconds: u64,
    links: Links,
    seed: u64,
}

impl Load {
    const HALF: Self =
        Self { per_second: CAPACITY / 2, burst: 0, seconds: 25, links: Links::Narrow, seed: 0 };
}

/// Only narrow links are a bottleneck. The others go bad at `BURST_SECOND`.
#[derive(Clone, Copy, Debug)]
enum Links {
    Narrow,
    /// Each message takes this many milliseconds, instead of 100.
    Slow(u64),
    /// This percentage of the messages is lost.
    Lossy(u32),
    /// The first participant is cut off for this many seconds.
    Cut(u64),
}

impl Links {
    /// The latency in microseconds of a message that is sent in this `second`, or `None` if it is lost.
    fn latency(self, second: u64, ends: [NodeId; 2], random: &mut Rand32) -> Option<u64> {
        match self {
            Self::Slow(_) if second < BURST_SECOND => Some(100_000),
            _ if second < BURST_SECOND => Some(0),
            Self::Slow(millis) => Some(1000 * millis),
            Self::Lossy(percent) if random.rand_range(0..100) < percent => None,
            Self::Cut(seconds) if second < BURST_SECOND + seconds && ends.contains(&NODES[1]) => None,
            _ => Some(0),
        }
    }
}

/// What the event loop needs to know about a protocol.
struct Protocol<M: Machine> {
    machines: Vec<M>,
    begin: fn(RequestId, Branches) -> M::Request,
    is_prepare: fn(&M::Message) -> bool,
    is_commit: fn(&M::Notice) -> bool,
    /// The answer of a participant's application, which always votes yes.
    answer: fn(M::Notice) -> Option<M::Request>,
}

impl<M: Machine<Cell: Clone, Entry: Clone>> Protocol<M> {
    /// Returns the commits of each second. The links have unbounded queues.
    fn run(self, load: Load) -> Vec<u64> {
        let numbered = (0..).zip(self.machines);
        let start = |(id, machine)| TypedNode::new(NodeId(id), machine, 10 * load.seed + id);
        let mut nodes = Vec::from_iter(numbered.map(start));
        let mut random = Rand32::new(load.seed);
        let prepare_micros = if matches!(load.links, Links::Narrow) { PREPARE_MICROS } else { 100 };
        let mut free_at = BTreeMap::new();
        let mut in_flight = BTreeMap::new();
        let seconds = load.seconds + DRAIN_SECONDS;
        let mut commits = vec![0; usize::try_from(seconds).unwrap()];
        let mut begun = 0;
        for micros in (0..seconds * 1_000_000).step_by(10_000) {
            let now = Time::ZERO.after(Duration::from_micros(micros));
            let second = micros / 1_000_000;
            let burst = if second >= BURST_SECOND { load.burst } else { 0 };
            while second < load.seconds && begun < micros * load.per_second / 1_000_000 + burst {
                begun += 1;
                let branches = NODES[1..].iter().map(|node| (*node, vec![0; WORK_BYTES])).collect();
                nodes[0].request((self.begin)(RequestId(begun), branches), now);
            }
            let later = in_flight.split_off(&(micros, NodeId(0), NodeId(0)));
            for ((_, from, to), message) in std::mem::replace(&mut in_flight, later) {
                assert!(nodes[usize::try_from(to.0).unwrap()].receive(from, None, message, now));
            }
            for (from, node) in (0..).map(NodeId).zip(&mut nodes) {
                while let Some(action) = node.poll(now) {
                    match action {
                        TypedAction::Store(StoreJob::Write(job)) => {
                            node.done(job.finish(Ok::<_, ()>(DiskSpace::UNKNOWN)).unwrap(), now);
                        }
                        TypedAction::Send { to, message, .. } => {
                            let cost = prepare_micros / if (self.is_prepare)(&message) { 1 } else { 100 };
                            let departure = free_at.entry((from, to)).or_insert(0);
                            *departure = micros.max(*departure) + cost;
                            if let Some(latency) = load.links.latency(second, [from, to], &mut random) {
                                in_flight.insert((*departure + latency, from, to), message);
                            }
                        }
                        TypedAction::Notify(notice) if from == NODES[0] && (self.is_commit)(&notice) => {
                            commits[usize::try_from(second).unwrap()] += 1;
                        }
                        TypedAction::Notify(notice) => {
                            (self.answer)(notice).into_iter().for_each(|it| node.request(it, now));
                        }
                        _ => {}
                    }
                }
            }
        }
        commits
    }
}

const fn vote_yes(notice: &participant::Notice<Work>) -> Option<participant::Request> {
    use participant::{Notice, Request};

    match *notice {
        Notice::Prepare { tx, .. } => Some(Request::Vote { tx, vote: Vote::Yes }),
        Notice::Commit { tx, .. } | Notice::Abort { tx, .. } => Some(Request::Done { tx }),
        _ => None,
    }
}

const fn is_commit<R>(notice: &Notice<coordinator::Notice, R>) -> bool {
    matches!(notice, Notice::Left(coordinator::Notice::Decided { outcome: Outcome::Commit, .. }))
}

fn two_phase_commit(load: Load) -> Vec<u64> {
    let config = Arc::new(commit::Config::new(CLUSTER, NODES));
    let [first, second, third] = NODES.map(|me| commit::Member { me, config: Arc::clone(&config) });
    let mut machines = vec![Either::Left(commit::Coordinator::<Work>::new(first).unwrap())];
    machines.extend([second, third].map(|it| Either::Right(commit::Participant::new(it).unwrap())));
    let protocol = Protocol {
        machines,
        begin: |id, branches| {
            Either::Left(coordinator::Request::Begin { id, mode: Mode::PresumedAbort, branches })
        },
        is_prepare: |message| matches!(message, commit::Message::Prepare { .. }),
        is_commit,
        answer: |notice| match notice {
            Notice::Right(notice) => vote_yes(&notice).map(Either::Right),
            _ => None,
        },
    };
    protocol.run(load)
}

fn try_confirm_cancel(load: Load) -> Vec<u64> {
    use tcc::service::{Notice::Cancel, Notice::Confirm, Notice::Try, Request};

    let config = Arc::new(tcc::Config::new(CLUSTER, NODES));
    let [first, second, third] = NODES.map(|me| tcc::Member { me, config: Arc::clone(&config) });
    let mut machines = vec![Either::Left(tcc::Coordinator::<Work>::new(first).unwrap())];
    machines.extend([second, third].map(|it| Either::Right(tcc::Service::new(it).unwrap())));
    let protocol = Protocol {
        machines,
        begin: |id, branches| Either::Left(tcc::coordinator::Request::Begin { id, branches }),
        is_prepare: |message| matches!(message, tcc::Message::Try { .. }),
        is_commit,
        answer: |notice| match notice {
            Notice::Right(Try { tx, .. }) => Some(Either::Right(Request::Reserved { tx })),
            Notice::Right(Confirm { tx, .. } | Cancel { tx, .. }) => {
                Some(Either::Right(Request::Done { tx }))
            }
            _ => None,
        },
    };
    protocol.run(load)
}

fn paxos_commit(load: Load) -> Vec<u64> {
    use paxos::{Acceptor, Leader, ResourceManager, leader};

    let [first, managers @ ..] = NODES;
    let acceptors = [3, 4, 5].map(NodeId);
    // A standby takes over the transactions whose retransmission comes late, and aborts them.
    let standby = (!matches!(load.links, Links::Narrow)).then_some(NodeId(6));
    let config =
        Arc::new(paxos::Config::new(CLUSTER, [first].into_iter().chain(standby), acceptors, managers));
    let member = |me| paxos::Member { me, config: Arc::clone(&config) };
    let mut machines = vec![Either::Left(Leader::<Work>::new(member(first)).unwrap())];
    machines
        .extend(managers.map(|me| Either::Right(Either::Left(ResourceManager::new(member(me)).unwrap()))));
    machines.extend(acceptors.map(|me| Either::Right(Either::Right(Acceptor::new(member(me)).unwrap()))));
    machines.extend(standby.map(|me| Either::Left(Leader::new(member(me)).unwrap())));
    let protocol = Protocol {
        machines,
        begin: |id, branches| Either::Left(leader::Request::Begin { id, branches }),
        is_prepare: |message| matches!(message, paxos::Message::Prepare { .. }),
        is_commit: |notice| {
            matches!(notice, Notice::Left(leader::Notice::Decided { outcome: Outcome::Commit, .. }))
        },
        answer: |notice| match notice {
            Notice::Right(Notice::Left(notice)) => {
                vote_yes(&notice).map(|it| Either::Right(Either::Left(it)))
            }
            _ => None,
        },
    };
    protocol.run(load)
}

/// Checks that each protocol commits at least `least` transactions in the ten seconds from `second` on.
fn assert_commits(load: Load, second: usize, least: u64) {
    for protocol in [two_phase_commit, try_confirm_cancel, paxos_commit] {
        let commits = protocol(load);
        for period in commits[second..usize::try_from(load.seconds).unwrap()].as_chunks::<10>().0 {
            assert!(period.iter().sum::<u64>() >= least, "{commits:?}");
        }
    }
}

#[test]
fn the_plain_machines_recover_from_a_burst() {
    for seconds_of_work in [5, 8] {
        let load = Load { burst: seconds_of_work * CAPACITY, seconds: 45, ..Load::HALF };
        assert_commits(load, 25, 10 * load.per_second * 95 / 100);
    }
}

/// All transactions abort until the links have carried the burst.
#[test]
fn the_plain_machines_recover_once_a_huge_burst_has_drained() {
    let load = Load { burst: 20 * CAPACITY, seconds: 65, ..Load::HALF };
    assert_commits(load, 45, 10 * load.per_second * 95 / 100);
}

#[test]
fn the_plain_machines_serve_their_capacity_at_twice_the_load() {
    assert_commits(Load { per_second: 2 * CAPACITY, seconds: 70, ..Load::HALF }, 40, 10 * CAPACITY * 9 / 10);
}

/// The percentage of the transactions that commit, over several seeds, for each of the three protocols.
fn percent_committed(load: Load, seeds: u64) -> [u64; 3] {
    let offered = seeds * (load.per_second * load.seconds + load.burst);
    [two_phase_commit, try_confirm_cancel, paxos_commit].map(|protocol| {
        100 * (0..seeds).flat_map(|seed| protocol(Load { seed, ..load })).sum::<u64>() / offered
    })
}

/// The round trip rises to 4 s, so a leader of Paxos Commit learns an outcome only after 6 s. Its vote timeout
/// aborts a few transactions, even without a window.
#[test]
fn long_links_are_no_overload() {
    let percents = percent_committed(Load { per_second: 30, links: Links::Slow(2000), ..Load::HALF }, 1);
    assert!(matches!(percents, [99..=100, 99..=100, 95..=100]), "{percents:?}");
}

/// No later transaction shows which prepares of this batch are lost.
const BATCH: Load = Load { per_second: 0, burst: 100, seconds: BURST_SECOND + 1, ..Load::HALF };

#[test]
fn a_batch_commits_after_a_short_outage() {
    assert_eq!(percent_committed(Load { links: Links::Cut(2), ..BATCH }, 4), [100; 3]);
}

#[test]
fn most_of_a_batch_commits_over_lossy_links() {
    let percents = percent_committed(Load { links: Links::Lossy(30), ..BATCH }, 6);
    assert!(matches!(percents, [93..=100, 93..=100, 75..=100]), "{percents:?}");
}
